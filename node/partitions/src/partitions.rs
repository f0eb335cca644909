//! The partitions as the rest of the node uses them, and the host of their agents.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use caxton_actors::{
    gateway::Gateway,
    ports::{Carried, Digest, Ledger as _, PartitionId},
    registry::Registry,
    tree::Tree,
};
use caxton_capabilities::{Address, Name};
use caxton_cluster::directory::Directory;
use caxton_store::StoredLedger;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    agents::LedAgents,
    assembly::MemberParts,
    backup::Capture,
    calls::{PartitionError, Submitter},
    entries::EntryIndex,
    health::Health,
    locked,
    member::Member,
    ports::{Agents, Host, Refusal},
    programs::Distributed,
    service::{CopyService, ServiceParts},
    shards::ShardCaller,
};

/// A node gives up leaving when none of its copies has moved for this long.
const MOVED_WITHIN: Duration = Duration::from_secs(120);

/// The partitions of a cluster, on one of its nodes.
pub struct Partitions {
    pub(crate) parts: MemberParts,
    pub directory: Arc<Directory>,
    pub(crate) gateway: Gateway,
    pub(crate) registry: Registry,
    pub service: Arc<CopyService>,
    pub(crate) index: Mutex<EntryIndex>,
    pub(crate) distributed: Distributed,
    /// The agents of the partitions that this node leads.
    pub(crate) led: Mutex<HashMap<PartitionId, Weak<LedAgents>>>,
    /// The agents that are leaving a ledger of this node.
    pub(crate) leaving: Mutex<HashSet<Address>>,
    /// [`crate::moves::Source::staging`] of the pinned agents.
    pub(crate) staging: Arc<tokio::sync::Mutex<()>>,
    /// The ledgers that a backup is reading.
    pub(crate) capture: Mutex<Option<Capture>>,
    /// Held while this node takes a backup.
    pub(crate) backing_up: Arc<tokio::sync::Mutex<()>>,
}

impl fmt::Debug for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitions").finish_non_exhaustive()
    }
}

impl Partitions {
    /// Starts this node's copies. Call it when its pinned agents are loaded, and before the directory is compared with them.
    pub(crate) fn start(
        parts: MemberParts,
        directory: Arc<Directory>,
        tree: &Tree,
    ) -> Result<Arc<Self>, PartitionError> {
        let service = CopyService::new(ServiceParts {
            own: parts.own.clone(),
            labels: parts.labels.clone(),
            cluster: Arc::new(Member {
                own: parts.own.clone(),
                control: Arc::clone(&parts.control),
                state: parts.state.clone(),
                drain: Arc::clone(&parts.drain),
                environment: Arc::clone(&parts.environment),
            }),
            disk: Arc::clone(&parts.disk),
            clock: parts.environment.clone(),
            options: parts.options,
            sealing: parts.store.sealing().clone(),
        });
        let partitions = Arc::new(Self {
            parts,
            directory,
            gateway: tree.gateway.clone(),
            registry: tree.registry.clone(),
            service,
            index: Mutex::default(),
            distributed: Distributed::default(),
            led: Mutex::default(),
            leaving: Mutex::default(),
            staging: Arc::default(),
            capture: Mutex::default(),
            backing_up: Arc::default(),
        });
        let (gateway, service) = (tree.gateway.clone(), &partitions.service);
        partitions.resume_moves()?;
        let leaders = Arc::new(Submitter(Arc::clone(service)));
        gateway.connect_leaders(service.own().clone(), leaders);
        gateway.connect_shards(Arc::new(ShardCaller(Arc::downgrade(&partitions))));
        service.start(&(Arc::clone(&partitions) as Arc<dyn Host>));
        let own = Arc::clone(&partitions);
        service.spawn(async move { own.follow_hash(&own.pinned()).await });
        service.spawn(async move { gateway.run_outboxes(gateway.node_home()).await });
        Ok(partitions)
    }

    /// The node that runs the agents of a partition. During an election this waits for its end, at most until `deadline`.
    pub async fn leader(&self, partition: PartitionId, deadline: Instant) -> Option<Name> {
        let gateway = &self.gateway;
        let mut changes = gateway.leader_changes();
        loop {
            let leader = gateway.running_leader_of(partition);
            if let Some(leader) =
                leader.filter(|leader| *leader != self.parts.own || self.leads(partition))
            {
                return Some(leader);
            }
            let next = deadline.min(Instant::now() + Duration::from_millis(100));
            if timeout_at(next, changes.changed()).await.is_err() && next == deadline {
                return None;
            }
        }
    }

    /// Whether the leader of a partition answers a question without effect, before another node has taken over.
    pub async fn is_answering(&self, leader: &Name, partition: PartitionId) -> bool {
        let (gateway, peer) = (&self.gateway, leader.as_str().into());
        let mut changes = gateway.leader_changes();
        let replaced = async {
            while gateway.leader_of(partition).as_ref() == Some(leader)
                && changes.changed().await.is_ok()
            {}
        };
        tokio::select! {
            is_answering = self.parts.control.is_answering(&peer) => is_answering,
            () = replaced => false,
        }
    }

    /// The partition of an agent, by the cluster's directory.
    pub fn partition_of(&self, agent: &Address) -> Option<PartitionId> {
        self.gateway.partition_of(agent)
    }

    /// Whether this node runs the agents of a partition.
    pub fn leads(&self, partition: PartitionId) -> bool {
        self.gateway
            .home_of(partition)
            .is_some_and(|home| home.is_open())
    }

    /// The partitions with agents.
    pub fn used(&self) -> Vec<PartitionId> {
        let layout = self.service.layout();
        let all = layout.partitions.keys().copied();
        all.filter(|id| !self.listed(*id).is_empty()).collect()
    }

    /// The number of partitions with agents, and of those among them whose leader this node has not reached for a while.
    pub fn unreached(&self) -> (usize, usize) {
        /// A leader is forgotten after 5 s, and an election takes 2 s.
        const ELECTION_MAX: Duration = Duration::from_secs(4);
        let used = self.used();
        let is_unreached =
            |id: &&PartitionId| self.gateway.time_without_leader(**id) > Some(ELECTION_MAX);
        (used.len(), used.iter().filter(is_unreached).count())
    }

    /// The state of all partitions, by what their nodes report now.
    pub async fn health(&self) -> Vec<Health> {
        if !self.service.layout().partitions.is_empty() {
            self.service.refresh_reports().await;
        }
        let mut all = self.service.planner().health();
        for health in &mut all {
            // No copy may have reported.
            health.agents = health.agents.max(self.listed(health.id).len() as u64);
        }
        all
    }

    /// Refuses to evacuate this node if it is the only one that the placement of an agent permits.
    pub fn check_evacuation(&self) -> Result<(), PartitionError> {
        let (layout, members) = (self.service.layout(), self.service.cluster().members());
        if self.movable_shards(None) > 0 {
            return Err(PartitionError::Conflict("this node has the only copy of entities that have not followed their agent into partitions yet: that needs three running nodes, and a pause in their reactions (caxton agent stop)".to_owned()));
        }
        let own = &self.parts.own;
        for (id, row) in &layout.partitions {
            let mut others = layout.disks.iter().filter(|(node, _)| *node != own);
            let has_other = others.any(|(node, disk)| {
                members.contains_key(node) && row.constraint.admits(node, disk)
            });
            if let Some(agent) = self.listed(*id).keys().next()
                && row.has_copy(own.as_str())
                && !has_other
            {
                let agent = agent.without_entity();
                return Err(PartitionError::Conflict(format!(
                    "the placement of partition {id}, with agent `{agent}`, permits no other node: add one that matches, or remove its agents"
                )));
            }
        }
        Ok(())
    }

    /// Moves all copies of this node to others, or deletes them if there are none.
    ///
    /// # Cancel safety
    /// The copies stay where they are then.
    pub async fn evacuate(&self) -> Result<(), PartitionError> {
        struct Leaving<'a>(Option<&'a CopyService>);
        impl Drop for Leaving<'_> {
            fn drop(&mut self) {
                self.0.inspect(|service| service.set_leaving(false));
            }
        }
        let mut leaving = Leaving(Some(&self.service));
        self.service.set_leaving(true);
        let (mut fewest, mut since) = (usize::MAX, Instant::now());
        loop {
            let copies = self.service.layout().copies_on(&self.parts.own);
            if copies == 0 {
                leaving.0 = None;
                return Ok(());
            }
            if copies < fewest {
                (fewest, since) = (copies, Instant::now());
            } else if since.elapsed() > MOVED_WITHIN {
                return Err(PartitionError::Conflict(format!(
                    "{copies} partitions still need their copy on this node: caxton cluster partitions shows them"
                )));
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Host for Partitions {
    fn agents(self: Arc<Self>, partition: PartitionId, ledger: StoredLedger) -> Arc<dyn Agents> {
        let agents = LedAgents::new(Arc::clone(&self), partition, ledger);
        locked(&self.led).insert(partition, Arc::downgrade(&agents));
        agents
    }

    fn set_leader(&self, partition: PartitionId, leader: Option<Name>) {
        self.gateway.set_leader(partition, leader);
    }

    fn prepare(&self, partition: PartitionId, programs: HashSet<Digest>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut is_complete = true;
            for program in programs {
                if let Err(error) = self.compile(partition, program, None).await {
                    tracing::debug!(partition = partition.0, %program, error, "program not prepared");
                    is_complete = false;
                }
            }
            is_complete
        })
    }

    fn has_locked_secrets(&self) -> bool {
        self.parts.runtime.has_locked_secrets()
    }

    fn lacks_secret(&self, ledger: &StoredLedger) -> bool {
        let agents = ledger.agents().unwrap_or_default();
        agents
            .iter()
            .any(|agent| self.parts.runtime.may_lack_secret(agent))
    }

    fn is_calling_out(&self, partition: PartitionId) -> bool {
        self.parts.runtime.is_calling(partition)
    }

    fn refuse(&self, messages: Vec<Carried>) {
        for one in messages {
            let Carried::Message(message) = one else {
                continue;
            };
            self.gateway.refuse_carried(
                &message.envelope,
                "the message is not durable, and was not handled",
            );
        }
    }

    fn serve<'a>(
        self: Arc<Self>,
        from: &'a Name,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, Refusal>> {
        Box::pin(async move { self.answer(from, request).await })
    }
}
