//! What the service of copies needs: the cluster, a disk, and a host that runs agents. And what that host needs: a runtime for programs.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use caxton_actors::ports::{AgentRecord, Carried, Digest, PartitionId, Version};
use caxton_capabilities::Name;
use caxton_consensus::Journal;
use caxton_metadata::{Change, CommitError, Row};
use caxton_store::{
    StoredLedger,
    copies::Copies,
    log::{GroupId, GroupLog},
};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

/// A request to another node has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The node has not executed it.
    #[error("{0}")]
    Unsent(String),
    /// The node may have executed it.
    #[error("{0}")]
    Unknown(String),
    /// The node has answered with an error.
    #[error(transparent)]
    Refused(Refusal),
}

/// Why a node has not executed a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The request is for the leader of a partition or of the control group. The caller can send it to the next one.
    #[error("the node is not the leader")]
    NotLeader,
    #[error("{0}")]
    Other(String),
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self::Other(reason)
    }
}

impl From<&str> for Refusal {
    fn from(reason: &str) -> Self {
        Self::Other(reason.to_owned())
    }
}

/// The control group and the other members.
pub trait Cluster: Send + Sync + 'static {
    /// The rows of the control group whose names start with `prefix`.
    fn list(&self, prefix: &str) -> Vec<(String, Row)>;
    fn get(&self, name: &str) -> Option<Row>;
    /// Changes with every transaction.
    fn revision(&self) -> watch::Receiver<u64>;
    fn commit(&self, change: Change) -> BoxFuture<'_, Result<(), CommitError>>;
    /// Whether the rows include all that were committed before this node started.
    fn has_caught_up(&self) -> bool;
    /// The leader of the control group.
    fn leader(&self) -> Option<Name>;
    /// All members, each with whether it seems to run.
    fn members(&self) -> BTreeMap<Name, bool>;
    fn is_drained(&self) -> bool;
    /// A number that no other disk has.
    fn random(&self) -> u64;
    /// Passes a request to [`CopyService::serve`](crate::service::CopyService::serve) of another member.
    fn call(
        &self,
        to: &Name,
        request: Vec<u8>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>>;
}

/// Identifies a disk, and how recent it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskId {
    pub id: u64,
    /// The number of starts of the node with this disk.
    pub starts: u64,
}

/// The disk cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiskError {
    /// Its files are damaged or missing, and must be replaced.
    #[error("{0}")]
    Damaged(String),
    /// Another attempt can succeed.
    #[error("{0}")]
    Failed(String),
}

/// The free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    Enough,
    /// Only the reserve is free: agents can be deleted, but not store data.
    Short,
    /// Nothing should be written.
    Full,
}

/// The log of all copies.
pub trait CopyLog: Journal {
    /// Reads all groups. Blocks.
    fn groups(&self) -> Result<BTreeMap<GroupId, GroupLog>, DiskError>;
    /// The number of its files.
    fn files(&self) -> usize;
}

/// The files of this node's copies. All methods block.
pub trait Disk: Send + Sync + 'static {
    /// `None` for a new disk.
    fn id(&self) -> Result<Option<DiskId>, DiskError>;
    /// MUST be durable when it returns.
    fn set_id(&self, id: DiskId) -> Result<(), DiskError>;
    /// Whether it has ever been opened.
    fn is_used(&self) -> bool;
    /// Opens rows and log. `compact` returns free space to the file system first.
    fn open(&self, compact: bool) -> Result<(Copies, Arc<dyn CopyLog>), DiskError>;
    /// Makes it a new disk.
    fn discard(&self) -> Result<(), DiskError>;
    fn space(&self) -> Space;
}

/// Runs the agents of the partitions that this node leads.
pub trait Host: Send + Sync + 'static {
    /// The agents of one leadership, not yet loaded.
    fn agents(self: Arc<Self>, partition: PartitionId, ledger: StoredLedger) -> Arc<dyn Agents>;
    /// Learns which node leads a partition.
    fn set_leader(&self, partition: PartitionId, leader: Option<Name>);
    /// Makes the programs of a copy ready to run. Returns whether all are.
    fn prepare(&self, partition: PartitionId, programs: HashSet<Digest>) -> BoxFuture<'_, bool>;
    /// Whether this node lacks the key or the directory of any secret.
    fn has_locked_secrets(&self) -> bool;
    /// Whether an agent of this ledger needs such a secret.
    fn lacks_secret(&self, ledger: &StoredLedger) -> bool;
    /// Whether a handover of this partition would interrupt a call to a server outside the cluster.
    fn is_calling_out(&self, partition: PartitionId) -> bool;
    /// Answers the senders of messages that no leader will handle.
    fn refuse(&self, messages: Vec<Carried>);
    /// Answers [`CopyService::call_host`](crate::service::CopyService::call_host) of another node.
    fn serve<'a>(
        self: Arc<Self>,
        from: &'a Name,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, Refusal>>;
}

/// The agents of a partition, during one leadership. The futures of `load` and `run` can be dropped at any time.
pub trait Agents: Send + Sync + 'static {
    fn load(&self) -> BoxFuture<'_, Result<(), String>>;
    /// Delivers the messages of the former leader, and then all others. Never returns.
    fn run(&self, carried: Vec<Carried>) -> BoxFuture<'_, ()>;
    /// Stops the agents. Without `force` it returns `false` instead if one of them is being changed.
    fn release(&self, force: bool) -> BoxFuture<'_, bool>;
    /// The messages that the stopped agents have left.
    fn take_carried(&self) -> Vec<Carried>;
}

/// The programs of this node, and their calls to servers outside the cluster.
pub trait Runtime: Send + Sync + 'static {
    fn is_stored(&self, program: Digest) -> bool;
    /// Makes a program ready to run. `fetch` is awaited only if its file is missing or damaged.
    fn prepare<'a>(
        &'a self,
        program: Digest,
        fetch: BoxFuture<'a, Result<Vec<u8>, String>>,
    ) -> BoxFuture<'a, Result<(), String>>;
    /// The memory that an instance of the version may have, in bytes.
    fn memory_limit(&self, version: &Version) -> u64;
    /// As [`Host::has_locked_secrets`].
    fn has_locked_secrets(&self) -> bool;
    /// Whether an agent needs such a secret.
    fn may_lack_secret(&self, agent: &AgentRecord) -> bool;
    /// As [`Host::is_calling_out`].
    fn is_calling(&self, partition: PartitionId) -> bool;
}
