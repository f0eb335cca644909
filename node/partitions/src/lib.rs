//! Partitions: groups of agents with copies on three nodes. The leader of a partition runs its agents.
//!
//! | module | responsibility |
//! |---|---|
//! | [`assembly`] | starts the actors of a node, and connects them to its cluster. The simulation does so in the same way |
//! | [`service`] | this node's copies: opens them, leads, hands over, and reports. It knows only the ports |
//! | [`ports`] | what that service needs: a cluster, a disk, and a host for agents |
//! | [`layout`] | the rows of the control group that assign copies to nodes |
//! | [`report`] | what nodes publish about their copies |
//! | [`planner`] | where copies should lie. Pure |
//! | [`health`] | which failure each partition survives. Pure |
//! | `member`, `folder` | the cluster and the disk of a node |
//! | `partitions` | the handle for the rest of the node, and the host |
//! | `agents`, `entries`, `keys` | the agents of one leadership, their entries in the directory, and the keys of their tokens |
//! | `calls` | requests between hosts |
//! | `programs` | brings programs to all copies |
//! | `placement` | chooses the partition of a new agent |
//! | [`transfer`] | the protocol by which agents move into a partition |
//! | `moves`, `imports`, `staged` | its steps: sending agents, receiving them, and what follows a move |
//! | `shards` | places the shards of agents with entities, and carries the calls to them |
//! | `splits` | moves agents when the cluster has grown |
//! | [`backup`] | copies all ledgers, and brings their agents back |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod agents;
pub mod assembly;
pub mod backup;
mod calls;
mod entries;
mod folder;
pub mod health;
mod imports;
mod keys;
pub mod layout;
mod member;
mod moves;
mod partitions;
mod placement;
pub mod planner;
pub mod ports;
mod programs;
pub mod report;
pub mod service;
mod shards;
mod splits;
mod staged;
pub mod transfer;

pub use calls::PartitionError;
pub use folder::Folder;
pub use partitions::Partitions;
pub use placement::Placement;
pub use splits::Placed;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// No lock of this crate is held while its value is incomplete.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
