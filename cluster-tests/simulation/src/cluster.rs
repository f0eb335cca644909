//! The cluster as the director handles it: its limits and members, and how nodes are started, killed and inspected.

use std::{collections::BTreeSet, fmt, path::PathBuf, sync::Arc, time::Duration};

use caxton_actors::{
    gateway::{AdmissionLimits, QUEUE_MAX},
    ports::PartitionId,
};
use caxton_cluster::state::SignedState;
use caxton_partitions::health::Health;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    chance::{self, pick},
    check::{Invariant, Violation},
    events,
    machine::{
        NodeId,
        disk::DiskFaults,
        host::{self, Process},
        network::{self, NetworkFaults},
    },
    node::{self, Node, Progress},
    scheduler,
};

/// The attempts of a message before it is a dead letter.
pub(crate) const ATTEMPTS_MAX: u32 = 4;

/// How long a cluster without faults may take for anything that the director waits for.
pub(crate) const PROGRESS_WITHIN: Duration = Duration::from_secs(120);

/// The limits of all nodes. A small one lets a short run meet what a real cluster meets once a year.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) admission: AdmissionLimits,
    pub(crate) tombstones_max: u64,
    pub(crate) versions_kept: usize,
    pub(crate) flush_ms_max: u64,
    /// Added to the files that the log of the replicas reports. With many it is purged at once, so a replica that was away receives
    /// all rows.
    pub(crate) further_log_files: usize,
}

impl Default for Limits {
    /// Those of a real node.
    fn default() -> Self {
        Self {
            admission: AdmissionLimits {
                message_bytes_max: 1 << 20,
                mailbox_max: 1_024,
                queue_max: QUEUE_MAX,
                tenant_bytes_max: 64 << 20,
                entity_instances_max: 128,
            },
            tombstones_max: 1_000_000,
            versions_kept: 20,
            flush_ms_max: 2,
            further_log_files: 0,
        }
    }
}

impl Limits {
    pub(crate) fn draw() -> Self {
        let usual = Self::default();
        let AdmissionLimits {
            mailbox_max,
            queue_max,
            tenant_bytes_max,
            entity_instances_max,
            ..
        } = usual.admission;
        Self {
            admission: AdmissionLimits {
                mailbox_max: pick(&[2, 8, mailbox_max]),
                queue_max: pick(&[2, 4, 16, queue_max]),
                tenant_bytes_max: pick(&[8 << 10, tenant_bytes_max, tenant_bytes_max]),
                entity_instances_max: pick(&[2, 4, entity_instances_max]),
                ..usual.admission
            },
            tombstones_max: pick(&[8, 64, usual.tombstones_max]),
            versions_kept: pick(&[1, 2, usual.versions_kept]),
            flush_ms_max: pick(&[1, 3, 20]),
            further_log_files: pick(&[0, 8, 16]),
        }
    }
}

#[derive(Default)]
struct Cluster {
    folder: PathBuf,
    limits: Limits,
    members: BTreeSet<NodeId>,
    signed: Option<Arc<SignedState>>,
}

crate::state!(Cluster);

/// Prepares a cluster without nodes, whose small files are in `folder`.
pub(crate) fn prepare(folder: PathBuf) -> anyhow::Result<()> {
    set_signed_state(node::authority::first_state(&folder)?);
    state(|cluster| cluster.folder = folder);
    Ok(())
}

pub(crate) fn limits() -> Limits {
    state(|cluster| cluster.limits)
}

pub(crate) fn members() -> Vec<NodeId> {
    state(|cluster| cluster.members.iter().copied().collect())
}

/// The members other than `node`.
pub(crate) fn others(node: NodeId) -> Vec<NodeId> {
    members().into_iter().filter(|one| *one != node).collect()
}

pub(crate) fn signed_state() -> Arc<SignedState> {
    state(|cluster| cluster.signed.clone()).expect("the cluster is prepared")
}

pub(crate) fn set_signed_state(signed: SignedState) {
    state(|cluster| cluster.signed = Some(Arc::new(signed)));
}

/// Starts the first nodes, and waits until they can keep partitions.
pub(crate) async fn found(nodes: usize, limits: Limits) -> Result<(), Violation> {
    events::announce(format!("{nodes} nodes with {limits:?}"));
    state(|cluster| cluster.limits = limits);
    join(nodes).await
}

/// Adds nodes, and waits until all members know their disks.
pub(crate) async fn join(nodes: usize) -> Result<(), Violation> {
    let joined: Vec<_> = (0..nodes).map(|_| add().name()).collect();
    let knows_all = |node: Arc<Node>| {
        let disks = &node.partitions.service.layout().disks;
        joined.iter().all(|one| disks.contains_key(one))
    };
    let all_know = || {
        members()
            .into_iter()
            .all(|one| running(one).is_some_and(knows_all))
    };
    until("the nodes join", all_know).await
}

/// Starts a node on a new machine.
pub(crate) fn add() -> NodeId {
    let node = NodeId(host::all().len() as u64 + 1);
    let folder = state(|cluster| cluster.folder.join(node.to_string()));
    host::add(node, folder);
    state(|cluster| cluster.members.insert(node));
    start(node);
    node
}

/// Removes a node whose machine is lost.
pub(crate) fn remove(node: NodeId) {
    kill(node, Death::PowerLoss);
    events::announce(format!("{node} is removed"));
    state(|cluster| cluster.members.remove(&node));
}

/// Starts a node, unless it runs.
pub(crate) fn start(node: NodeId) {
    if host::process_id(node).is_some() {
        return;
    }
    events::announce(format!("{node} starts"));
    let (id, (sender, progress)) = (
        scheduler::start(Some(node)),
        watch::channel(Progress::default()),
    );
    let former = host::with(node, |host| {
        host.starts += 1;
        host.process.replace(Process { id, progress })
    });
    drop(former);
    let has_faults = move || {
        let faults = host::with(node, |host| host.store.content().faults);
        faults.space.is_some() || faults.log_errors > 0
    };
    scheduler::post(id, 1, move || {
        let had_faults = has_faults();
        tokio::spawn(async move {
            let Err(error) = node::start(node, &sender).await else {
                return std::future::pending().await;
            };
            let text = format!("{node} does not start: {error:#}");
            if scheduler::is_alive(id) && !had_faults && !has_faults() {
                events::fail(Violation::new(Invariant::Recovery, text.clone()));
            }
            events::record(events::Subject::Log(tracing::Level::ERROR), text);
            scheduler::kill(id);
        });
    });
}

/// How a node ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Death {
    /// What it has written stays in the cache of its machine.
    Kill,
    PowerLoss,
}

impl fmt::Display for Death {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "is killed",
            Self::PowerLoss => "loses power",
        })
    }
}

pub(crate) fn kill(node: NodeId, death: Death) {
    events::announce(format!("{node} {death}"));
    if let Some(process) = host::process_id(node) {
        scheduler::kill(process);
    }
    if death == Death::PowerLoss {
        host::with(node, |host| host.store.lose_power());
        host::with(node, |host| host.replicas.lose_power());
    }
}

/// A node that has started. Only what uses no clock may be read from another process.
pub(crate) fn running(node: NodeId) -> Option<Arc<Node>> {
    host::process(node)?.progress.borrow().node.clone()
}

/// Runs a future on a node. `None` if the node has not started, or dies meanwhile.
pub(crate) async fn on<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    node: NodeId,
    work: impl FnOnce(Arc<Node>) -> F,
) -> Option<T> {
    let work = work(running(node)?);
    scheduler::run_in(host::process_id(node)?, work).await
}

/// The nodes that run the agents of a partition, including deposed leaders.
pub(crate) fn leaders(partition: PartitionId) -> Vec<NodeId> {
    let leads = |node: Arc<Node>| node.partitions.leads(partition);
    let mut all = members();
    all.retain(|node| running(*node).is_some_and(leads));
    all
}

/// What a node reports about the partitions.
pub(crate) async fn health(node: NodeId) -> Option<Vec<Health>> {
    on(node, async |node| node.partitions.health().await).await
}

/// Ends all faults but the steps of clocks, and starts all members.
pub(crate) fn heal() {
    events::announce("the present faults end".to_owned());
    network::change(|faults| *faults = NetworkFaults::default());
    for node in members() {
        host::with(node, |host| {
            host.store.content().faults = DiskFaults::default();
            host.replicas.content().faults = DiskFaults::default();
        });
        if let Some(process) = host::process_id(node) {
            scheduler::set_paused(process, false);
        }
        start(node);
    }
}

/// Waits until a condition holds.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), Violation> {
    let deadline = Instant::now() + PROGRESS_WITHIN;
    while !holds() {
        if Instant::now() > deadline {
            return Err(Violation::late(what));
        }
        sleep(chance::millis(1..=20)).await;
    }
    Ok(())
}

/// Waits until each group, also the control group, can lose a node.
pub(crate) async fn until_healthy() -> Result<(), Violation> {
    let deadline = Instant::now() + PROGRESS_WITHIN;
    loop {
        let node = pick(&members());
        let control = on(node, async |node| node.control.is_complete().await).await;
        let all = health(node).await;
        let is_sound = |one: &Health| one.is_complete() && one.survives == Some(1);
        if control == Some(true) && all.as_ref().is_some_and(|all| all.iter().all(is_sound)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            let what = format!("the cluster heals: {node} has {control:?} and {all:?}");
            return Err(Violation::late(&what));
        }
        sleep(Duration::from_millis(250)).await;
    }
}
