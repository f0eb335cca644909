//! Calls of programs to servers outside the cluster: whether they are allowed, what they cost, and their traces.
//!
//! ```text
//! open_calls   the calls of one reaction: each is a task, which the reaction's end cancels
//!   journaled    a call of a run, whose result is stored; `stored`: the format
//!   work         the kinds of tasks: external calls, calls of agents, sleeps and promises
//!   approvals    holds a call for operators; `run_budget`: what one reaction may spend
//!   call         one call: its deadline and its events
//!     retries               when it is repeated
//!     permit                its steps: right, policy, approval, budget and audit; only then its secrets and a client
//!     authorize, secrets    the decisions on its rights and on the secrets that it uses
//!     http, models, tools   what each kind adds; `caxton_egress` speaks their protocols
//!     databases             the same for PostgreSQL and Redis, with their pools
//!     libraries             HTTP requests of providers' libraries, which are calls of models
//!     prompts               the same calls through the contract's own interface
//!   record       its hop in the trace, and its metrics
//! service      what all calls of a node share
//!   values       values of secrets: unsealed or read from files, and cached
//!   tenant_keys  the keys with which ledgers seal restricted content
//!   reads        the audit of what restricted agents read
//!   availability which secrets the node can use, and so which agents it can run
//!   sessions     sessions with servers of tools
//!   budgets      tokens, calls and bytes of today
//!   upkeep       new data keys, and the end of unused sessions
//! ```

mod approvals;
mod authorize;
mod availability;
mod aws_secrets;
mod budgets;
mod call;
mod databases;
mod http;
mod journaled;
mod libraries;
mod models;
mod open_call;
mod open_calls;
mod permit;
mod prompts;
mod reads;
mod record;
mod retries;
mod run_budget;
mod secrets;
mod service;
mod sessions;
mod stored;
mod tenant_keys;
mod tools;
mod upkeep;
mod values;
mod work;

pub(crate) use approvals::terms_for_message;
pub use availability::reaches;
pub use budgets::Used;
pub(crate) use call::{CallEffects, Caller};
pub(crate) use open_calls::OpenCalls;
pub use record::Measures;
pub(crate) use run_budget::{Charge, RunBudget, SharedLimits};
pub use service::{External, ExternalParts, OpenExternalError, refuse_exposure};
pub use sessions::Listing;
pub use values::{VALUE_BYTES_MAX, ValueError};
pub(crate) use work::Work;
