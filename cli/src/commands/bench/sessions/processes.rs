//! What the system reports about a process, and the bare QUIC server as one.

use std::{
    fs,
    io::Write as _,
    process::{ExitCode, Stdio},
    time::Duration,
};

use caxton_remote::{bare, device::Credentials};
use rustix::process::Pid;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, Command},
};

use super::failed;
use crate::{error::CliError, values::system_time};

/// The argument with which the benchmark starts this program as the bare server.
pub(crate) const BARE_SERVER: &str = "__bare";

/// Serves with the credentials on standard input, until that ends.
pub(crate) fn bare_server() -> ExitCode {
    let serve = async {
        let mut input = BufReader::new(tokio::io::stdin()).lines();
        let line = input.next_line().await.ok()??;
        let ready = |address| drop(writeln!(std::io::stdout(), "{address}"));
        tokio::select! {
            _failed = bare::serve(&line, system_time(), ready) => None,
            _end = input.next_line() => Some(()),
        }
    };
    let Ok(runtime) = crate::threads(true) else {
        return ExitCode::FAILURE;
    };
    let served = runtime.block_on(serve);
    // A thread may still wait for standard input.
    runtime.shutdown_background();
    served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Process(i32);

impl Process {
    pub(super) fn of(pid: Option<Pid>) -> Self {
        Self(Pid::as_raw(pid))
    }

    pub(super) fn memory_kib(self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let number = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        number
            .and_then(|number| number.parse().ok())
            .unwrap_or_default()
    }

    /// The processor time of the threads that it has now.
    pub(super) fn cpu(self) -> Duration {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0))
            .into_iter()
            .flatten()
            .flatten();
        let nanos = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("schedstat"))
                .ok()?
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        };
        Duration::from_nanos(threads.filter_map(nanos).sum())
    }
}

/// The bare server, which ends with its standard input.
#[derive(Debug)]
pub(super) struct Bare {
    pub(super) credentials: Credentials,
    pub(super) address: [String; 1],
    pub(super) process: Process,
    _child: (Child, ChildStdin),
}

impl Bare {
    pub(super) async fn start() -> Result<Self, CliError> {
        let (credentials, line) = bare::generate(system_time()).map_err(failed)?;
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        let mut child = command
            .arg(BARE_SERVER)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        let (mut input, output) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .ok_or_else(|| failed("the bare server has no streams"))?;
        input
            .write_all(format!("{line}\n").as_bytes())
            .await
            .map_err(failed)?;
        let address = BufReader::new(output)
            .lines()
            .next_line()
            .await
            .map_err(failed)?
            .ok_or_else(|| failed("the bare server has not started"))?;
        let process = Process::of(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
        Ok(Self {
            credentials,
            address: [address],
            process,
            _child: (child, input),
        })
    }
}
