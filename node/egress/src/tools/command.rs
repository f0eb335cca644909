//! A server of tools as a child process. It is started through the node's own binary, which confines itself and then becomes the
//! server.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    future::pending,
    os::unix::ffi::OsStrExt as _,
    path::PathBuf,
    process::Stdio,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpriority_process, kill_process_group, setpriority_pgrp};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy, duplex},
    process::Child,
};
use tokio_util::sync::CancellationToken;

use super::session::Allowance;
use crate::{
    connect::Network,
    failure::{CallFailure, FailureKind},
    mask::{Masker, SecretValue},
};

/// Bytes of one read from the process.
const READ_BYTES: usize = 16 << 10;
/// The end of standard error that is kept to explain a failure.
const ERROR_BYTES_MAX: usize = 400;
/// The pause after each read of standard error, which bounds the time that a noisy process costs the node.
const ERROR_PAUSE: Duration = Duration::from_millis(2);
/// How much lower than the node's the priority of a started command is: it gets about a tenth of a contested core.
const NICENESS: i32 = 10;

/// An entry of the node's configuration.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Command {
    /// The absolute path of the program, and its arguments.
    pub words: Vec<String>,
    /// Paths besides those of the system below which it may read and execute.
    pub read: Vec<PathBuf>,
    pub write: Vec<PathBuf>,
    /// Whether it may use IP sockets, without an address check.
    pub has_network: bool,
    pub memory_bytes_max: u64,
    #[serde(skip)]
    pub environment: BTreeMap<String, String>,
    /// The variable that receives the tool's secret.
    #[serde(skip)]
    pub secret_variable: Option<String>,
}

/// The command that calls [`run_confined`](super::run_confined) with its next argument.
#[derive(Clone, Debug)]
pub struct Launcher {
    pub program: PathBuf,
    pub arguments: Vec<OsString>,
}

/// The masked end of what a process has written to standard error.
#[derive(Debug, Default)]
pub(super) struct LastErrors(Mutex<Vec<u8>>);

impl LastErrors {
    pub(super) fn text(&self) -> String {
        let bytes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).trim().to_owned()
    }

    fn add(&self, new: &[u8]) {
        let mut bytes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        bytes.extend_from_slice(new);
        let excess = bytes.len().saturating_sub(ERROR_BYTES_MAX);
        bytes.drain(..excess);
    }
}

/// A process with all its descendants, which cannot leave its group.
struct Group(Child);

impl Group {
    fn id(&self) -> Option<Pid> {
        Pid::from_raw(self.0.id()?.try_into().ok()?)
    }

    fn lower_priority(&self) {
        if let Some((group, own)) = self.id().zip(getpriority_process(None).ok()) {
            let _ended = setpriority_pgrp(Some(group), own + NICENESS);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.id() {
            let _ended = kill_process_group(group, Signal::KILL);
        }
    }
}

/// What a process is connected to.
pub(super) struct Supervision {
    pub(super) masker: Masker,
    pub(super) allowance: Arc<Allowance>,
    pub(super) errors: Arc<LastErrors>,
    /// Kills the process.
    pub(super) stop: CancellationToken,
}

impl Command {
    /// Starts the process, and returns its masked output and its input.
    pub(super) fn start(
        &self,
        launcher: &Launcher,
        secret: Option<&SecretValue>,
        network: &Network,
        supervision: Supervision,
    ) -> Result<(DuplexStream, DuplexStream), CallFailure> {
        let failed = |reason: &dyn std::fmt::Display| {
            FailureKind::Unreachable.because(format!("cannot start the tool's command: {reason}"))
        };
        let mut command = tokio::process::Command::new(&launcher.program);
        command
            .args(&launcher.arguments)
            .arg(serde_json::to_string(self).map_err(|error| failed(&error))?);
        command
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/bin:/bin")
            .env("LANG", "C.UTF-8")
            .envs(&self.environment);
        if let Some((variable, secret)) = self.secret_variable.as_ref().zip(secret) {
            command.env(variable, OsStr::from_bytes(secret.expose()));
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        let mut group = Group(command.spawn().map_err(|error| failed(&error))?);
        let (Some(mut input), Some(output), Some(errors)) = (
            group.0.stdin.take(),
            group.0.stdout.take(),
            group.0.stderr.take(),
        ) else {
            return Err(failed(&"it has no pipes"));
        };
        let ((masked, mut sink), (requests, mut source)) = (duplex(READ_BYTES), duplex(READ_BYTES));
        network.spawn(async move {
            let forwarding = async {
                supervision.forward(&group, output, &mut sink).await;
                drop(group);
            };
            let feeding = async {
                let _ended = copy(&mut source, &mut input).await;
                drop(input);
                pending::<()>().await;
            };
            // The sink and the source close last, so that the session knows the last errors when it learns of the end.
            let ended = async { tokio::join!(forwarding, supervision.keep_errors(errors)) };
            tokio::select! {
                () = supervision.stop.cancelled() => {}
                _ = ended => {}
                () = feeding => {}
            }
        });
        Ok((masked, requests))
    }
}

impl Supervision {
    /// Returns when the output ends or exceeds its allowance.
    async fn forward(
        &self,
        group: &Group,
        mut output: impl AsyncRead + Unpin,
        sink: &mut DuplexStream,
    ) {
        let (mut masked, mut buffer) = (self.masker.clone().stream(), vec![0; READ_BYTES]);
        let mut is_starting = true;
        while let Ok(length @ 1..) = output.read(&mut buffer).await {
            // Not earlier: an interpreter needs a second of processor time to start, and on a busy machine would miss its deadline.
            if std::mem::take(&mut is_starting) {
                group.lower_priority();
            }
            if !self.allowance.take(length) {
                return self.errors.add(b" (killed: it has written too much)");
            }
            if sink
                .write_all(&masked.push(buffer.get(..length).unwrap_or_default()))
                .await
                .is_err()
            {
                return;
            }
        }
    }

    async fn keep_errors(&self, mut errors: impl AsyncRead + Unpin) {
        let (mut masked, mut buffer) = (self.masker.clone().stream(), vec![0; READ_BYTES]);
        while let Ok(length @ 1..) = errors.read(&mut buffer).await {
            self.errors
                .add(&masked.push(buffer.get(..length).unwrap_or_default()));
            tokio::time::sleep(ERROR_PAUSE).await;
        }
        self.errors.add(&masked.finish());
    }
}
