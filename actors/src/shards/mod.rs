//! Shards spread the entities of an agent over nodes.
//!
//! A shard has a record, a port and an entry in the directory like an agent, so it is replicated, moved and restored like one. It has no
//! actor. Its record is a copy of the agent's deployment, with the same token, and only the agent's node changes that copy:
//!
//! ```text
//!   node of acme/chat                                          nodes of acme/chat#0 … #15
//!     each second, and after each change ──────── status? ───▶
//!                                        ◀─── revisions, counts, samples of the canary
//!     for shards with another revision   ── record, if still at that revision ──▶
//! ```
//!
//! - `calls`: what nodes ask each other
//! - `serve`: the answers of a node about its shards; `pages`: merges their lists
//! - `survey`: collects those answers; lists and deletes entities in the whole cluster
//! - `reconcile`: creates, updates and removes shards
//! - `shared`: what an agent and its shards share on one node

mod calls;
mod pages;
mod reconcile;
mod serve;
mod shared;
mod survey;

pub use crate::entities::{EntityCounters, RestoreError, RestoredEntity};
pub use calls::{
    Counters, ListedEntity, NodeStatus, Revision, ShardAction, ShardAnswer, ShardChange,
    ShardNodes, ShardQuery, ShardsError,
};
pub(crate) use reconcile::{Missing, Reconciler};
pub(crate) use shared::Shared;
pub use survey::EntitySummary;
