//! Clients of PostgreSQL and Redis.
//!
//! ```text
//! database     the pooled connections to one server, and the calls of agents
//!   request      a call's JSON, checked against the `settings`
//!   postgres     a transaction whose write takes effect once
//!   redis        the same for commands
//!     wire         buffers of one connection, whose address `caxton_egress` has checked
//! location     the URL of a server (pure)
//! ```
//!
//! Both protocols are implemented here, because a tenant chooses the server and the statement: the usual clients buffer a row or a
//! reply of any size, and `tokio-postgres` returns only binary values. The price is that only SCRAM-SHA-256 authenticates without TLS.
//!
//! This crate knows no rights or audit log.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

mod database;
mod location;
mod outcome;
pub mod postgres;
pub mod redis;
mod request;
mod settings;
mod wire;

pub use database::{Database, Once};
pub use location::{Engine, Location};
pub use outcome::{Error, Refusal};
pub use request::{REDIS, Request, SQL};
pub use settings::{NamedStatement, Parameter, Settings};
