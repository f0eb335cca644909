//! `caxton agent connect` and `caxton agent status`.

use std::io::Write as _;

use caxton_remote::device::{self, ConnectOptions, Notice, TunnelOptions};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::{DEVICE, Settings, local};
use crate::{
    args::Connect,
    commands::App,
    error::CliError,
    exit::Exit,
    explain,
    node::{forbid_core_dumps, notify_ready},
    values::{sanitize, system_time},
};

/// The flag's values, or else the file's.
fn either<T>(flag: Vec<T>, file: Vec<T>) -> Vec<T> {
    if flag.is_empty() { file } else { flag }
}

pub(super) async fn run(app: &App, args: Connect) -> Result<Exit, CliError> {
    forbid_core_dumps();
    let settings = Settings::of(app, &args.device)?;
    let (routes, accepted_routes) = (
        either(args.routes, settings.routes),
        either(args.accept_routes, settings.accept_routes),
    );
    let interface = args.tun.or(settings.tun);
    if interface.is_none() && !(routes.is_empty() && accepted_routes.is_empty()) {
        return Err(
            CliError::new(&explain::USAGE, Exit::Usage, "routes need a tunnel")
                .repeat_with("--tun=caxton0"),
        );
    }
    let socket = settings.socket.display().to_string();
    let options = ConnectOptions {
        folder: settings.folder,
        gateways: settings.gateways,
        socket: settings.socket,
        stdio: args.stdio,
        secret_file: settings.passphrase_file,
        posture_file: args.posture_file.or(settings.posture_file),
        tunnel: interface.map(|interface| TunnelOptions {
            interface,
            routes,
            accepted_routes,
        }),
    };
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let stop = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    let is_quiet = app.terminal.quiet;
    let has_failed = std::sync::atomic::AtomicBool::new(false);
    let notify = |notice| {
        let text = match notice {
            Notice::StdioFailed => {
                return has_failed.store(true, std::sync::atomic::Ordering::Relaxed);
            }
            Notice::Ready => {
                notify_ready();
                format!("programs connect to {socket}")
            }
            Notice::Info(text) => text,
            Notice::Warning(text) => format!("warning: {text}"),
        };
        if !is_quiet {
            // A closed log does not disconnect the device.
            let _closed = writeln!(
                std::io::stderr(),
                "{:.0} {}",
                jiff::Timestamp::try_from(system_time()).unwrap_or_default(),
                sanitize(&text, false)
            );
        }
    };
    device::connect(options, system_time, &notify, stop).await?;
    Ok(if has_failed.into_inner() {
        Exit::Failed
    } else {
        Exit::Ok
    })
}

pub(super) async fn status(app: &App, settings: &Settings) -> Result<Exit, CliError> {
    let mut status = match local::status(settings).await {
        Ok(status) => status,
        Err(error) => {
            let identity = settings.folder.identity()?;
            json!({ "agent": identity.record.agent, "state": "stopped", "reason": error.why.first() })
        }
    };
    let is_connected = status.get("state").and_then(Value::as_str) == Some("connected");
    if let Some(fields) = status.as_object_mut() {
        // The token is a credential: only programs get it.
        fields.retain(|name, value| {
            !value.is_null() && (name != "token" || !app.terminal.format.is_human())
        });
    }
    app.terminal.item(&DEVICE, &status)?;
    if !is_connected {
        app.terminal.hint(&format!(
            "find the cause with: caxton agent diagnostics{}",
            settings.flag
        ));
    }
    Ok(if is_connected {
        Exit::Ok
    } else {
        Exit::Unreachable
    })
}
