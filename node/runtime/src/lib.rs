//! Runs the programs of agents in the sandbox, and provides the host that they call.
//!
//! | module | responsibility |
//! |---|---|
//! | [`programs`] | programs: stored by hash, compiled once, loaded when an agent needs them |
//! | [`arrivals`] | one request at a time obtains a program that the node lacks |
//! | `compiled`, [`runnable`] | their compiled form; programs and instances in this process or in a worker |
//! | `instances` | starts instances of programs, and delivers messages to them |
//! | `imports` | the functions that a program can call on its node: the imports of its contract |
//! | `calls`, `triggers` | calls of other agents; timers and subscriptions |
//! | [`external`] | calls of HTTP servers, models and tools, and their secrets |
//! | [`remote`] | the calls of a program that runs on a device |
//! | `messages`, `failures` | convert messages and errors between programs and actors |
//! | [`refusals`] | reports refused messages in the log of their sender |
//! | [`host`] | the parts of a node that programs use |
//! | [`authority`] | the authority under which a program sends messages |
//! | [`demos`] | the sample programs inside the binary |
//! | [`garbage`] | removes programs that no agent uses |
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

pub mod arrivals;
pub mod authority;
mod calls;
mod compiled;
pub mod demos;
pub mod external;
mod failures;
pub mod garbage;
pub mod host;
mod imports;
mod instances;
mod messages;
pub mod programs;
pub mod refusals;
pub mod remote;
pub mod runnable;
mod triggers;
