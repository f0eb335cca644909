//! The machines of a production cluster, and one for its clients.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use caxton_api::{paths, types::ClusterStatus};
use caxton_cli::{
    client::{Client, Request},
    context::{Contexts, Environment, Target, Wanted},
};
use caxton_testing::needs;
use rustix::process::Signal;

use crate::{
    CommandOutput, Home, NodeProcess,
    clock::faketime,
    flushes, latency,
    network::Network,
    operator::{Operator, until},
};

/// The machines that can run a node. The next one is that of the clients.
pub(super) const MACHINES: usize = 4;

/// The name of the node on a machine, counted from 0.
#[must_use]
pub fn name(machine: usize) -> String {
    format!("node-{}", machine + 1)
}

fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path that is not UTF-8")
}

fn write_private(path: &Path, content: &str) -> Result<()> {
    fs::write(path, content)?;
    Ok(fs::set_permissions(
        path,
        fs::Permissions::from_mode(0o600),
    )?)
}

#[derive(Debug)]
struct Machine {
    node: Option<NodeProcess>,
    is_member: bool,
    home: Home,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.node = None;
        let _not_mounted = Command::new("umount")
            .arg("--lazy")
            .arg(self.home.path().join("disk"))
            .output();
    }
}

/// A cluster of three nodes, and a machine for a fourth.
#[derive(Debug)]
pub struct Site {
    machines: Vec<Machine>,
    /// An API key that all nodes accept.
    key: String,
    /// Dropped last: the processes live in its namespaces.
    pub network: Network,
}

impl Site {
    /// Creates the cluster, and moves this thread to the machine of the clients. `None` if the test is skipped.
    ///
    /// # Errors
    /// A node does not start.
    pub async fn create(binary: &str) -> Result<Option<Self>> {
        Self::create_with(binary, &[]).await
    }

    /// The same, with variables for all nodes.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub async fn create_with(binary: &str, variables: &[(&str, &str)]) -> Result<Option<Self>> {
        needs!(Faketime, Iptables, PacketQueues, Mounts);
        let Some(network) = Network::new(MACHINES + 1)? else {
            return Ok(None);
        };
        let clock = faketime()?;
        latency::enter(network.name(MACHINES)?)?;
        let mut site = Self {
            machines: Vec::new(),
            key: String::new(),
            network,
        };
        for machine in 0..MACHINES {
            site.build(binary, machine, &clock)?;
            for (name, value) in variables {
                site.machine_mut(machine)?.home.set(name, *value);
            }
        }
        let (data, passphrase) = (site.data(0)?, site.path(0, "passphrase")?);
        let init = [
            "cluster",
            "init",
            "--trust-domain",
            "test.example",
            "--data",
            text(&data)?,
            "--node",
            &name(0),
            "--passphrase-file",
            text(&passphrase)?,
        ];
        site.machine(0)?.home.run(init)?.expect(0)?;
        site.configure(0, "")?;
        site.start(0)?;
        site.key = fs::read_to_string(data.join("operator.key"))?
            .trim()
            .to_owned();
        let key = site.path(0, "key")?;
        site.run(0, &["apikey", "create", "tests", "--out", text(&key)?])?;
        site.key = fs::read_to_string(key)?.trim().to_owned();
        site.join(1)?;
        site.join(2)?;
        site.until_healthy().await?;
        Ok(Some(site))
    }

    fn build(&mut self, binary: &str, machine: usize, clock: &str) -> Result<()> {
        let mut home = Home::new(binary)?
            .with_wrapper(self.network.exec_prefix(machine)?)
            .unprotected();
        let path = |name: &str| home.path().join(name).display().to_string();
        let (disk, library) = (path("disk"), flushes::library(&home)?);
        fs::create_dir(&disk)?;
        fs::write(path("clock"), "+0\n")?;
        write_private(Path::new(&path("passphrase")), "a passphrase of the test")?;
        let variables = [
            ("LD_PRELOAD", format!("{library} {clock}")),
            ("FAILING_FLUSH", path("failing-flush")),
            ("FAKETIME_TIMESTAMP_FILE", path("clock")),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("CAXTON_CONFIG", path("node.yaml")),
            // The machines share their cores with each other and with other tests.
            ("CAXTON_AGENTS_LONG_REACTION_PRIORITY", "normal".to_owned()),
        ];
        for (name, value) in variables {
            home.set(name, value);
        }
        self.machines.push(Machine {
            node: None,
            is_member: false,
            home,
        });
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=400m,mode=700", "none", &disk])
            .status()?;
        ensure!(mounted.success(), "cannot mount a disk");
        self.configure(machine, "")
    }

    fn configure(&self, machine: usize, joining: &str) -> Result<()> {
        let (own, data, passphrase) = (
            self.network.address(machine),
            self.data(machine)?,
            self.path(machine, "passphrase")?,
        );
        let (name, zone, data, passphrase) =
            (name(machine), machine % 2, text(&data)?, text(&passphrase)?);
        let settings = format!(
            "node:\n  mode: production\n  name: {name}\n  data: {data}\n  labels: zone={zone}\napi:\n  listen: {own}:8443\n  limits:\n    \
             operator_per_minute: none\nsecurity:\n  ca_passphrase_file: {passphrase}\nmesh:\n  listen: {own}:7946\n{joining}"
        );
        Ok(fs::write(self.path(machine, "node.yaml")?, settings)?)
    }

    fn machine(&self, machine: usize) -> Result<&Machine> {
        self.machines.get(machine).context("no such machine")
    }

    fn machine_mut(&mut self, machine: usize) -> Result<&mut Machine> {
        self.machines.get_mut(machine).context("no such machine")
    }

    /// A file in the home folder of a machine.
    ///
    /// # Errors
    /// There is no such machine.
    pub fn path(&self, machine: usize, name: &str) -> Result<PathBuf> {
        Ok(self.machine(machine)?.home.path().join(name))
    }

    /// The data folder of a machine.
    ///
    /// # Errors
    /// There is no such machine.
    pub fn data(&self, machine: usize) -> Result<PathBuf> {
        self.path(machine, "disk/data")
    }

    /// The machines whose nodes are members.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        (0..MACHINES)
            .filter(|machine| {
                self.machine(*machine)
                    .is_ok_and(|machine| machine.is_member)
            })
            .collect()
    }

    /// A member whose node runs, other than `except`.
    ///
    /// # Errors
    /// No other node runs.
    pub fn other(&self, except: usize) -> Result<usize> {
        let runs = |machine: &usize| {
            *machine != except
                && self
                    .machine(*machine)
                    .is_ok_and(|machine| machine.node.is_some())
        };
        self.members()
            .into_iter()
            .find(runs)
            .context("no other node runs")
    }

    /// Starts the node of a machine, unless it runs.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(&mut self, machine: usize) -> Result<()> {
        let machine = self.machine_mut(machine)?;
        if machine.node.is_none() {
            (machine.node, machine.is_member) = (Some(machine.home.start_node_with(&[])?), true);
        }
        Ok(())
    }

    /// Lets a machine join with an empty disk.
    ///
    /// # Errors
    /// It does not join.
    pub fn join(&mut self, machine: usize) -> Result<()> {
        let (seed, token) = (self.other(machine)?, self.path(machine, "token")?);
        let _new = fs::remove_dir_all(self.data(machine)?);
        write_private(
            &token,
            &self.run(seed, &["token", "create", "--join", "-q"])?.text(),
        )?;
        self.configure(
            machine,
            &format!(
                "  join: {}:7946\n  token_file: {}\n",
                self.network.address(seed),
                text(&token)?
            ),
        )?;
        self.start(machine)
    }

    /// Ends the process of a node: with `Signal::KILL` as a power failure would.
    ///
    /// # Errors
    /// It does not run, or has failed while it stopped.
    pub fn end(&mut self, machine: usize, signal: Signal) -> Result<()> {
        let node = self
            .machine_mut(machine)?
            .node
            .take()
            .context("the node is not running")?;
        if signal == Signal::KILL {
            return node.kill();
        }
        let status = node.stop()?;
        ensure!(status.success(), "{} ended with {status}", name(machine));
        Ok(())
    }

    /// Notes that a node has left or was removed.
    ///
    /// # Errors
    /// There is no such machine.
    pub fn forget(&mut self, machine: usize) -> Result<()> {
        let machine = self.machine_mut(machine)?;
        (machine.node, machine.is_member) = (None, false);
        Ok(())
    }

    /// Sends a signal to a node, if it runs.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn signal(&self, machine: usize, signal: Signal) -> Result<()> {
        self.machine(machine)?
            .node
            .as_ref()
            .map_or(Ok(()), |node| node.signal(signal))
    }

    fn credentials(&self, machine: usize) -> Result<[(&'static str, String); 3]> {
        Ok([
            (
                "CAXTON_SERVER",
                format!("https://{}:8443", self.network.address(machine)),
            ),
            (
                "CAXTON_CA_FILE",
                text(&self.data(machine)?.join("pki/trust.pem"))?.to_owned(),
            ),
            ("CAXTON_API_KEY", self.key.clone()),
        ])
    }

    /// Runs an operator's command on a machine.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn try_run(&self, machine: usize, words: &[&str]) -> Result<CommandOutput> {
        let mut command = self.machine(machine)?.home.command(words);
        Ok(command
            .envs(self.credentials(machine)?)
            .env_remove("LD_PRELOAD")
            .stdin(std::process::Stdio::null())
            .output()?
            .into())
    }

    /// The same, for a command that must succeed.
    ///
    /// # Errors
    /// It fails.
    pub fn run(&self, machine: usize, words: &[&str]) -> Result<CommandOutput> {
        self.try_run(machine, words)?
            .expect(0)
            .with_context(|| words.join(" "))
    }

    /// A client of the node on a machine, for threads on the machine of the clients.
    ///
    /// # Errors
    /// The node has never run.
    pub fn operator(&self, machine: usize) -> Result<Operator> {
        let (credentials, home) = (self.credentials(machine)?, self.path(machine, "")?);
        let pairs = credentials
            .iter()
            .map(|(name, value)| (*name, value.as_str()));
        let environment = Environment::from_pairs(pairs.chain([("HOME", text(&home)?)]));
        let contexts = Contexts::of(&environment).map_err(|error| anyhow!("{error:?}"))?;
        let target = Target::resolve(&Wanted::default(), &environment, &contexts)
            .map_err(|error| anyhow!("{error:?}"))?;
        Ok(Operator {
            client: Client::new(target).map_err(|error| anyhow!("{error:?}"))?,
        })
    }

    /// The cluster as a node reports it.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn status(&self, machine: usize) -> Result<ClusterStatus> {
        Ok(self
            .operator(machine)?
            .client
            .call(Request::get(paths::CLUSTER))
            .await?)
    }

    /// Waits until all members report that the cluster is healthy.
    ///
    /// # Errors
    /// It is not after a minute.
    pub async fn until_healthy(&self) -> Result<()> {
        let members = self.members();
        for machine in &members {
            let mut last = None;
            let healthy = until("a healthy cluster", async || {
                let status = last.insert(self.status(*machine).await);
                let is_healthy = status.as_ref().is_ok_and(|status| {
                    status.state == "healthy" && status.agreed == members.len() as u64
                });
                if !is_healthy {
                    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
                }
                Ok(is_healthy.then_some(()))
            });
            if let Err(error) = healthy.await {
                let partitions = self.try_run(*machine, &["cluster", "partitions"])?;
                return Err(error.context(format!(
                    "{} reports {last:?}\n{}",
                    name(*machine),
                    partitions.text()
                )));
            }
        }
        Ok(())
    }

    /// Whether any node has logged a text since its last start.
    #[must_use]
    pub fn has_logged(&self, text: &str) -> bool {
        let mut logs = self.machines.iter().flat_map(|machine| machine.home.log());
        logs.any(|log| log.contains(text))
    }

    /// The last lines of each node's log, without its requests.
    #[must_use]
    pub fn logs(&self) -> String {
        let of = |(index, machine): (usize, &Machine)| {
            let log = machine.home.log().unwrap_or_default();
            let lines: Vec<&str> = log
                .lines()
                .filter(|line| !line.contains("caxton_http::observe"))
                .collect();
            format!(
                "-- {}\n{}\n",
                name(index),
                lines.split_at(lines.len().saturating_sub(25)).1.join("\n")
            )
        };
        self.machines.iter().enumerate().map(of).collect()
    }
}
