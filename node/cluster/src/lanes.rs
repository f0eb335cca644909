//! Messages between the gateways of two nodes, on lanes of the mesh (docs/internals/formats/wire.md, section 9).
//!
//! This module knows how messages become bytes and which nodes can be reached. The gateways decide about the messages.
//!
//! - `frame`: the bytes
//! - `tokens`: capability tokens, which each lane carries once
//! - `parts`: messages that are longer than a lane carries at once
//! - `outgoing`: messages that wait for their lane
//! - `sender`: sends messages to other nodes
//! - `receiver`: receives those of other nodes

mod frame;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/lanes.rs"]
pub(crate) mod fuzz;
mod outgoing;
mod parts;
mod receiver;
mod sender;
#[cfg(test)]
mod tests;
mod tokens;

pub use receiver::{LaneService, LaneSlot};
pub use sender::Lanes;

/// The kind of a lane for messages that are not durable, replies included.
const MESSAGES: u16 = 1;
/// The kind of a lane for durable messages.
const DURABLE_MESSAGES: u16 = 2;
