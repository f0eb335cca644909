//! Interaction protocols, and an agent's open conversations.
//!
//! - `protocol`: the protocols as state machines, without state of their own.
//! - `table`: the open conversations of one agent, by conversation and peer.
//! - `awaited`: awaited answers, by their deadline (`reply-by`).
//! - `kept`: the stored form of a conversation.
//!
//! Messages of the runtime itself (sender `node`) are always legal. Contents are not inspected.

mod awaited;
mod kept;
mod protocol;
mod table;

#[cfg(test)]
mod tests;

pub use awaited::Awaited;
pub(crate) use awaited::Overdue;
pub(crate) use kept::KEPT_UNDER;
pub use kept::RESERVED;
pub use protocol::{Cause, Illegal, Role, State, begins, next};
#[cfg(any(test, fuzzing))]
pub(crate) use table::fuzz::target as fuzz_kept;
pub use table::{Act, Conversations};
