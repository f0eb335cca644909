//! What the owner of a group provides: a way to reach the other members, and a log.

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

/// Sends a request to another member and returns its answer. The group bounds each by a timeout.
pub trait Transport: Send + Sync + 'static {
    /// Delivers `request` to [`Replica::receive`](crate::Replica::receive) of the member `to`, authenticated as this one.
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
