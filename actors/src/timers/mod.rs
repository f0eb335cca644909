//! Durable timers and schedules.
//!
//! - `stored`: timers as keys of their agent.
//! - `cron`: the occurrences of a schedule.
//! - `schedules`: the next occurrence of each schedule, as a key.
//!
//! A timer fires in a commit that marks it and stores its message, so that happens once. The agent's actor does it, between two
//! messages (`agent/timer_queue.rs`).

mod cron;
mod schedules;
mod stored;

pub use cron::{ScheduleError, next_occurrence};
pub(crate) use stored::{Cause, Moment, cancellation};
pub use stored::{DUE_MS_MAX, Due, NewTimer, StoredTimers, TIMER_NAME_BYTES_MAX, TimerChanges};
