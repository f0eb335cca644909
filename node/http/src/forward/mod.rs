//! Forwards requests to the node that can answer them, so that every node serves the whole cluster.
//!
//! The other node authenticates, authorizes and audits a forwarded request again, by the credentials in it, and never
//! forwards it further. Some credentials cannot be verified again: client certificates, service tokens, and the API key in
//! a node's data folder. The node accepts them only from control nodes that can act as the certificate authority, and so
//! could issue a certificate for any operator anyway.
//!
//! - `routes`: the node, agent or entity that a request names
//! - `locations`: the node that leads, and those that run agents
//! - `forwarding`: decides for one request, and waits for the end of an election
//! - `peers`: sends a request to another node and receives its response
//! - `serve`: requests that other nodes forwarded to this one
//! - `everywhere`: asks all nodes; `merge`, `trace_parts`, `streams`: make one response of theirs
//! - `agent_list`: asks again while a partition is handed over
//! - `runs`: finds the node that has a run
//! - `deployments`: waits until this node can reach the entities of a deployed agent
//! - `trace_list`: searches traces whose parts are on several nodes
//! - `other_streams`: keeps the streams of the other nodes open
//! - `batches`: actions on the dead letters of one node after the other
//! - `wire`, `body`: what travels on the stream of a forwarded request

mod agent_list;
mod batches;
mod body;
mod deployments;
mod everywhere;
mod forwarding;
mod leaders;
mod locations;
mod merge;
mod other_streams;
mod peers;
mod routes;
mod runs;
mod serve;
mod streams;
mod trace_list;
mod trace_parts;
mod wire;

pub(super) use forwarding::{CONSOLE, Forwarding, PARTITION, Resend, pass};
pub(super) use leaders::at_leader;
pub(super) use merge::agent_key;
pub(super) use peers::AnsweredElsewhere;
pub(super) use runs::searched_partitions;
pub(super) use serve::{ApiService, ForwardedBy};
pub(crate) use wire::VerifiedKey;
#[cfg(any(test, fuzzing))]
pub(super) use wire::is_call;
