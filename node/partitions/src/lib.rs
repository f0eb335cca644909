//! Partitions: groups of agents with copies on three nodes. The leader of a partition runs its agents.
//!
//! | module | responsibility |
//! |---|---|
//! | [`service`] | this node's copies: opens them, leads, hands over, and reports. It knows only the ports, so it can be simulated |
//! | [`ports`] | what that service needs: a cluster, a disk, and a host for agents |
//! | [`layout`] | the rows of the control group that assign copies to nodes |
//! | [`report`] | what nodes publish about their copies |
//! | [`planner`] | where copies should lie. Pure |
//! | [`health`] | which failure each partition survives. Pure |
//! | `member`, `folder` | the ports in a real node |
//! | `partitions` | the handle for the rest of the node, and the host |
//! | `agents`, `entries` | the agents of one leadership, and their entries in the directory |
//! | `calls` | requests between hosts |
//! | `programs` | brings programs to all copies |
//! | `placement` | chooses the partition of a new agent |
//! | `unpin`, `growth` | move a pinned agent into a partition: on request, and when the cluster has three nodes |
//! | [`backup`] | copies all ledgers, and brings their agents back |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod agents;
pub mod backup;
mod calls;
mod entries;
mod folder;
mod growth;
pub mod health;
pub mod layout;
mod member;
mod partitions;
mod placement;
pub mod planner;
pub mod ports;
mod programs;
pub mod report;
pub mod service;
mod unpin;

pub use calls::PartitionError;
pub use partitions::{Partitions, PartitionsParts};
pub use placement::Placement;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// No lock of this crate is held while its value is incomplete.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
