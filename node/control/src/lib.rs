//! The state that a cluster agrees on: its certificate authority, members, access policy and audit events.
//!
//! | module | contents |
//! |---|---|
//! | [`ca`] | the certificate authority in a folder, offline |
//! | [`cluster`] | members: joining, renewal, leaving, and the cluster state that the CA signs |
//! | [`replicated`] | the state that all nodes agree on: rows, changed in transactions |
//! | [`access`] | operators, keys, tenants and policies |
//! | [`secrets`], [`usage`] | the encryption of secrets; what agents have used of their daily budgets |
//! | [`directory`] | which node runs an agent, and the keys with which nodes issue tokens |
//! | [`lanes`] | messages between the gateways of two nodes |
//! | [`identity`] | this node's certificates, replaced while it runs |
//! | [`audit`] | the audit log: written, cosigned, exported |
//! | `upgrade` | reads the data of earlier releases |
//! | [`checks`] | health checks for readiness, `caxton doctor`, log and metrics |
//! | [`environment`], [`clocks`] | time, ids and random bytes; whether the clock is right |
//!
//! This crate does not know the origin of a request: the management API, a member or the command line.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

pub mod access;
pub mod audit;
pub mod ca;
pub mod checks;
pub mod clocks;
pub mod cluster;
pub mod directory;
pub mod environment;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod identity;
pub mod lanes;
pub mod replicated;
pub mod secrets;
pub mod tls_client;
mod upgrade;
pub mod usage;

pub use identity::IdentityError;
