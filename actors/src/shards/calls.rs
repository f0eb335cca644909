//! What the node of an agent asks the nodes of its shards.

use std::collections::BTreeMap;

use caxton_capabilities::{Address, AgentId, Digest, EntityId, Name, Shard};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{
    canary::CanaryReport,
    gateway::AgentPort,
    ports::{AgentRecord, Canary, Desired, EntityRecord, EntityTotals, PartitionId, Version},
};

/// Reaches the shards in a cluster. Errors are texts for operators.
pub trait ShardNodes: Send + Sync + 'static {
    /// Passes a query to [`Gateway::answer_for_shards`](crate::gateway::Gateway::answer_for_shards) of another node.
    fn ask(&self, node: Name, query: ShardQuery) -> BoxFuture<'_, Result<ShardAnswer, String>>;

    /// The partition for each new shard of an agent in `partition`. Missing partitions are created.
    fn place(
        &self,
        agent: Address,
        partition: PartitionId,
    ) -> BoxFuture<'_, Result<Vec<PartitionId>, String>>;

    /// Passes a change to [`Registry::change_shards`](crate::registry::Registry::change_shards) of any node, after the programs and the
    /// key that the shards need.
    fn change(&self, node: Name, change: ShardChange) -> BoxFuture<'_, Result<(), String>>;
}

/// Identifies the deployment that an agent or a shard runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revision {
    pub(super) agent: AgentId,
    desired: Desired,
    /// The number of the current version, and its token.
    current: Option<(u64, Digest)>,
    canary: Option<Canary>,
}

fn identified(version: &Version) -> (u64, Digest) {
    (version.number, Digest::of(&version.token))
}

impl Revision {
    /// That of a stored agent or shard.
    #[must_use]
    pub fn of_record(record: &AgentRecord) -> Self {
        Self {
            agent: record.agent_id(),
            desired: record.desired,
            current: record.current_version().map(identified),
            canary: record.canary,
        }
    }

    pub(super) fn of_port(port: &AgentPort) -> Self {
        Self {
            agent: port.agent_id(),
            desired: port.desired(),
            current: Some(identified(&port.version())),
            canary: port.canary().map(|canary| canary.terms),
        }
    }
}

/// Changes shards of one agent in one ledger.
#[derive(Clone, Debug)]
pub struct ShardChange {
    /// The record of the agent.
    pub agent: AgentRecord,
    /// The ledger; `None` for that of the node.
    pub partition: Option<PartitionId>,
    /// What to do with each.
    pub shards: Vec<(Shard, ShardAction)>,
}

/// A change of one shard. It is refused unless the shard has this revision.
///
/// A revision recurs after a stop and a start, or a rollback. An update that was delayed for so long applies, and the next comparison
/// by the agent's node reverts it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ShardAction {
    /// Creates it.
    Create,
    /// Gives it the agent's deployment.
    Update(Revision),
    /// Removes it with its entities.
    Remove(Revision),
}

/// A request about the shards of one agent on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShardQuery {
    /// The agent.
    pub agent: Address,
    /// Its id.
    pub id: AgentId,
    pub(super) request: Request,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// With the last known totals of all shards.
    Status(BTreeMap<Shard, EntityTotals>),
    List {
        shards: Vec<Shard>,
        prefix: String,
        after: Option<String>,
        limit: usize,
    },
    Delete(Vec<EntityId>),
}

/// The answer to a [`ShardQuery`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ShardAnswer {
    /// The state of the shards.
    Status(Box<NodeStatus>),
    /// Entities, in the order of their ids.
    Listed(Vec<ListedEntity>),
    /// The number of deleted entities.
    Deleted(u64),
}

/// The shards of one agent on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    pub(super) shards: BTreeMap<Shard, ShardStatus>,
    /// The partitions that it leads. One of them without a shard does not have it.
    pub(super) partitions: Vec<PartitionId>,
    pub(super) counters: Counters,
    pub(super) canary: Option<CanaryReport>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ShardStatus {
    pub(super) partition: Option<PartitionId>,
    pub(super) revision: Revision,
    pub(super) totals: EntityTotals,
    pub(super) active: u64,
}

/// Values of [`PortStatus`](crate::gateway::PortStatus).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Messages handled.
    pub handled: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Instances started.
    pub instances: u64,
    /// CPU time in microseconds.
    pub cpu_us: u64,
    /// Memory of the instances.
    pub memory_bytes: u64,
    /// The last error.
    pub last_error: Option<String>,
}

/// An entity in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedEntity {
    /// Its id.
    pub id: EntityId,
    /// Its record.
    pub record: EntityRecord,
    /// Whether it is in memory.
    pub is_active: bool,
}

/// Some shards of an agent were not reached. The fields are the agent and the reason.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ShardsError {
    /// The agent is changed. Shards that exist follow as soon as they are reached.
    #[error(
        "agent `{0}` is changed, but not all its entities are yet: {1}. Repeat the request to complete it"
    )]
    NotUpdated(Address, String),
    /// A part of a deletion may have been done.
    #[error("not all entities of agent `{0}` can be reached: {1}. Repeat the request")]
    Unreachable(Address, String),
    /// A shard cannot be created, because its id is known as removed.
    #[error(
        "an interrupted deletion has removed some entities: first complete it with `caxton agent delete {0}`"
    )]
    PartlyRemoved(Address),
}
