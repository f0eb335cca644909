//! A temporary node for `demo` and `bench`: this binary in a separate process, with a temporary home folder.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt, BufReader},
    process::{Child, ChildStdout, Command},
    time::{Instant, timeout},
};

use crate::{
    client::Client,
    context::{Contexts, Environment, Target, Wanted},
    error::CliError,
    exit::Exit,
    explain,
};

/// Reading the binary from disk takes longest.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the grace period in which a node drains.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of log lines shown in an error.
const LOG_LINES: usize = 8;
/// The highest limits of a compilation. The default ones are for tenants' programs and an optimized binary: on a slow machine, a
/// quick build exceeds them with the demo in Python.
const COMPILE_LIMITS: [(&str, &str); 2] = [
    ("CAXTON_COMPILE_CPU_MAX", "10m"),
    ("CAXTON_COMPILE_WALL_MAX", "1h"),
];

/// A running node with its temporary files.
#[derive(Debug)]
pub(super) struct Node {
    child: Child,
    context: &'static str,
    /// Nodes of one cluster share it, so that they find the join token and write their contexts there.
    home: Option<Arc<TempDir>>,
    mesh_address: Option<String>,
    gateway: Option<String>,
    took: Duration,
    ended: bool,
    // Kept open, because the node may write more lines.
    _stdout: Option<ChildStdout>,
}

fn cannot(what: &str, error: &dyn std::error::Error) -> CliError {
    CliError::new(&explain::NODE_START, Exit::Failed, what).because(error)
}

fn not_started(error: &std::io::Error) -> CliError {
    cannot("the temporary node cannot be started", error)
}

fn new_home() -> Result<Arc<TempDir>, CliError> {
    let home = tempfile::Builder::new()
        .prefix("caxton-own-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir();
    home.map(Arc::new).map_err(|error| not_started(&error))
}

impl Node {
    /// Starts a node and waits until it is ready.
    ///
    /// The node writes the context of that name into its own home folder. With `detached`, Ctrl-C in this terminal does not
    /// reach the node.
    pub(super) async fn start(context: &'static str, detached: bool) -> Result<Self, CliError> {
        Self::start_in(new_home()?, context, detached, &["--ephemeral"], &[]).await
    }

    /// Starts a cluster with a node for each context. The nodes keep their data until all of them are dropped.
    pub(super) async fn start_cluster(contexts: &[&'static str]) -> Result<Vec<Self>, CliError> {
        Self::start_with(contexts, &[]).await
    }

    /// The same with variables for their environment.
    pub(super) async fn start_with(
        contexts: &[&'static str],
        variables: &[(&str, String)],
    ) -> Result<Vec<Self>, CliError> {
        let home = new_home()?;
        let mut nodes: Vec<Self> = Vec::with_capacity(contexts.len());
        for &context in contexts {
            let seed = nodes.first().and_then(|first| first.mesh_address.clone());
            let join: Vec<&str> = seed
                .iter()
                .flat_map(|seed| ["--join", seed.as_str()])
                .collect();
            nodes.push(Self::start_in(Arc::clone(&home), context, false, &join, variables).await?);
        }
        Ok(nodes)
    }

    async fn start_in(
        home: Arc<TempDir>,
        context: &'static str,
        detached: bool,
        more: &[&str],
        variables: &[(&str, String)],
    ) -> Result<Self, CliError> {
        let failed = |error: std::io::Error| not_started(&error);
        let log = fs::File::create(home.path().join(log_name(context))).map_err(failed)?;
        let started = Instant::now();
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command
            .args(["node", "start", "--listen", "127.0.0.1:0"])
            .args(more)
            .args([
                "--write-context",
                context,
                "--output",
                "ndjson",
                "--log-format",
                "pretty",
            ])
            .env("HOME", home.path())
            .env("XDG_CONFIG_HOME", home.path().join("config"))
            .env("XDG_DATA_HOME", home.path().join("data"))
            .env("TMPDIR", home.path())
            .env_remove("CAXTON_CONFIG")
            .envs(COMPILE_LIMITS)
            .envs(variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log);
        if detached {
            command.process_group(0);
        }
        let mut child = command.spawn().map_err(failed)?;
        let stdout = child.stdout.take();
        let mut node = Self {
            child,
            context,
            home: Some(home),
            mesh_address: None,
            gateway: None,
            took: Duration::ZERO,
            ended: false,
            _stdout: None,
        };
        node.wait_ready(stdout).await?;
        node.took = started.elapsed();
        Ok(node)
    }

    /// Waits for the first document on the output, which means that the node is ready. If the output ends before, the log has
    /// the reason.
    async fn wait_ready(&mut self, stdout: Option<ChildStdout>) -> Result<(), CliError> {
        let stdout = stdout.ok_or_else(|| self.not_ready("the node has no output"))?;
        let mut reader = BufReader::new(stdout);
        match timeout(READY_TIMEOUT, first_document(&mut reader)).await {
            Err(_elapsed) => return Err(self.not_ready("the node was not ready in time")),
            Ok(Err(error)) => {
                return Err(cannot(
                    "the output of the temporary node cannot be read",
                    &error,
                ));
            }
            Ok(Ok(None)) => return Err(self.not_ready("the node exited before it was ready")),
            Ok(Ok(Some(ready))) => {
                let address = |field| ready.get(field).and_then(Value::as_str).map(str::to_owned);
                (self.mesh_address, self.gateway) = (address("mesh_address"), address("gateway"));
            }
        }
        self._stdout = Some(reader.into_inner());
        Ok(())
    }

    fn not_ready(&self, why: &str) -> CliError {
        let mut error = CliError::new(
            &explain::NODE_START,
            Exit::Failed,
            "the temporary node did not start",
        )
        .why(why);
        let home = self.home.as_ref();
        let log = home.map(|home| home.path().join(log_name(self.context)));
        let log = log
            .and_then(|path| fs::read_to_string(path).ok())
            .unwrap_or_default();
        error.why.extend(last_lines(&log, LOG_LINES));
        error.command("caxton node start --ephemeral")
    }

    /// Time from the start of the process until it was ready.
    pub(super) fn took_us(&self) -> u64 {
        u64::try_from(self.took.as_micros()).unwrap_or(u64::MAX)
    }

    /// Where remote agents reach it.
    pub(super) fn gateways(&self) -> Vec<String> {
        self.gateway.iter().cloned().collect()
    }

    /// The contexts that the node wrote.
    pub(super) fn contexts(&self) -> Result<Contexts, CliError> {
        let home = self
            .home
            .as_ref()
            .map_or(Path::new("/"), |home| home.path());
        let config = home.join("config").display().to_string();
        Contexts::of(&Environment::from_pairs([(
            "XDG_CONFIG_HOME",
            config.as_str(),
        )]))
    }

    /// A client with the credentials of the operator.
    pub(super) fn client(&self) -> Result<Client, CliError> {
        Client::new(self.target()?)
    }

    /// The address of the node, with the credentials of the operator.
    pub(super) fn target(&self) -> Result<Target, CliError> {
        let wanted = Wanted {
            context: Some(self.context.into()),
            ..Wanted::default()
        };
        Target::resolve(&wanted, &Environment::default(), &self.contexts()?)
    }

    /// Lets the node drain and waits until it has exited.
    pub(super) async fn stop(mut self) -> Result<(), CliError> {
        self.terminate();
        let ended = timeout(STOP_TIMEOUT, self.child.wait()).await;
        self.ended = matches!(ended, Ok(Ok(_)));
        match ended {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(self
                .not_ready(&format!("the node exited with {status}"))
                .about("the temporary node did not stop cleanly")),
            Ok(Err(error)) => Err(cannot("waiting for the temporary node failed", &error)),
            Err(_elapsed) => {
                // The time for draining is over, and a temporary node has no data to lose.
                let _gone = self.child.start_kill();
                Err(self
                    .not_ready("the node did not drain in time")
                    .about("the temporary node was killed"))
            }
        }
    }

    /// Ends the process at once, as a power failure would.
    pub(super) async fn kill(mut self) -> Result<(), CliError> {
        self.ended = true;
        self.child
            .kill()
            .await
            .map_err(|error| cannot("the temporary node cannot be killed", &error))
    }

    /// Leaves the node running. Returns its process id and home folder.
    pub(super) fn keep(mut self) -> (u32, PathBuf) {
        self.ended = true;
        let home = self.home.take().and_then(Arc::into_inner);
        let home = home.map(TempDir::keep).unwrap_or_default();
        (self.child.id().unwrap_or_default(), home)
    }

    /// The process id; `None` if the node has exited.
    pub(super) fn pid(&self) -> Option<Pid> {
        self.child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw)
    }

    fn terminate(&self) {
        if let Some(pid) = self.pid() {
            // An error means that the node has already exited.
            let _exited = kill_process(pid, Signal::TERM);
        }
    }
}

impl Drop for Node {
    /// Kills the node of an interrupted command, and waits until it has exited, because its home folder is removed after
    /// that. Draining would take seconds, in which a second Ctrl-C would leave the other nodes running.
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let _gone = self.child.start_kill();
        if let Some(pid) = self.pid() {
            // Waits without reaping, because the runtime does that.
            let _ended = waitid(
                WaitId::Pid(pid),
                WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
            );
        }
    }
}

/// Reads lines until they form a JSON document; `None` if the output ends before.
async fn first_document(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> std::io::Result<Option<Value>> {
    let mut text = String::new();
    loop {
        if reader.read_line(&mut text).await? == 0 {
            return Ok(None);
        }
        if let Ok(document) = serde_json::from_str(&text) {
            return Ok(Some(document));
        }
    }
}

fn log_name(context: &str) -> String {
    format!("{context}.log")
}

fn last_lines(text: &str, count: usize) -> Vec<String> {
    let lines: Vec<&str> = text
        .lines()
        .filter(|line| !line.trim().is_empty())
        .collect();
    let skip = lines.len().saturating_sub(count);
    lines.into_iter().skip(skip).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn first_document_may_span_several_lines() {
        for text in ["{\"a\":1}\nrest\n", "{\n  \"a\": 1\n}\nrest\n"] {
            let seen = first_document(&mut text.as_bytes()).await.unwrap();
            assert_eq!(seen, Some(serde_json::json!({ "a": 1 })), "{text}");
        }
        assert_eq!(first_document(&mut "{\n".as_bytes()).await.unwrap(), None);
    }

    #[test]
    fn errors_show_the_last_lines_of_the_log() {
        assert_eq!(last_lines("a\n\nb\nc\n", 2), ["b", "c"]);
        assert_eq!(last_lines("", 2), Vec::<String>::new());
    }
}
