//! A member of the rig's cluster in a process of its own, so that it can be killed and its memory can be measured.

use std::{fs, process::Stdio};

use caxton_config::Config;
use tokio::process::{Child, Command};

use crate::bench::{BenchError, partitions::failed};

pub(super) const NAME: &str = "node-3";
/// `agents.max` of all three nodes: a tenant has 250 instances for entities on each, and two nodes fit into one address space.
pub(in crate::bench) const AGENTS_MAX: usize = 4_000;

pub(super) struct NodeProcess {
    command: Command,
    child: Child,
}

impl NodeProcess {
    /// Starts this program as a node that joins the node of `first` at `seed`. Does not wait for it.
    pub(super) fn start(first: &Config, seed: &str) -> Result<Self, BenchError> {
        let mut command = Command::new(std::env::current_exe().map_err(BenchError::Process)?);
        command
            .args(["node", "start", "--quiet", "--name", NAME, "--join", seed])
            .args(["--listen", "127.0.0.1:0", "--log-level", "error"])
            .args(["--agents-max", &AGENTS_MAX.to_string(), "--data"])
            .arg(first.node.data.join(NAME))
            .env_clear()
            // The home of the first node, with its join token.
            .env("HOME", &first.node.data)
            .env("CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT", "false")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true);
        let child = command.spawn().map_err(BenchError::Process)?;
        Ok(Self { command, child })
    }

    pub(super) async fn kill(&mut self) -> Result<(), BenchError> {
        self.child.kill().await.map_err(BenchError::Process)
    }

    /// Starts it with the same data after [`Self::kill`].
    pub(super) fn restart(&mut self) -> Result<(), BenchError> {
        self.child = self.command.spawn().map_err(BenchError::Process)?;
        Ok(())
    }

    pub(super) fn resident_mib(&self) -> Result<f64, BenchError> {
        let path = format!("/proc/{}/status", self.child.id().unwrap_or_default());
        let status = fs::read_to_string(path).map_err(BenchError::Process)?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        Ok(kib.ok_or_else(|| failed("the third node has exited"))? / 1_024.0)
    }
}
