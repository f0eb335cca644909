//! Runs as operators see and change them. Their attempts and journals are in [`agent`](crate::agent).
//!
//! All of a run is in keys of its agent or entity, so it is committed, replicated, moved and erased with them.
//!
//! - `record`: its state and result; `retention`, `expiry`: how many ended runs are kept, and for how long
//! - `approval`, `signals`: decisions, values of promises and cancellations, which do not wait in the mailbox
//! - `suspension`: what wakes a run that has left memory
//! - `search`: finds and lists runs on this node
//! - `parts`: the parts of its reply
//! - `observer`, `audit_outbox`: the audit events of runs, and their way from a commit into the log

mod approval;
mod audit_outbox;
mod expiry;
mod observer;
pub mod parts;
pub(crate) mod promises;
mod record;
pub(crate) mod resolved;
pub(crate) mod retention;
mod search;
pub(crate) mod signals;
pub(crate) mod suspension;

pub use approval::{Approval, ApprovalState, Decision, HeldCall, Words};
pub(crate) use audit_outbox::UnauditedEvent;
pub use expiry::{expiring_bytes, remove_expiring};
pub use observer::RunObserver;
pub(crate) use observer::Runs;
pub use promises::{PROMISE_BYTES_MAX, PromiseToken};
pub use record::{RunDetails, RunRecord, RunState, RunStep};
pub(crate) use record::{has_open_runs, has_run_keys};
pub use search::{FoundRun, ListPage, ListRange};
pub use signals::{CANCELLED, Cancellation, SignalError};
