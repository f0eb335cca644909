//! Lanes: ordered streams of messages from this node to another, with backpressure from the receiver to the
//! sender, that survive a change of connection.
//!
//! A lane has a stream of its own, so a slow one does not delay others. The layer above at the other end
//! answers each message, in order. Unanswered messages are kept here and, when another connection to the same
//! process takes over, sent again from where the receiver stopped: so no message is lost or delivered twice.
//! When the process at the other end is gone, the outcome of messages under way is unknown, and the sender
//! learns that. A lane writes nothing to disk: durable delivery, retries and the meaning of messages belong
//! to the layer above.
//!
//! - `limits`: sizes, counts and times, with reasons
//! - `frame`: the bytes (docs/internals/formats/wire.md, section 8)
//! - `outflow`, `inflow`: messages under way, at the sender and the receiver (pure)
//! - `sender`: a lane for the layer above; `driver`: its task
//! - `receiver`: an incoming lane for the layer above; `serve`: its stream
//! - `registry`: the lanes of this node, by peer; `counts`: their counters

mod counts;
mod driver;
pub(crate) mod frame;
mod inflow;
pub(crate) mod limits;
#[cfg(test)]
mod model;
mod outflow;
mod receiver;
pub(crate) mod registry;
mod sender;
pub(crate) mod serve;
#[cfg(test)]
mod tests;

pub(crate) use counts::Counters;
pub use counts::LaneCounts;
pub(crate) use frame::OPEN_BYTES_MAX;
pub use frame::Refused;
pub use limits::{BYTES_UNDER_WAY_MAX, LANES_MAX, MESSAGE_BYTES_MAX, MESSAGE_COST_MIN};
pub use receiver::{Arrival, Inbound};
pub use sender::{Done, Lane, LaneEnd, OpenLaneError, SendError, Ticket, Unsent};
