//! Scenarios: what happens to a cluster of machines, as data. A scenario prints itself and runs step by step on real
//! nodes in network namespaces.

use std::{fmt, fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use caxton_testing::needs;
use rustix::process::{Pid, Signal};
use serde_json::Value;

use crate::{
    Home, NodeProcess,
    clock::faketime,
    latency::{Latency, raise_priority},
    network::{Network, NetworkFault, Seed},
    polls,
};

/// The file in a machine's home that shifts its wall clock.
const CLOCK: &str = "clock";

/// A bad connection between two continents.
pub const SLOW: Latency = Latency {
    ms: 100,
    jitter_ms: 100,
};

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Replaces the faults of a machine.
    Faults(usize, Vec<NetworkFault>),
    /// Takes the link of a machine down and up this many times.
    FlapLink(usize, usize),
    /// Kills the node, as a power failure would.
    Kill(usize),
    /// Starts the node again with the data on its disk.
    Start(usize),
    /// Stops the process with SIGSTOP.
    Pause(usize),
    /// Resumes the process.
    Resume(usize),
    /// Shifts the machine's wall clock by this many seconds; its monotonic clock is unaffected.
    ShiftClock(usize, i64),
    /// Waits until a machine sees the members in these states, in their order: `alive`, `suspect` or `down`.
    ExpectMembers(usize, Vec<&'static str>),
    /// Polls a machine this many times: none of the members may be down.
    ExpectNoneDown(usize, usize),
    /// Waits until a machine reports this cluster state: `healthy`, `degraded`, `minority` or `isolated`.
    ExpectState(usize, &'static str),
    /// Polls a machine this many times: every partition must have a leader.
    ExpectLeaders(usize, usize),
    /// Waits until `caxton doctor` on a machine warns in the check with this name.
    ExpectWarning(usize, &'static str),
    /// Lets a machine's node run before the processes of other tests.
    RaisePriority(usize),
    /// Runs an operator's command on a machine, which must succeed.
    Run(usize, Vec<&'static str>),
}

/// Steps on a cluster, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// What the scenario shows.
    pub name: &'static str,
    /// Number of machines.
    pub machines: usize,
    /// The steps.
    pub steps: Vec<Step>,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {} machines", self.name, self.machines)?;
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "  {number:>2}  {step:?}")?;
        }
        Ok(())
    }
}

impl Scenario {
    /// Random faults from a seed. Each is healed, after which all members must see each other alive.
    #[must_use]
    pub fn random(seed: &mut Seed, machines: usize, faults: usize) -> Self {
        let whole = || vec!["alive"; machines];
        let mut steps = Vec::new();
        for _ in 0..faults {
            let (victim, observer) = (seed.below(machines), seed.below(machines));
            let other = (victim + 1 + seed.below(machines - 1)) % machines;
            steps.extend(match seed.below(7) {
                6 => vec![
                    Step::Faults(victim, vec![NetworkFault::Delay(SLOW)]),
                    Step::ExpectNoneDown(observer, 20),
                    Step::Faults(victim, Vec::new()),
                ],
                0 => vec![
                    Step::Faults(
                        victim,
                        vec![NetworkFault::Loss(20), NetworkFault::Duplicate(20)],
                    ),
                    Step::ExpectNoneDown(observer, 20),
                    Step::Faults(victim, Vec::new()),
                ],
                1 => vec![
                    Step::Faults(victim, vec![NetworkFault::DropFrom(other)]),
                    Step::ExpectNoneDown(other, 20),
                    Step::Faults(victim, Vec::new()),
                ],
                2 => vec![Step::FlapLink(victim, 1 + seed.below(5))],
                3 => vec![Step::Kill(victim), Step::Start(victim)],
                4 => vec![
                    Step::Pause(victim),
                    Step::ExpectNoneDown(other, 1),
                    Step::Resume(victim),
                ],
                _ => vec![
                    Step::Faults(victim, vec![NetworkFault::DropAll]),
                    Step::ExpectState(victim, "isolated"),
                    Step::Faults(victim, Vec::new()),
                ],
            });
            steps.extend((0..machines).map(|machine| Step::ExpectMembers(machine, whole())));
        }
        Self {
            name: "random faults",
            machines,
            steps,
        }
    }

    /// Creates a cluster and runs the steps. `Ok(false)` if this system lacks network namespaces or another tool.
    ///
    /// # Errors
    /// The first step that fails, with the logs of all nodes.
    pub fn play(&self, binary: &str) -> Result<bool> {
        eprintln!("{self}");
        let jumps = self
            .steps
            .iter()
            .any(|step| matches!(step, Step::ShiftClock(..)));
        if jumps {
            needs!(Faketime);
        }
        let is_late = |step: &Step| match step {
            Step::Faults(_, faults) => faults
                .iter()
                .any(|fault| matches!(fault, NetworkFault::Delay(_))),
            _ => false,
        };
        if self.steps.iter().any(is_late) {
            needs!(Iptables, PacketQueues);
        }
        let Some(network) = Network::new(self.machines)? else {
            return Ok(false);
        };
        let clock = jumps.then(faketime).transpose()?;
        let mut cluster = Cluster::create(network, binary, self.machines, clock.as_deref())?;
        for (number, step) in self.steps.iter().enumerate() {
            let taken = cluster.run_step(step);
            taken.with_context(|| format!("step {number}: {step:?}\n{}", cluster.logs()))?;
        }
        cluster.stop()?;
        Ok(true)
    }
}

/// A machine with its data.
#[derive(Debug)]
struct Machine {
    home: Home,
    node: Option<NodeProcess>,
}

/// A production cluster on the machines of a network.
#[derive(Debug)]
pub struct Cluster {
    machines: Vec<Machine>,
    // Dropped last: the processes live in its namespaces.
    network: Network,
}

fn name(machine: usize) -> String {
    format!("node-{}", machine + 1)
}

impl Cluster {
    /// Creates a cluster: the first machine holds the CA under a passphrase, the others join with a token. `clock` is
    /// the path of libfaketime, if the scenario shifts clocks.
    ///
    /// # Errors
    /// A node does not start, or does not join.
    pub fn create(
        network: Network,
        binary: &str,
        machines: usize,
        clock: Option<&str>,
    ) -> Result<Self> {
        let mut cluster = Self {
            machines: Vec::new(),
            network,
        };
        let mut token = None;
        for index in 0..machines {
            cluster.add(binary, index, token.as_deref(), clock)?;
            cluster.start(index)?;
            if index == 0 {
                let uses = machines.to_string();
                let made = ["token", "create", "--join", "--uses", &uses, "-q"];
                token = Some(cluster.run(0, &made)?.text());
            }
        }
        for index in 0..machines {
            cluster.wait_for_states(index, &vec!["alive"; machines])?;
        }
        Ok(cluster)
    }

    fn add(
        &mut self,
        binary: &str,
        index: usize,
        token: Option<&str>,
        clock: Option<&str>,
    ) -> Result<()> {
        let prefix = self.network.exec_prefix(index)?;
        let mut home = Home::new(binary)?.with_wrapper(prefix).unprotected();
        let path = |name: &str| -> Result<String> {
            let path: PathBuf = home.path().join(name);
            Ok(path
                .to_str()
                .context("a path that is not UTF-8")?
                .to_owned())
        };
        let (data, secret, config) = (path("data")?, path("secret")?, path("node.yaml")?);
        let (own, first) = (self.network.address(index), self.network.address(0));
        let words = token.unwrap_or("a passphrase of the test");
        fs::write(&secret, words)?;
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600))?;
        let special = match token {
            Some(_) => format!("  join: {first}:7946\n  token_file: {secret}\n"),
            None => format!("security:\n  ca_passphrase_file: {secret}\n"),
        };
        let text = format!(
            "node:\n  mode: production\n  name: {}\n  data: {data}\napi:\n  listen: {own}:8443\n  limits:\n    operator_per_minute: none\nmesh:\n  listen: {own}:7946\n{special}",
            name(index)
        );
        fs::write(&config, text)?;
        if let Some(library) = clock {
            let file = path(CLOCK)?;
            fs::write(&file, "+0\n")?;
            home.set("LD_PRELOAD", library);
            home.set("FAKETIME_TIMESTAMP_FILE", file);
            home.set("FAKETIME_NO_CACHE", "1");
            home.set("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        home.set("CAXTON_CONFIG", &config);
        home.set("CAXTON_SERVER", format!("https://{own}:8443"));
        home.set("CAXTON_CA_FILE", format!("{data}/pki/trust.pem"));
        if token.is_none() {
            let founding = [
                "cluster",
                "init",
                "--trust-domain",
                "test.example",
                "--data",
                &data,
                "--node",
                &name(index),
                "--passphrase-file",
                &secret,
            ];
            home.run(founding)?.expect(0)?;
        }
        self.machines.push(Machine { home, node: None });
        Ok(())
    }

    fn machine(&mut self, index: usize) -> Result<&mut Machine> {
        self.machines.get_mut(index).context("no such machine")
    }

    /// Starts the node of a machine.
    ///
    /// # Errors
    /// The node does not start.
    pub fn start(&mut self, index: usize) -> Result<()> {
        let machine = self.machine(index)?;
        machine.node = Some(machine.home.start_node_with(&[])?);
        let key = machine.home.path().join("data/operator.key");
        let key = fs::read_to_string(key)?.trim().to_owned();
        machine.home.set("CAXTON_API_KEY", key);
        Ok(())
    }

    /// Runs an operator's command on a machine.
    ///
    /// # Errors
    /// The command fails.
    pub fn run(&self, index: usize, words: &[&str]) -> Result<crate::CommandOutput> {
        let machine = self.machines.get(index).context("no such machine")?;
        machine.home.run(words)?.expect(0)
    }

    fn json(&self, index: usize, words: &[&str]) -> Result<Value> {
        self.run(index, &[words, &["-o", "json"]].concat())?.json()
    }

    /// The state of every member as one machine sees it.
    fn states(&self, index: usize) -> Result<Vec<String>> {
        let listed = self.json(index, &["cluster", "members"])?;
        let items = listed.get("items").and_then(Value::as_array);
        let items = items.context("no items")?;
        let state = |name: String| {
            let mut of_name = items
                .iter()
                .filter(|item| item.get("name") == Some(&name.as_str().into()));
            let state = of_name.next().and_then(|item| item.get("state")?.as_str());
            state.unwrap_or("unknown").to_owned()
        };
        Ok((0..self.machines.len())
            .map(|other| state(name(other)))
            .collect())
    }

    /// Waits until a machine sees the members in these states.
    fn wait_for_states(&self, index: usize, expected: &[&str]) -> Result<()> {
        let mut seen = Vec::new();
        for () in polls() {
            seen = self.states(index)?;
            if seen == expected {
                return Ok(());
            }
        }
        anyhow::bail!("{} sees {seen:?}, not {expected:?}", name(index));
    }

    /// Runs a step.
    ///
    /// # Errors
    /// The step fails.
    pub fn run_step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Faults(machine, faults) => self.network.faults(*machine, faults),
            Step::FlapLink(machine, times) => (0..*times).try_for_each(|_| {
                self.network.link(*machine, false)?;
                self.network.link(*machine, true)
            }),
            Step::Kill(machine) => {
                let node = self.machine(*machine)?.node.take();
                node.context("the node is not running")?.kill()
            }
            Step::Start(machine) => self.start(*machine),
            Step::Pause(machine) => self.signal(*machine, Signal::STOP),
            Step::Resume(machine) => self.signal(*machine, Signal::CONT),
            Step::ShiftClock(machine, seconds) => {
                let file = self.machine(*machine)?.home.path().join(CLOCK);
                Ok(fs::write(file, format!("{seconds:+}\n"))?)
            }
            Step::ExpectMembers(machine, expected) => self.wait_for_states(*machine, expected),
            Step::ExpectNoneDown(machine, looks) => (0..*looks).try_for_each(|_| {
                let seen = self.states(*machine)?;
                let is_whole = seen
                    .iter()
                    .all(|state| state == "alive" || state == "suspect");
                ensure!(is_whole, "{} sees {seen:?}", name(*machine));
                Ok(())
            }),
            Step::ExpectState(machine, expected) => {
                let mut status = Value::Null;
                for () in polls() {
                    status = self.json(*machine, &["cluster", "status"])?;
                    if status.get("state") == Some(&(*expected).into()) {
                        return Ok(());
                    }
                }
                anyhow::bail!("{} reports {status}", name(*machine));
            }
            Step::ExpectLeaders(machine, looks) => polls().take(*looks).try_for_each(|()| {
                let status = self.json(*machine, &["cluster", "status"])?;
                let leaderless = status.get("partitions_without_leader");
                let leaderless = leaderless.and_then(Value::as_array).map_or(0, Vec::len);
                ensure!(leaderless == 0, "{} reports {status}", name(*machine));
                Ok(())
            }),
            Step::ExpectWarning(machine, check) => {
                let (warning, mut report) = (format!("[warn] {check} "), String::new());
                for () in polls() {
                    report = self.machine(*machine)?.home.run(["doctor"])?.text();
                    if report.contains(&warning) {
                        return Ok(());
                    }
                }
                anyhow::bail!("{} reports {report}", name(*machine));
            }
            Step::RaisePriority(machine) => self.raise_priority(*machine),
            Step::Run(machine, words) => self.run(*machine, words).map(|_outcome| ()),
        }
    }

    fn raise_priority(&mut self, machine: usize) -> Result<()> {
        let node = self.machine(machine)?.node.as_ref();
        let process = node.context("the node is not running")?.id();
        for thread in fs::read_dir(format!("/proc/{process}/task"))? {
            let id = thread?.file_name().to_string_lossy().parse()?;
            raise_priority(Pid::from_raw(id).context("a thread without an id")?);
        }
        Ok(())
    }

    fn signal(&mut self, machine: usize, signal: Signal) -> Result<()> {
        let node = self.machine(machine)?.node.as_ref();
        node.context("the node is not running")?.signal(signal)
    }

    /// The last lines of each node's log.
    #[must_use]
    pub fn logs(&self) -> String {
        let of = |machine: &Machine| {
            let log = machine.home.log().unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            lines.split_at(lines.len().saturating_sub(15)).1.join("\n")
        };
        let logs = self.machines.iter().enumerate();
        logs.map(|(index, machine)| format!("-- {}\n{}\n", name(index), of(machine)))
            .collect()
    }

    /// Stops all nodes.
    ///
    /// # Errors
    /// A node did not exit successfully.
    pub fn stop(mut self) -> Result<()> {
        for (index, machine) in self.machines.iter_mut().enumerate().rev() {
            if let Some(node) = machine.node.take() {
                let status = node.stop()?;
                ensure!(status.success(), "{} ended with {status}", name(index));
            }
        }
        Ok(())
    }
}
