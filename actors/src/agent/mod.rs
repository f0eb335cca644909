//! One actor for each agent: it owns the instance, passes it one message at a time, and applies each reaction
//! completely or not at all.

mod actor;
mod alarm;
mod core;
mod drain;
mod effect;
mod held;
mod message;
mod order;
mod shared;
mod trial;

pub(crate) use actor::{AgentActor, AgentArguments};
pub(crate) use core::Job;
pub use core::RetryPolicy;
pub(crate) use message::AgentMessage;
pub(crate) use shared::{SharedState, Turn};
pub use trial::HEALTH_CONTENT_TYPE;
pub(crate) use trial::trial;
