//! What the owner of a group provides: the state that is replicated, and a way to reach the other members.

use std::fmt;

use caxton_store::log::{Log, LogError, Record};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// Identifies a member of a group and its disk. An empty disk needs a new id: under an old one, the member would vote
/// without knowing the entries that it acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct VoterId(pub u64);

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The replicated state. The same entries in the same order MUST give the same state and results on every node: the
/// proposer decides times, limits and random numbers, and writes them into the entry.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies a committed entry and returns its result. After a restart, entries since the last snapshot are applied
    /// again to the state of that snapshot.
    fn apply(&self, index: u64, entry: &[u8]) -> Vec<u8>;
    /// The encoded state after the last applied entry.
    fn snapshot(&self) -> Vec<u8>;
    /// Replaces the state.
    ///
    /// # Errors
    /// The snapshot is invalid. The state MUST be unchanged.
    fn restore(&self, snapshot: &[u8]) -> Result<(), String>;
}

/// Sends a request to another member and returns its answer. The group bounds each by a timeout.
pub trait Transport: Send + Sync + 'static {
    /// Delivers `request` to [`Group::receive`](crate::Group::receive) of the member `to`, authenticated as this one.
    fn call(&self, to: VoterId, request: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>>;
}

/// The log of the node, as the replicas of partitions write it.
pub trait Journal: Send + Sync + 'static {
    /// As [`Log::submit`].
    fn submit(&self, records: Vec<Record>, done: Box<dyn FnOnce(Result<(), LogError>) + Send>);
}

impl Journal for Log {
    fn submit(&self, records: Vec<Record>, done: Box<dyn FnOnce(Result<(), LogError>) + Send>) {
        Self::submit(self, records, done);
    }
}
