//! The control group: a [`Replica`](crate::Replica) whose state is in memory, with its entries in the node's log and its
//! snapshot in one file.
//!
//! - `group`: runs the replica, publishes its status, and opens it again after a failed write
//! - `members`: changes the members, and waits until that has taken effect
//! - `instance`: opens log and snapshot, and takes snapshots
//! - `state`: applies entries; `snapshot`: the file; `disk`: inspects and erases a closed member

mod disk;
mod group;
mod instance;
mod members;
mod snapshot;
pub(crate) mod state;

pub use disk::{EraseError, erase, is_only_voter, last_entry, replay};
pub use group::{ENTRY_BYTES_MAX, Group, Settings};
pub use instance::OpenGroupError;
#[cfg(test)]
pub(crate) use snapshot::Saved;
pub use snapshot::{SnapshotError, verify_snapshot};
pub use state::{Encoder, StateMachine};
