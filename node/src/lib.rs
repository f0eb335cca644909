//! Composes a node from its parts: configuration in, parts started and stopped in order.
//!
//! | module | responsibility |
//! |---|---|
//! | `node` | starts and stops the parts of a node in order |
//! | `parts` | creates these parts from the configuration; the errors of a start |
//! | `open_store`, `clock` | what a start may have to wait for: a large store, a wrong clock |
//! | `ephemeral`, `ownership`, `drafts` | the data folder: removed with an ephemeral node, readable for the node's user, and without drafts of a killed one |
//! | [`encryption`] | unlocks the data folder, encrypts existing files and rotates their key |
//! | `signals`, `reload` | signals, and settings that change while the node runs |
//! | [`config`] | settings, for the command line |
//! | `logging`, `ready` | the log, and the facts that a start reports |
//! | [`bench`] | what a node costs on this machine |
//!
//! The parts themselves are in the crates of this folder.
#![forbid(unsafe_code)]

pub mod bench;
mod clock;
/// Settings, and checks of the files that they name.
pub mod config {
    pub use caxton_config::*;

    pub use caxton_cluster::identity::unusable_certificates;

    pub use crate::encryption::unusable_keys;
}
/// The certificate authority and the founding of a cluster, for the command line.
pub mod security {
    pub use caxton_ca::*;
    pub use caxton_cluster::{ca::discards_changes, founding::*};
}
pub mod default_keys;
mod drafts;
pub mod encryption;
mod ephemeral;
mod gateway;
mod logging;
mod naming;
mod node;
mod open_store;
mod ownership;
mod partition_runtime;
mod parts;
mod ready;
pub mod recovery;
mod reload;
mod signals;
#[cfg(test)]
mod tests;

use std::{io, path::Path, pin::pin, time::Duration};

pub use caxton_files::{
    data_file, durable,
    encryption::{Vault, is_encrypted},
    secret_file, text,
};
pub use caxton_sandbox::{agents_by_map_count, compile_child, run_worker};
/// The names of the built-in demo programs.
pub fn demo_names() -> impl Iterator<Item = &'static str> {
    caxton_runtime::demos::Demo::names()
}

/// SHA-256 of a built-in demo program.
#[must_use]
pub fn demo_digest(name: &str) -> Option<[u8; 32]> {
    caxton_runtime::demos::Demo::find(name)?
        .digest()
        .map(|digest| digest.0)
}

/// The interfaces that a built-in demo program imports.
#[must_use]
pub fn demo_imports(name: &str) -> Option<&'static [&'static str]> {
    Some(caxton_runtime::demos::Demo::find(name)?.imports)
}

pub use caxton_backups as scheduled_backups;
pub use caxton_cluster::{damage::damaged_files, join::JoinClusterError, start::StartClusterError};
pub use caxton_config::Secret;
pub use caxton_egress::tools::run_confined;
pub use caxton_environment::key_files::IdentityError;
pub use caxton_keys::secrets::forbid_core_dumps;
pub use caxton_partitions::backup;
pub use caxton_store as store;
pub use node::notify_ready;
pub use ownership::Handover;
pub use parts::StartNodeError;
pub use ready::Ready;
pub use reload::Read;

use futures_util::future::LocalBoxFuture;
use tokio::time::timeout;

use crate::{
    node::{Node, notify_systemd},
    reload::Reloader,
    signals::{SignalAction, Signals},
};
use caxton_config::Loaded;
use caxton_store::OpenStoreError;

/// How long an interrupted start may take to end by itself: the store stops its verification between two pages.
const STOP_START: Duration = Duration::from_secs(2);

/// The node did not start, or stopped because of an error.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartNodeError),
    /// Signal handlers cannot be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] io::Error),
    /// An actor failed too often, and its supervisors gave up.
    #[error("the node stopped after repeated failures: {0}")]
    GaveUp(String),
}

impl RunError {
    /// Whether a full disk is the cause, so that changing settings does not help.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Start(StartNodeError::NoRoom(_)))
            || caxton_files::full_disk::is_caused_by_full(self)
    }

    /// The data folder, if its store is damaged.
    #[must_use]
    pub fn damaged_folder(&self) -> Option<&Path> {
        match self {
            Self::Start(StartNodeError::Store(OpenStoreError::Damaged { path, .. })) => {
                path.parent()
            }
            _ => None,
        }
    }

    /// Whether a PKCS#11 token has refused to unlock the data folder, so that repeated starts could lock the token.
    #[must_use]
    pub fn is_refused_by_token(&self) -> bool {
        matches!(self, Self::Start(StartNodeError::Encryption(error)) if error.is_refused_by_token())
    }
}

/// How a node ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ended {
    /// Killed agents and unfinished messages; empty after a clean stop.
    pub lost: Vec<String>,
    /// Whether a second signal ended the node before it was drained.
    pub forced: bool,
}

/// Runs a node until a signal stops it, then drains it. A second signal ends it at once. `read` loads the configuration
/// again for a reload.
///
/// # Errors
/// The node did not start, or stopped after repeated failures.
pub fn run<'a>(
    loaded: Loaded,
    join_token: Option<Secret>,
    read: Read,
    on_ready: Box<dyn FnOnce(&Ready) + 'a>,
) -> LocalBoxFuture<'a, Result<Ended, RunError>> {
    // Boxed: a future is compiled in the crate that polls it, with all that it calls. The command line would compile the
    // whole node again.
    Box::pin(run_until_stopped(loaded, join_token, read, on_ready))
}

async fn run_until_stopped(
    loaded: Loaded,
    join_token: Option<Secret>,
    read: Read,
    on_ready: Box<dyn FnOnce(&Ready) + '_>,
) -> Result<Ended, RunError> {
    let Loaded { config, origins } = loaded;
    logging::start(&config.log);
    let mut signals = Signals::new().map_err(RunError::Signals)?;
    let data = config.node.data.clone();
    // When root starts the node by hand, new files get the folder's owner, so that the service can use them.
    let _handover = Handover::of(&data);
    let mut start = pin!(Node::start(config, join_token));
    let started = tokio::select! {
        started = &mut start => started,
        () = signals.stop() => match timeout(STOP_START, start).await {
            Ok(Ok((node, _ready))) => {
                let grace = node.app.config.shutdown_grace;
                return Ok(Ended { lost: node.stop(grace).await, forced: false });
            }
            Ok(Err(error)) => Err(error),
            // Dropping the started parts cleans them up.
            Err(_elapsed) => {
                tracing::info!("stopped before the node was ready");
                return Ok(Ended { lost: Vec::new(), forced: false });
            }
        },
    };
    let (mut node, ready) = match started {
        // A stop before anything was started is not an error.
        Err(StartNodeError::Store(OpenStoreError::Stopped { .. })) => {
            tracing::info!(
                "stopped while the store was verified: the next start verifies it again"
            );
            return Ok(Ended::default());
        }
        started => started.map_err(|error| ownership::explain(error, &data))?,
    };
    on_ready(&ready);
    drop(ready);
    notify_systemd(&[
        sd_notify::NotifyState::Ready,
        sd_notify::NotifyState::Status("ready"),
    ]);
    let mut reloader = Reloader::new(read, origins);
    let gave_up = wait(&mut node, &mut signals, &mut reloader).await;
    // Requests that wait for a reload end now.
    node.reloads.close();
    while node.reloads.try_recv().is_ok() {}
    notify_systemd(&[
        sd_notify::NotifyState::Stopping,
        sd_notify::NotifyState::Status("draining"),
    ]);
    let grace = node.app.config.shutdown_grace;
    tracing::info!(
        grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX),
        "draining"
    );
    let app = std::sync::Arc::clone(&node.app);
    let (lost, forced) = tokio::select! {
        lost = node.stop(grace) => (lost, false),
        never = report_draining(&app) => match never {},
        () = signals.stop() => {
            let under_way = app.tree.gateway.under_way();
            let lost = format!("{under_way} messages in progress; durable ones are delivered after the next start");
            (vec![lost], true)
        }
    };
    match gave_up {
        Some(reason) => Err(RunError::GaveUp(reason)),
        None => Ok(Ended { lost, forced }),
    }
}

/// Reports each second what a stopping node still waits for.
async fn report_draining(app: &caxton_http::app::App) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let messages = app.tree.gateway.under_way();
        tracing::info!(
            messages,
            "still draining: a second signal stops the node at once"
        );
        let status = format!("draining: {messages} messages in progress");
        notify_systemd(&[sd_notify::NotifyState::Status(&status)]);
    }
}

/// Handles signals until one stops the node, or its actors give up. Answers systemd's watchdog meanwhile.
async fn wait(node: &mut Node, signals: &mut Signals, reloader: &mut Reloader) -> Option<String> {
    let root = node.app.tree.root().clone();
    // An interval, so that signals and requests do not postpone it.
    let mut watchdog = tokio::time::interval(watchdog_period());
    watchdog.reset();
    loop {
        tokio::select! {
            order = signals.next() => match order {
                SignalAction::Stop => return None,
                // The log has the result.
                SignalAction::Reload => drop(reloader.reload(&node.app)),
                SignalAction::Report => caxton_http::report::log_all(&node.app),
                SignalAction::Ignore => {}
            },
            Some(request) = node.reloads.recv() => reloader.serve(&node.app, request),
            ended = root.ended() => return Some(ended.gave_up.unwrap_or_else(|| "the actors stopped".to_owned())),
            _ = watchdog.tick() => notify_systemd(&[sd_notify::NotifyState::Watchdog]),
        }
    }
}

/// Half the period that systemd requires; an hour without a watchdog.
fn watchdog_period() -> Duration {
    sd_notify::watchdog_enabled().map_or(Duration::from_secs(3_600), |period| {
        (period / 2).max(Duration::from_millis(1))
    })
}
