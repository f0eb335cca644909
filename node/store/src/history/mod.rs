//! Hops of messages and log lines of agents, which are kept across restarts.
//!
//! - `traces`: the last hops in memory; `logs`: the last lines of each agent; `select`: lines of several agents that
//!   match a filter.
//! - `shares`: the share of each tenant in that memory.
//! - `erasure`: what a deletion erases.
//! - `queue`: bounded queue of log lines, with the number of records that were not written.
//! - `record`: a record as bytes, with a checksum; `rows`: the content of a record.
//! - `segments`: files of bounded size, with a share for each tenant.
//! - `writer`: the thread that writes hops from the ring and lines from the queue, and loads both at the start.
//!
//! The idea to know first: all queries are answered from memory. The files are read only at the start, and to erase.
//!
//! Decision: separate files instead of the store. There, hops would wait behind messages for the single writer and
//! share its flush; here they do not affect messages. The price: these files are not flushed while the node runs.
//! `kill -9` can lose the last tenth of a second; a power failure what the system had not written yet, about thirty
//! seconds.

mod erasure;
#[cfg(any(test, fuzzing))]
#[path = "../../fuzz/history.rs"]
pub(crate) mod fuzz;
pub mod logs;
mod queue;
mod record;
mod rows;
mod segments;
pub mod select;
mod shares;
pub mod traces;
mod writer;

pub use erasure::{Erased, Erasure};
pub use queue::Queue;
pub use writer::{Bounds, History, OpenHistoryError};
