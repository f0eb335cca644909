//! Machines on one switch, each a network namespace of its own, and faults between them. The test creates the
//! namespaces and removes them at its end.
//!
//! nftables drops and duplicates packets, [`latency`](crate::latency) delays them, `ip` takes links down.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::Write as _,
    net::Ipv4Addr,
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use anyhow::{Context as _, Result, ensure};
use caxton_testing::{Need, needs, rounds};

use crate::latency::{DelayQueue, Latency, QUEUE};

/// Most machines of a network: their number is the last part of the address.
const MACHINES_MAX: usize = 100;

/// A fault at a machine. New faults of a machine replace the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// Percentage of arriving packets that are lost, at random.
    Loss(u8),
    /// Percentage of sent packets that are duplicated.
    Duplicate(u8),
    /// Arriving packets are delayed, and reordered if there is jitter.
    Delay(Latency),
    /// Packets from this machine are dropped; packets to it arrive.
    DropFrom(usize),
    /// All arriving packets are dropped.
    DropAll,
    /// Arriving packets of more than this many bytes are dropped, as in a tunnel that reports nothing.
    DropLarger(u16),
}

/// Machines on one switch.
#[derive(Debug)]
pub struct Network {
    ip: PathBuf,
    nft: PathBuf,
    switch: String,
    machines: Vec<String>,
    delays: BTreeMap<usize, DelayQueue>,
}

impl Network {
    /// Creates a network; `None` if the test is skipped.
    ///
    /// # Errors
    /// Creating the network failed halfway.
    pub fn new(machines: usize) -> Result<Option<Self>> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        ensure!(machines <= MACHINES_MAX, "{machines} machines");
        needs!(Ip, Nft, NetworkNamespaces);
        let ip = Need::Ip.path().context("`ip` is missing")?;
        let nft = Need::Nft.path().context("`nft` is missing")?;
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let base = format!("caxton-{}-{number}", std::process::id());
        let mut network = Self {
            ip,
            nft,
            switch: format!("{base}-switch"),
            machines: Vec::new(),
            delays: BTreeMap::new(),
        };
        network.ip(&["netns", "add", &network.switch])?;
        let switch = network.switch.clone();
        network.ip(&["-n", &switch, "link", "add", "br0", "type", "bridge"])?;
        network.ip(&["-n", &switch, "link", "set", "br0", "up"])?;
        for index in 0..machines {
            let (name, port) = (format!("{base}-{index}"), format!("p{index}"));
            network.ip(&["netns", "add", &name])?;
            network.machines.push(name.clone());
            network.ip(&[
                "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0",
                "netns", &name,
            ])?;
            network.ip(&["-n", &switch, "link", "set", &port, "master", "br0", "up"])?;
            let address = format!("{}/24", network.address(index));
            network.ip(&["-n", &name, "addr", "add", &address, "dev", "eth0"])?;
            network.ip(&["-n", &name, "link", "set", "eth0", "up"])?;
            network.ip(&["-n", &name, "link", "set", "lo", "up"])?;
        }
        Ok(Some(network))
    }

    fn ip(&self, args: &[&str]) -> Result<()> {
        let output = Command::new(&self.ip).args(args).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ip {}: {stderr}", args.join(" "));
        Ok(())
    }

    /// The address of a machine, counted from 0.
    #[must_use]
    pub fn address(&self, machine: usize) -> Ipv4Addr {
        let last = u8::try_from(machine + 1).unwrap_or(u8::MAX);
        Ipv4Addr::new(10, 77, 0, last)
    }

    /// The words that go before a command to run it on the machine.
    ///
    /// # Errors
    /// There is no such machine.
    pub fn exec_prefix(&self, machine: usize) -> Result<Vec<String>> {
        let ip = self.ip.to_str().context("a path that is not UTF-8")?;
        let words = [ip, "netns", "exec", self.name(machine)?];
        Ok(words.map(str::to_owned).into())
    }

    /// The network namespace of a machine.
    ///
    /// # Errors
    /// There is no such machine.
    pub fn name(&self, machine: usize) -> Result<&str> {
        let name = self.machines.get(machine).context("no such machine")?;
        Ok(name)
    }

    /// Replaces the faults of a machine; an empty list heals it.
    ///
    /// # Errors
    /// The system rejects the rules.
    pub fn faults(&mut self, machine: usize, faults: &[NetworkFault]) -> Result<()> {
        let (mut ingress, mut egress, mut latency) = (String::new(), String::new(), None);
        for fault in faults {
            match fault {
                NetworkFault::Loss(percent) => writeln!(
                    ingress,
                    "meta l4proto udp numgen random mod 100 < {percent} drop"
                )?,
                NetworkFault::Duplicate(percent) => writeln!(
                    egress,
                    "meta l4proto udp numgen random mod 100 < {percent} dup to \"eth0\""
                )?,
                NetworkFault::DropFrom(other) => {
                    writeln!(ingress, "ip saddr {} drop", self.address(*other))?;
                }
                NetworkFault::DropAll => writeln!(ingress, "iifname \"eth0\" drop")?,
                NetworkFault::DropLarger(bytes) => {
                    // QUIC sends batches of packets (GSO), which a virtual link passes on as one. The rule would drop them all.
                    let (switch, port) = (&self.switch, format!("p{machine}"));
                    self.ip(&["-n", switch, "link", "set", &port, "gso_max_segs", "1"])?;
                    writeln!(ingress, "meta l4proto udp meta length > {bytes} drop")?
                }
                NetworkFault::Delay(how) => latency = Some(*how),
            }
        }
        let mut rules = format!(
            "flush ruleset\ntable inet faults {{\nchain arriving {{\ntype filter hook input priority 0;\n{ingress}}}\n}}\n"
        );
        if !egress.is_empty() {
            write!(
                rules,
                "table netdev doubled {{\nchain leaving {{\ntype filter hook egress device \"eth0\" priority 0;\n{egress}}}\n}}\n"
            )?;
        }
        let mut child = Command::new(&self.ip)
            .args(["netns", "exec", self.name(machine)?])
            .arg(&self.nft)
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut input = child.stdin.take().context("no standard input")?;
        input.write_all(rules.as_bytes())?;
        drop(input);
        let output = child.wait_with_output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "nft: {stderr}\n{rules}");
        self.delays.remove(&machine);
        if let Some(latency) = latency {
            self.delay(machine, latency)?;
        }
        Ok(())
    }

    /// iptables rather than nftables: more kernels support queues for it.
    fn delay(&mut self, machine: usize, latency: Latency) -> Result<()> {
        let name = self.name(machine)?;
        let delay = DelayQueue::start(name, latency, u64::try_from(machine)?)?;
        let iptables = Need::Iptables.path().context("`iptables` is missing")?;
        let queue = QUEUE.to_string();
        self.ip(&[
            "netns",
            "exec",
            name,
            iptables.to_str().context("a path that is not UTF-8")?,
            "-A",
            "INPUT",
            "-p",
            "udp",
            "-j",
            "NFQUEUE",
            "--queue-num",
            &queue,
            "--queue-bypass",
        ])?;
        self.delays.insert(machine, delay);
        Ok(())
    }

    /// Takes the link of a machine down or up.
    ///
    /// # Errors
    /// The system does not permit it.
    pub fn link(&self, machine: usize, is_up: bool) -> Result<()> {
        let state = if is_up { "up" } else { "down" };
        self.ip(&["-n", self.name(machine)?, "link", "set", "eth0", state])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.delays.clear();
        for name in self.machines.iter().chain([&self.switch]) {
            if let Err(error) = self.ip(&["netns", "del", name]) {
                eprintln!("cannot delete the network namespace {name}: {error}");
            }
        }
    }
}

/// The source of a run's random choices (SplitMix64: Steele, Lea, Flood, OOPSLA 2014).
#[derive(Clone, Debug)]
pub struct Seed(u64);

impl Seed {
    /// A generator with this seed.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The seed in `CAXTON_SEED`, or `otherwise`; with its number.
    #[must_use]
    pub fn from_environment(otherwise: u64) -> (Self, u64) {
        let number = rounds::seed().unwrap_or(otherwise);
        (Self(number), number)
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let bound = u64::try_from(bound.max(1)).unwrap_or(u64::MAX);
        usize::try_from((mixed ^ (mixed >> 31)) % bound).unwrap_or(0)
    }
}
