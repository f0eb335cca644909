//! `caxton node proxy`.

use std::{
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
};

use caxton_remote::{gateway::Admits, proxy::Proxy};
use tokio::signal::unix::{SignalKind, signal};

use super::App;
use crate::{
    args::StartProxy,
    error::CliError,
    exit::Exit,
    explain,
    node::{config::AddressFilter, notify_ready},
};

pub(super) async fn run(app: &App, args: StartProxy) -> Result<Exit, CliError> {
    let any = if args.nodes.iter().all(SocketAddr::is_ipv4) {
        IpAddr::from(Ipv4Addr::UNSPECIFIED)
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let failed = |flag: &'static str| {
        move |error: io::Error| {
            CliError::new(
                &explain::USAGE,
                Exit::Failed,
                format!("the address of {flag} cannot be used"),
            )
            .because(&error)
        }
    };
    let outer = UdpSocket::bind(args.listen).map_err(failed("--listen"))?;
    let inner = UdpSocket::bind((args.source.unwrap_or(any), 0)).map_err(failed("--source"))?;
    let listen = outer.local_addr().map_err(failed("--listen"))?;
    let filter = AddressFilter {
        allowed: args.allow_from.unwrap_or_default(),
        denied: args.deny_from.unwrap_or_default(),
    };
    let admits = Admits(Arc::new(move |address| filter.admits(address)));
    let proxy = Proxy::new(outer, inner, &args.nodes, admits).map_err(failed("--listen"))?;
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let log = |text: String| {
        if !app.terminal.quiet {
            // A closed log does not stop the proxy.
            let _closed = writeln!(io::stderr(), "{:.0} {text}", jiff::Timestamp::now());
        }
    };
    log(format!("devices connect to {listen}"));
    notify_ready();
    let report = |node, answers| {
        log(if answers {
            format!("{node} answers")
        } else {
            format!(
                "warning: {node} does not answer: it must run, and have this machine in remote.proxies"
            )
        });
    };
    tokio::select! {
        never = proxy.run(report) => match never {},
        _ = interrupt.recv() => Ok(Exit::Ok),
        _ = terminate.recv() => Ok(Exit::Ok),
    }
}
