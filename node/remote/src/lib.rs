//! Both ends of the protocol of remote agents (docs/internals/formats/remote.md). This crate decides no right and stores nothing of a cluster: the
//! gateway asks a [`gateway::Cluster`].
//!
//! | module | responsibility |
//! |---|---|
//! | [`protocol`] | lines, codes and the TLS profile that both ends share |
//! | [`gateway`] | a node's end: admission, enrolment requests, sessions and their heartbeats |
//! | [`proxy`] | passes packets from a DMZ to gateways |
//! | [`lease`] | which connection has an agent's session, and until when (pure) |
//! | [`tunnel`] | IP packets between devices: flows, routes, the network interface |
//! | [`device`] | a device's end: its key and folder, enrolment, the connection, local programs |
//! | [`bare`] | QUIC without all that, for the benchmark |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

pub mod bare;
pub mod device;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod gateway;
pub mod lease;
#[cfg(test)]
mod model;
pub mod protocol;
pub mod proxy;
pub mod tunnel;
