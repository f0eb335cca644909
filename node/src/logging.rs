//! The node's log, on standard error: readable text on a terminal, JSON otherwise.

use std::{
    io::{IsTerminal as _, stderr},
    sync::OnceLock,
};

use caxton_config::{Log, LogFormat, LogLevel};
use tracing_subscriber::{
    EnvFilter, Registry, fmt, layer::SubscriberExt as _, reload, util::SubscriberInitExt as _,
};

/// The log filter of this process, for changes while it runs.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts logging. Later calls in the same process have no effect.
pub(crate) fn start(config: &Log) {
    let pretty = match config.format {
        LogFormat::Pretty => true,
        LogFormat::Json => false,
        LogFormat::Auto => stderr().is_terminal(),
    };
    let (filter, handle) = reload::Layer::new(filter(config.level));
    let registry = tracing_subscriber::registry()
        .with(filter)
        .with(caxton_telemetry::NodeLog);
    let started = if pretty {
        registry
            .with(
                fmt::layer()
                    .with_writer(stderr)
                    .with_ansi(stderr().is_terminal())
                    .compact(),
            )
            .try_init()
    } else {
        registry
            .with(fmt::layer().with_writer(stderr).json())
            .try_init()
    };
    if started.is_ok() {
        let _first = FILTER.set(handle);
        log_panics();
    }
}

/// Changes the minimum level of logged lines.
pub(crate) fn set_level(level: LogLevel) {
    // There is no filter if the process installed its own logging, as tests do.
    let _replaced = FILTER.get().map(|handle| handle.reload(filter(level)));
}

/// Libraries log from WARN on: their INFO is about internals, not about the node. `caxton` is the prefix of all our
/// crates. The consensus engine warns of each heartbeat that a member does not answer, so only its errors are logged;
/// its handle reports only that a group was stopped, which the caller learns too. The clients of tools and
/// of name servers would quote what tenants' servers send; their callers report failures.
fn filter(level: LogLevel) -> EnvFilter {
    EnvFilter::new(format!(
        "warn,openraft=error,openraft::raft::raft_inner=off,rmcp=off,hickory=off,caxton={level}"
    ))
}

/// Logs the location of a panic, which its supervisor handles. The text is omitted, because it may quote a tenant's
/// message.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let place = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        tracing::error!(
            place,
            "a part of the node panicked; its supervisor handles it"
        );
    }));
}
