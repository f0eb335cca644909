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
    let usage = |text: String| Err(CliError::new(&explain::USAGE, Exit::Usage, text));
    if args.nodes.contains(&args.listen) {
        return usage(format!(
            "--to has the proxy's own address, {}: a node names its address for proxies when it starts",
            args.listen
        ));
    }
    if let Some((source, node)) = args.source.and_then(|source| {
        Some((
            source,
            args.nodes
                .iter()
                .find(|node| node.is_ipv4() != source.is_ipv4())?,
        ))
    }) {
        return usage(format!(
            "--source {source} cannot send to {node}: both must be IPv4 or IPv6"
        ));
    }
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
            let source = args
                .source
                .or_else(|| source_for(any, node))
                .map_or_else(|| "this machine".to_owned(), |source| source.to_string());
            format!(
                "warning: {node} does not answer: it must run, and have {source} in remote.proxies"
            )
        });
    };
    tokio::select! {
        never = proxy.run(report) => match never {},
        _ = interrupt.recv() => Ok(Exit::Ok),
        _ = terminate.recv() => Ok(Exit::Ok),
    }
}

/// The address from which the system sends to a node. No packet is sent.
fn source_for(any: IpAddr, node: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(node).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}
