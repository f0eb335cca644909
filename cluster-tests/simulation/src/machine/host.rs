//! The machines of a run. Each has a clock, two disks, a folder for small files, and at times the process of its node.

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use caxton_capabilities::Name;
use caxton_environment::SimulatedMachine;
use tokio::{sync::watch, time::Instant};

use super::disk::Disk;
use crate::{
    chance,
    node::Progress,
    scheduler::{self, ProcessId},
};

/// When each run begins: in May 2033.
pub(crate) const START_MS: u64 = 2_000_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) u64);

impl NodeId {
    pub(crate) fn name(self) -> Name {
        self.to_string().parse().expect("it is a valid name")
    }

    pub(crate) fn of(name: &str) -> Self {
        let number = name.strip_prefix("node-").and_then(|one| one.parse().ok());
        Self(number.expect("all nodes have such names"))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node-{}", self.0)
    }
}

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) id: ProcessId,
    pub(crate) progress: watch::Receiver<Progress>,
}

pub(crate) struct Host {
    /// For the files that are replaced as a whole: keys, programs, and those of the control group.
    pub(crate) folder: PathBuf,
    /// For the pinned agents, and the log of the control group.
    pub(crate) store: Disk,
    pub(crate) replicas: Disk,
    /// That of the last start.
    pub(crate) process: Option<Process>,
    pub(crate) starts: u64,
    pub(crate) clock_step_ms: i64,
}

crate::state!(BTreeMap<NodeId, Host>);

pub(crate) fn add(node: NodeId, folder: PathBuf) {
    let host = Host {
        folder,
        store: Disk::new(node),
        replicas: Disk::new(node),
        process: None,
        starts: 0,
        clock_step_ms: 0,
    };
    state(|hosts| hosts.insert(node, host));
}

/// All machines, also those whose nodes were removed.
pub(crate) fn all() -> Vec<NodeId> {
    state(|hosts| hosts.keys().copied().collect())
}

pub(crate) fn with<T>(node: NodeId, change: impl FnOnce(&mut Host) -> T) -> T {
    state(|hosts| change(hosts.get_mut(&node).expect("no machine is removed")))
}

/// The process of a node that runs or is paused.
pub(crate) fn process_id(node: NodeId) -> Option<ProcessId> {
    let id = with(node, |host| Some(host.process.as_ref()?.id));
    id.filter(|id| scheduler::is_alive(*id))
}

/// The same, with how far its start has come.
pub(crate) fn process(node: NodeId) -> Option<Process> {
    process_id(node).and_then(|_| with(node, |host| host.process.clone()))
}

/// The clocks of a machine, for one process.
#[derive(Debug)]
pub(crate) struct Hardware {
    node: NodeId,
    started_ms: u64,
    started: Instant,
}

impl Hardware {
    /// Call it in that process.
    pub(crate) fn of(node: NodeId) -> Self {
        Self {
            node,
            started_ms: scheduler::now_ms(),
            started: Instant::now(),
        }
    }
}

impl SimulatedMachine for Hardware {
    fn wall(&self) -> SystemTime {
        let start_ms = START_MS.saturating_add_signed(with(self.node, |host| host.clock_step_ms));
        SystemTime::UNIX_EPOCH + Duration::from_millis(start_ms) + self.since_boot()
    }

    fn since_boot(&self) -> Duration {
        Duration::from_millis(self.started_ms) + self.started.elapsed()
    }

    fn fill(&self, bytes: &mut [u8]) {
        chance::fill(bytes);
    }
}
