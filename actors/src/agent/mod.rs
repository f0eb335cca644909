//! One actor for each agent and active entity: it owns the instance, passes it one message at a time, and applies each reaction
//! completely or not at all.

mod actor;
mod alarm;
mod attempt;
mod call;
mod commits;
mod core;
mod drain;
mod effect;
mod entity;
mod failure;
mod held;
mod idle;
mod journal;
mod late_reply;
mod message;
mod offline;
mod order;
mod query;
mod release;
mod room;
mod run;
mod run_end;
mod shared;
pub(crate) mod subscriptions;
mod suspended;
mod timer_queue;
mod trial;

pub(crate) use actor::{AGENT_DRAIN, AgentActor, AgentArguments};
pub(crate) use call::failure_in;
pub(crate) use commits::Commits;
pub(crate) use core::Job;
pub use core::RetryPolicy;
pub use entity::DELETE_ENTITY_CONTENT_TYPE;
pub(crate) use idle::Idle;
pub use journal::{CallRequest, Halted, OpenTask, Run, StoredResult, TaskKind, WaitResult};
pub(crate) use journal::{awaits_reply, journal_prefix, steps_of};
pub(crate) use message::AgentMessage;
pub(crate) use query::Queries;
pub(crate) use room::may_keep;
pub(crate) use shared::{SharedState, Turn};
pub(crate) use trial::Trial;
pub use trial::{HEALTH_CONTENT_TYPE, MIGRATE_CONTENT_TYPE};
