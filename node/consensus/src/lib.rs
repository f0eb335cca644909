//! Consensus groups: the same entries in the same order on each member.
//!
//! This crate is the only one that knows the consensus engine (openraft). Nothing of the engine's is public, so that
//! it can be replaced. There is one kind of member, the [`Replica`]. The control group and the partitions differ in the state
//! to which it applies entries.
//!
//! | module | responsibility |
//! |---|---|
//! | `replica` | the handle of a member: found, tick, propose, confirm, purge, stop |
//! | `membership` | adding and removing members |
//! | `status` | the group as a member sees it |
//! | `clock` | when heartbeats and elections are due |
//! | `machine` | what a member needs of its state |
//! | [`control`] | the control group: its state is in memory, and its snapshot is one file |
//! | [`partition`] | a partition: its state is rows in the store, and its snapshot is a view of them |
//! | `ports` | what the owner of a group provides: a transport and a log |
//! | `engine` | the engine's types and settings |
//! | `entries`, `writer` | the engine's log in the node's log |
//! | `wire` | requests and answers between members |
//! | `peer`, `incoming`, `transfer` | sending requests, answering them, and snapshots in parts |
//! | `notices`, `probes` | requests and entries that need not be sent |
//! | `floor`, `fork` | guards against disks that were restored from a backup |
#![forbid(unsafe_code)]

mod clock;
pub mod control;
mod engine;
mod entries;
mod floor;
mod fork;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod incoming;
mod machine;
mod membership;
mod notices;
pub mod partition;
mod peer;
mod ports;
mod probes;
mod replica;
mod status;
#[cfg(test)]
mod tests;
mod transfer;
mod wire;
mod writer;

pub use clock::{LEASE, TICK};
pub use entries::OpenEntriesError;
pub use floor::Floor;
pub use membership::MembershipError;
pub use ports::{Journal, Transport, VoterId};
pub use replica::{FoundError, ProposeError, Proposed, Replica};
pub use status::{Follower, Status};
