//! A replicated state on several nodes: one state machine, the same entries in the same order on each member.
//!
//! This crate is the only one that knows the consensus engine (openraft). Nothing of the engine's is public, so that
//! it can be replaced. The state of a [`Group`] lives in memory; its entries are in the node's log, and a snapshot is one file.
//!
//! | module | responsibility |
//! |---|---|
//! | `ports` | what the owner of a group provides: a state machine and a transport |
//! | `group` | the handle of a group: found, propose, confirm, receive, stop |
//! | `membership` | adding and removing members, handing over leadership |
//! | `disk` | what a member has on its disk, and erasing it |
//! | `floor` | the oldest log that a member may vote for |
//! | `status` | what a member publishes about its group |
//! | `instance` | one run of the engine, and starting it again after a failed write |
//! | [`replica`] | a member of a partition's group, whose state is in the store and whose clock is the node's |
//! | `engine` | the engine's types and settings |
//! | `entries` | the engine's log in the node's log |
//! | `writer` | the order in which changes of the log reach the disk |
//! | `state` | applying entries, taking and installing snapshots |
//! | `snapshot` | the file with the last snapshot |
//! | `wire` | requests and answers between members |
//! | `peer` | sending requests to another member |
//! | `incoming` | answering the requests of other members |
#![forbid(unsafe_code)]

mod disk;
mod engine;
mod entries;
mod floor;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod group;
mod incoming;
mod instance;
mod membership;
mod peer;
mod ports;
pub mod replica;
mod snapshot;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod wire;
mod writer;

pub use disk::{EraseError, erase, is_only_voter, last_entry};
pub use entries::OpenEntriesError;
pub use floor::Floor;
pub use group::{
    ENTRY_BYTES_MAX, FoundError, Group, OpenGroupError, ProposeError, Proposed, Settings,
};
pub use membership::MembershipError;
pub use ports::{Journal, StateMachine, Transport, VoterId};
pub use snapshot::{SnapshotError, verify_snapshot};
pub use status::Status;
