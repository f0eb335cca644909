//! Messages to agents in partitions, whose leader can change at any moment.
//!
//! - this file: which node leads each partition, and the homes of those that this node leads
//! - `submit`: durable messages of operators, which are acknowledged only when the partition has committed them
//! - `carry`: messages that are not durable, and wait in mailboxes when the leader changes

mod carry;
mod submit;

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use arc_swap::{ArcSwap, ArcSwapOption};
use caxton_capabilities::{Address, MessageId, Name, Principal};
use tokio::sync::watch;

use super::{AgentPort, Gateway, Home, Refusal};
use crate::{
    ports::{Leaders, PartitionId},
    shards::ShardNodes,
};

/// One partition, as this gateway knows it.
pub(super) struct Slot {
    /// The node that leads. Also notifies when the home on this node is opened.
    leader: watch::Sender<Option<Name>>,
    /// When that changed last.
    since: Mutex<tokio::time::Instant>,
    home: ArcSwapOption<Home>,
    /// Requests of this node that have their replies, which the partition still stores.
    finished: Mutex<Vec<MessageId>>,
}

impl Slot {
    /// Requests beyond this number expire in the partition, like those that are never reported: 16 KiB in a submission.
    const FINISHED_MAX: usize = 1_024;

    fn finish(&self, request: MessageId) {
        let mut finished = self.finished.lock().unwrap_or_else(PoisonError::into_inner);
        if finished.len() < Self::FINISHED_MAX {
            finished.push(request);
        }
    }

    fn take_finished(&self) -> Vec<MessageId> {
        std::mem::take(&mut self.finished.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// What the gateway knows of partitions.
#[derive(Default)]
pub(super) struct Partitions {
    /// The name of this node, and the way to the others. Absent outside a cluster.
    cluster: OnceLock<(Name, Arc<dyn Leaders>)>,
    shard_nodes: OnceLock<Arc<dyn ShardNodes>>,
    slots: ArcSwap<HashMap<PartitionId, Arc<Slot>>>,
    /// Notifies when any partition has another leader.
    changed: watch::Sender<()>,
}

impl fmt::Debug for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitions").finish_non_exhaustive()
    }
}

impl Gateway {
    /// Connects the gateway of the node `own` to the leaders of partitions. A second call changes nothing.
    pub fn connect_leaders(&self, own: Name, leaders: Arc<dyn Leaders>) {
        let _once = self.0.partitions.cluster.set((own, leaders));
    }

    /// Connects it to the nodes of shards. A second call changes nothing.
    pub fn connect_shards(&self, nodes: Arc<dyn ShardNodes>) {
        let _once = self.0.partitions.shard_nodes.set(nodes);
    }

    pub(crate) fn shard_nodes(&self) -> Result<&Arc<dyn ShardNodes>, &'static str> {
        self.0
            .partitions
            .shard_nodes
            .get()
            .ok_or("this node is starting")
    }

    /// The name of this node, once it is connected to partitions.
    pub(crate) fn own_name(&self) -> Option<&Name> {
        self.0.partitions.cluster.get().map(|(own, _)| own)
    }

    pub(crate) fn is_own(&self, node: &Name) -> bool {
        self.own_name() == Some(node)
    }

    fn slot(&self, id: PartitionId) -> Arc<Slot> {
        let slots = &self.0.partitions.slots;
        loop {
            if let Some(slot) = slots.load().get(&id) {
                return Arc::clone(slot);
            }
            let slot = Arc::new(Slot {
                leader: watch::Sender::new(None),
                since: Mutex::new(tokio::time::Instant::now()),
                home: ArcSwapOption::empty(),
                finished: Mutex::default(),
            });
            slots.rcu(|known| {
                let mut next = HashMap::clone(known);
                next.entry(id).or_insert_with(|| Arc::clone(&slot));
                next
            });
        }
    }

    /// Records which node leads a partition; `None` during an election.
    pub fn set_leader(&self, partition: PartitionId, leader: Option<Name>) {
        let is_changed = self.slot(partition).leader.send_if_modified(|known| {
            let is_other = *known != leader;
            *known = leader;
            is_other
        });
        if is_changed {
            *self
                .slot(partition)
                .since
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = tokio::time::Instant::now();
            self.0.partitions.changed.send_replace(());
        }
    }

    /// For how long this node has known no leader of a partition; `None` while it knows one.
    #[must_use]
    pub fn time_without_leader(&self, partition: PartitionId) -> Option<std::time::Duration> {
        let is_led = self.slot(partition).leader.borrow().is_some();
        (!is_led).then(|| self.time_since_election(partition))
    }

    /// For how long this node has known the same leader of a partition, or none.
    pub(super) fn time_since_election(&self, partition: PartitionId) -> std::time::Duration {
        let slot = self.slot(partition);
        let since = slot.since.lock().unwrap_or_else(PoisonError::into_inner);
        since.elapsed()
    }

    /// The node that leads a partition, as far as this one knows.
    #[must_use]
    pub fn leader_of(&self, partition: PartitionId) -> Option<Name> {
        let slots = self.0.partitions.slots.load();
        slots.get(&partition)?.leader.borrow().clone()
    }

    /// The same, unless that node is known to be down.
    #[must_use]
    pub fn running_leader_of(&self, partition: PartitionId) -> Option<Name> {
        let is_up = |node: &Name| self.others().is_some_and(|all| !all.gateways.is_down(node));
        let leader = self.leader_of(partition);
        leader.filter(|node| self.is_own(node) || is_up(node))
    }

    /// Notifies when any partition has another leader, or is opened on this node.
    #[must_use]
    pub fn leader_changes(&self) -> watch::Receiver<()> {
        self.0.partitions.changed.subscribe()
    }

    /// The partition of an agent, by the cluster's directory.
    #[must_use]
    pub fn partition_of(&self, agent: &Address) -> Option<PartitionId> {
        self.others()?.agents.partition_of(agent)
    }

    /// The home of the agents that are pinned to this node.
    #[must_use]
    pub fn node_home(&self) -> &Arc<Home> {
        &self.0.home
    }

    /// The home of a partition whose agents are loaded on this node. It may not be open yet, or no longer.
    #[must_use]
    pub fn home_of(&self, partition: PartitionId) -> Option<Arc<Home>> {
        let slots = self.0.partitions.slots.load();
        slots.get(&partition)?.home.load_full()
    }

    /// The homes of all partitions whose agents are loaded on this node.
    #[must_use]
    pub fn partition_homes(&self) -> Vec<Arc<Home>> {
        let slots = self.0.partitions.slots.load();
        let homes = slots.values().filter_map(|slot| slot.home.load_full());
        homes.collect()
    }

    pub(crate) fn set_home(&self, partition: PartitionId, home: Option<Arc<Home>>) {
        self.slot(partition).home.store(home);
    }

    /// Lets the loaded agents of a partition receive messages, and handle those in its ledger.
    pub fn open(&self, home: &Arc<Home>) {
        let Some(partition) = home.partition() else {
            return;
        };
        let slot = self.slot(partition);
        home.set_open();
        slot.leader.send_modify(|_same| {});
        self.0.partitions.changed.send_replace(());
        for port in self.0.routes.in_home(home) {
            port.wake();
            port.entities
                .ports()
                .iter()
                .for_each(|entity| entity.wake());
        }
    }

    /// The port of an agent that receives messages on this node now.
    #[must_use]
    pub fn open_port(&self, agent: &Address) -> Option<Arc<AgentPort>> {
        self.0.routes.get(agent).filter(|port| port.home.is_open())
    }

    /// The refusal for a receiver without an open port. The directory decides whether an agent of a partition exists: this
    /// node may have ceased to lead the partition, or the agent is on its way there.
    pub(super) fn absent(&self, receiver: &Principal) -> Refusal {
        // The partition may also have been opened since the port was looked for.
        let is_listed = |agent: &Address| {
            self.0.routes.get(agent).is_some() || self.partition_of(agent).is_some()
        };
        if receiver.as_agent().is_some_and(is_listed) {
            Refusal::Moved(receiver.clone())
        } else {
            Refusal::UnknownReceiver(receiver.clone())
        }
    }
}
