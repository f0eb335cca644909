//! Where in the cluster requests can be answered: the node that leads, and the nodes that run agents.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use caxton_actors::{gateway::Gateway, ports::PartitionId};
use caxton_capabilities::{Address, Name, TenantId};
use caxton_cluster::{
    directory::{member_of, placements},
    signers::is_authority,
    start::Cluster,
    state::SignedState,
};
use caxton_mesh::PeerName;
use caxton_metadata::{ControlState, Role};
use caxton_partitions::Partitions;
use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::app::App;

/// How long a former leader may take to answer a request that it received before another node was elected.
const REPLACED_GRACE: Duration = Duration::from_secs(1);
/// How long a request waits until its node is a control node. One that has just joined needs about a second.
pub(super) const INVITATION: Duration = Duration::from_secs(5);

/// The node that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    /// This node.
    Here,
    /// Another one.
    There(PeerName),
}

/// Where requests can be answered.
pub(super) struct Locations {
    own: Name,
    control: Arc<ControlState>,
    /// The cluster state, which lists the members.
    state: watch::Receiver<Arc<SignedState>>,
    gateway: Gateway,
    partitions: Option<Arc<Partitions>>,
    is_development: bool,
    started: Instant,
}

impl fmt::Debug for Locations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Locations")
            .field("own", &self.own)
            .finish_non_exhaustive()
    }
}

impl Locations {
    /// The locations as this node knows them.
    pub(super) fn new(app: &App, cluster: &Cluster) -> Self {
        let about = &app.about;
        Self {
            own: about.name.clone(),
            control: Arc::clone(&cluster.control),
            state: cluster.state(),
            gateway: app.tree.gateway.clone(),
            partitions: app.partitions.clone(),
            is_development: about.development,
            started: Instant::now(),
        }
    }

    /// The name of this node.
    pub(super) const fn own(&self) -> &Name {
        &self.own
    }

    /// The address whose node answers for an agent or entity. An agent that never had entities answers for them.
    pub(super) fn responder(&self, address: Address) -> Address {
        if address.entity.is_none() || self.gateway.exists(&address) {
            return address;
        }
        address.without_entity().into_owned()
    }

    /// Waits some seconds until this node knows all shards of an agent.
    pub(super) async fn until_shards_found(&self, agent: &Address) {
        let shards = Vec::from_iter(agent.shards());
        join_all(shards.iter().map(|shard| self.gateway.until_found(shard))).await;
    }

    /// The node that runs the agent or entity, if it is another one.
    pub(super) fn elsewhere(&self, address: &Address) -> Option<PeerName> {
        let agent = &self.responder(address.clone());
        // The data of Caxton 0.1 can have an agent of this name on several nodes. This node's own comes first.
        if self.gateway.open_port(agent).is_some() {
            return None;
        }
        let node = match self.gateway.partition_of(agent) {
            Some(partition) => self.gateway.running_leader_of(partition)?,
            None => member_of(&self.control, &self.state.borrow(), agent)?,
        };
        (node != self.own).then(|| node.as_str().into())
    }

    /// The partition of an agent or entity, unless this node has a pinned one with its name.
    pub(super) fn partition_of(&self, agent: &Address) -> Option<(&Partitions, PartitionId)> {
        let partition = match self.gateway.routes().get(agent) {
            Some(port) => port.home.partition(),
            None => self.gateway.partition_of(agent),
        };
        self.partitions.as_deref().zip(partition)
    }

    /// The leader of a partition, unless it is down.
    pub(super) fn running_leader_of(&self, partition: PartitionId) -> Option<Name> {
        self.gateway.running_leader_of(partition)
    }

    /// The agents in partitions, of one tenant or of all.
    pub(super) fn agents_of(&self, tenant: Option<&TenantId>) -> Vec<Address> {
        let partitions = self.partitions.as_ref();
        partitions.map_or_else(Vec::new, |all| all.agents_of(tenant))
    }

    /// Whether a node that is down may have agents: pinned ones, or those of a partition that no other node has taken over.
    pub(super) fn may_have_agents(&self, node: &str) -> bool {
        let Some(layout) = self.partitions.as_ref().map(|all| all.service.layout()) else {
            return true;
        };
        let is_stopped = |id| self.gateway.running_leader_of(id).is_none();
        let pinned = placements(&self.control, &self.state.borrow());
        // Without partitions the data can be that of Caxton 0.1, whose agents are listed only once their node has started.
        layout.partitions.is_empty()
            || pinned.iter().any(|(_, member)| member.as_str() == node)
            || (layout.partitions.iter()).any(|(id, row)| row.has_copy(node) && is_stopped(*id))
    }

    /// The partitions that have agents or entities.
    pub(super) fn used_partitions(&self) -> Vec<PartitionId> {
        self.partitions
            .as_ref()
            .map_or_else(Vec::new, |all| all.used())
    }

    /// Those without a leader, as a list names them among its missing nodes.
    pub(super) fn missing_leaders(&self) -> Vec<String> {
        let stopped = self
            .used_partitions()
            .into_iter()
            .filter(|id| self.gateway.running_leader_of(*id).is_none());
        stopped
            .map(|id| format!("the leader of partition {id}"))
            .collect()
    }

    /// The partitions whose current rows this node can read.
    pub(super) fn led(&self) -> BTreeSet<PartitionId> {
        let homes = self.gateway.partition_homes().into_iter();
        homes
            .filter(|home| home.is_open() && home.ledger().is_leased())
            .filter_map(|home| home.partition())
            .collect()
    }

    /// Whether this node leads.
    pub(super) fn leads(&self) -> bool {
        matches!(*self.control.role().borrow(), Role::Leader { .. })
    }

    /// Whether this node has received rows of the control group. At its first start it has none.
    pub(super) fn has_rows(&self) -> bool {
        *self.control.revision().borrow() > 0
    }

    /// The node that leads. During an election this waits for its end, at most until `deadline`.
    pub(super) async fn leader(&self, deadline: Instant) -> Option<Leader> {
        let mut role = self.control.role();
        let elected = role.wait_for(|role| !matches!(role, Role::Follower { leader: None }));
        let role = timeout_at(deadline, elected).await.ok()?.ok()?;
        match &*role {
            Role::Leader { .. } => Some(Leader::Here),
            Role::Follower { leader } => leader.clone().map(Leader::There),
        }
    }

    /// Whether `leader` answers before `deadline`, and before this node knows another leader or none.
    pub(super) async fn is_answering(&self, leader: &PeerName, deadline: Instant) -> bool {
        let mut role = self.control.role();
        let known = Role::Follower {
            leader: Some(Arc::clone(leader)),
        };
        tokio::select! {
            answer = timeout_at(deadline, self.control.is_answering(leader)) => answer == Ok(true),
            _other = role.wait_for(|role| *role != known) => false,
        }
    }

    /// Returns some time after another node than `former` was elected: `former` may be gone without a trace.
    pub(super) async fn replaced(&self, former: &PeerName) {
        let mut role = self.control.role();
        let is_other = |role: &Role| match role {
            Role::Leader { .. } => true,
            Role::Follower { leader } => leader.as_ref().is_some_and(|leader| leader != former),
        };
        let is_stopping = role.wait_for(is_other).await.is_err();
        if is_stopping {
            std::future::pending::<()>().await;
        }
        sleep(REPLACED_GRACE).await;
    }

    /// Whether other members will soon trust what this node reports about clients: it is a control node by its own rows or,
    /// with `may_be_invited`, the control group lacks a node.
    pub(super) async fn expects_authority(&self, may_be_invited: bool) -> bool {
        let is_listed = || self.is_authority(self.own.as_str());
        // The rows are read again, because the group can have become complete with this node meanwhile.
        is_listed() || (may_be_invited && (!self.control.is_complete().await || is_listed()))
    }

    /// How much longer than usual other members may take to answer, because this node is not a control node yet.
    pub(super) fn invitation_time(&self) -> Duration {
        if self.is_new() {
            INVITATION
        } else {
            Duration::ZERO
        }
    }

    /// Whether this node may have joined so recently that it is not a control node yet.
    pub(super) fn is_new(&self) -> bool {
        self.started.elapsed() < 2 * INVITATION
    }

    /// Whether a member is trusted with what it reports about clients.
    pub(super) fn is_authority(&self, member: &str) -> bool {
        is_authority(&self.control, member, self.is_development)
    }
}
