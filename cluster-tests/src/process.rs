//! Node processes and commands, with a home folder that is removed when the test ends.

use std::{
    ffi::OsStr,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_cli::{
    client::Client,
    context::{Contexts, Environment, Target, Wanted},
};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::mesh_ports::{MeshPorts, ReservedPort};

/// The output and exit code of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error, as text.
    pub stderr: String,
    /// The exit code; -1 if a signal ended the command.
    pub code: i32,
}

impl CommandOutput {
    /// Standard output as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Standard output as JSON.
    ///
    /// # Errors
    /// The output is not JSON.
    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_slice(&self.stdout)
            .with_context(|| format!("not JSON: {}\n{}", self.text(), self.stderr))
    }

    /// The output, if the exit code is `code`.
    ///
    /// # Errors
    /// The exit code differs; the message contains the whole output.
    pub fn expect(self, code: i32) -> Result<Self> {
        ensure!(
            self.code == code,
            "exit code {} instead of {code}\nstdout: {}\nstderr: {}",
            self.code,
            self.text(),
            self.stderr
        );
        Ok(self)
    }
}

/// A home folder for a node and its operator, and the binary under test.
#[derive(Debug)]
pub struct Home {
    folder: TempDir,
    binary: PathBuf,
    /// The command that runs the binary, such as `ip netns exec NAME`.
    wrapper: Vec<String>,
    variables: Vec<(String, String)>,
    mesh_ports: MeshPorts,
}

impl Home {
    /// An empty home.
    ///
    /// # Errors
    /// The folder cannot be created, or no ports are free.
    pub fn new(binary: impl Into<PathBuf>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("caxton-test-").tempdir()?;
        Ok(Self {
            folder,
            binary: binary.into(),
            wrapper: Vec::new(),
            variables: Vec::new(),
            mesh_ports: MeshPorts::claim()?,
        })
    }

    /// Runs all commands of this home through another one, such as `ip netns exec NAME`, inside any earlier one.
    #[must_use]
    pub fn with_wrapper(mut self, wrapper: Vec<String>) -> Self {
        self.wrapper.extend(wrapper);
        self
    }

    /// Sets an environment variable for every command.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.variables.push((name.to_owned(), value.into()));
    }

    /// Gives production nodes the defaults of development, for tests of other things that read the data folder, fake the clock of
    /// the node's process, or use the contents of traces.
    #[must_use]
    pub fn unprotected(mut self) -> Self {
        self.set("CAXTON_SECURITY_REQUIRE_PROTECTION", "false");
        self.set("CAXTON_ISOLATION", "none");
        self.set("CAXTON_ENCRYPTION_KEY_FILE", "none");
        self.set("CAXTON_SECRETS_KEY_FILE", "none");
        self.set("CAXTON_AGENTS_CREATE_TENANTS", "true");
        self.set("CAXTON_TRACE_CONTENT_BYTES", "1KiB");
        self
    }

    /// Lets nodes compile the demos' interpreters, which a quick build beside other tests cannot do within the default limits.
    #[must_use]
    pub fn with_slow_compiler(mut self) -> Self {
        self.set("CAXTON_COMPILE_CPU_MAX", "3m");
        self
    }

    /// The path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// A command whose environment contains this home and the variables that were set, and nothing else.
    pub fn command<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = match self.wrapper.split_first() {
            Some((program, rest)) => {
                let mut command = Command::new(program);
                command.args(rest).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        let variables = self.variables.iter().map(|(name, value)| (name, value));
        command
            .args(args)
            .env_clear()
            .env("HOME", self.path())
            .env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin")
            .envs(variables);
        command
    }

    /// Runs a command to its end.
    ///
    /// # Errors
    /// The command cannot be started.
    pub fn run<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<CommandOutput> {
        Ok(self.command(args).stdin(Stdio::null()).output()?.into())
    }

    /// Runs a command with `input` on its standard input.
    ///
    /// # Errors
    /// The command cannot be started, or does not read the input.
    pub fn run_with<S: AsRef<OsStr>>(
        &self,
        args: impl IntoIterator<Item = S>,
        input: &[u8],
    ) -> Result<CommandOutput> {
        let mut child = self
            .command(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        child
            .stdin
            .take()
            .context("no standard input")?
            .write_all(input)?;
        Ok(child.wait_with_output()?.into())
    }

    /// Starts a node on free ports and waits until it is ready.
    ///
    /// # Errors
    /// The node does not start; the message contains its log.
    pub fn start_node(&self, more: &[&str]) -> Result<NodeProcess> {
        let reserved = self.mesh_ports.reserve()?;
        let mesh = reserved.address.to_string();
        let mut args = vec!["--listen", "127.0.0.1:0"];
        if !more.contains(&"--mesh-listen") {
            args.extend(["--mesh-listen", &mesh]);
        }
        let mut node = self.start_node_with(&[&args, more].concat())?;
        node.reserved = Some(reserved);
        Ok(node)
    }

    /// Starts a node with these arguments and waits until it is ready.
    ///
    /// # Errors
    /// The node does not start; the message contains its log.
    pub fn start_node_with(&self, more: &[&str]) -> Result<NodeProcess> {
        let args = [&["node", "start", "--output", "ndjson"], more].concat();
        let log = self.path().join("node.log");
        let mut child = self
            .command(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(&log)?)
            .spawn()?;
        let mut output = BufReader::new(child.stdout.take().context("no standard output")?);
        let mut line = String::new();
        output.read_line(&mut line)?;
        if line.trim().is_empty() {
            let status = child.wait()?;
            bail!(
                "the node ended with {status}: {}",
                std::fs::read_to_string(&log)?
            );
        }
        let ready = serde_json::from_str(&line).with_context(|| format!("not JSON: {line}"))?;
        Ok(NodeProcess {
            child: Some(child),
            output,
            ready,
            reserved: None,
        })
    }

    /// The log of the node that was started last.
    ///
    /// # Errors
    /// No node was started.
    pub fn log(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.path().join("node.log"))?)
    }

    /// A client for the current context of this home.
    ///
    /// # Errors
    /// There is no such context.
    pub fn client(&self) -> Result<Client> {
        self.client_of(None)
    }

    /// A client for a context of this home; without a name, the current one.
    ///
    /// # Errors
    /// There is no such context.
    pub fn client_of(&self, context: Option<&str>) -> Result<Client> {
        let home = self
            .path()
            .to_str()
            .context("the home's path is not UTF-8")?;
        let environment = Environment::from_pairs([("HOME", home)]);
        let contexts = Contexts::of(&environment).map_err(|error| anyhow::anyhow!("{error:?}"))?;
        let wanted = Wanted {
            context: context.map(str::to_owned),
            ..Wanted::default()
        };
        let target = Target::resolve(&wanted, &environment, &contexts)
            .map_err(|error| anyhow::anyhow!("{error:?}"))?;
        Client::new(target).map_err(|error| anyhow::anyhow!("{error:?}"))
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            stdout: output.stdout,
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            code: output.status.code().unwrap_or(-1),
        }
    }
}

/// A running node. Dropping it kills the process.
#[derive(Debug)]
pub struct NodeProcess {
    child: Option<Child>,
    output: BufReader<std::process::ChildStdout>,
    /// The document that the node printed when it was ready.
    pub ready: serde_json::Value,
    /// Keeps other nodes of the test from its mesh address.
    reserved: Option<Arc<ReservedPort>>,
}

impl NodeProcess {
    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        (self.child.as_mut()).is_none_or(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// The address at which other nodes join.
    ///
    /// # Errors
    /// The node did not print one.
    pub fn mesh_address(&self) -> Result<String> {
        let address = self.ready.get("mesh_address");
        let address = address.and_then(serde_json::Value::as_str);
        Ok(address.context("no mesh address")?.to_owned())
    }

    /// Sends the node a signal.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let id = Pid::from_raw(i32::try_from(self.id())?).context("no process id")?;
        Ok(kill_process(id, signal)?)
    }

    /// Asks the node to stop, without waiting.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn terminate(&self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Waits until the node has ended.
    ///
    /// # Errors
    /// The node's output cannot be read.
    pub fn wait(mut self) -> Result<ExitStatus> {
        let mut child = self.child.take().context("the node was stopped before")?;
        let mut rest = String::new();
        self.output.read_to_string(&mut rest)?;
        Ok(child.wait()?)
    }

    /// Kills the node, as a power failure would.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn kill(mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Asks the node to stop, and waits until it has ended.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn stop(self) -> Result<ExitStatus> {
        self.terminate()?;
        self.wait()
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ended_already = child.kill();
            let _reaped = child.wait();
        }
    }
}

/// The pause before a condition is checked again. A check often starts a command, so a long wait checks less often and
/// leaves the cores to the nodes.
pub(crate) fn poll_pause(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(20), Duration::from_millis(400))
}

/// Attempts to see a change, for a minute. Their number is no bound: on a fast machine many end within an election.
#[expect(
    clippy::disallowed_methods,
    reason = "the callers block on commands, and have no runtime"
)]
pub fn polls() -> impl Iterator<Item = ()> {
    let begun = tokio::time::Instant::now();
    let later = std::iter::repeat_with(move || std::thread::sleep(poll_pause(begun.elapsed())));
    std::iter::once(()).chain(later.take_while(move |()| begun.elapsed() < Duration::from_secs(60)))
}
