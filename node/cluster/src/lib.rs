//! The node as a member of a cluster.
//!
//! - `founding`: creates a cluster and its first member
//! - `identity`: this node's certificates, replaced while it runs
//! - `directory`: which node runs an agent, and the keys with which nodes issue tokens
//! - `lanes`: messages between the gateways of two nodes
//! - `checks`: health checks for readiness, `caxton doctor`, log and metrics
//! - `files`: the membership on disk; `damage`: verifies it offline
//! - `roster`: the CA's record of members and join tokens (pure)
//! - `state`: the cluster state that the CA signs (pure)
//! - `authority`: opens the certificate authority on the node that leads
//! - `ca`: admits members, renews their certificates and rotates the authority
//! - `import`: the first rows of the replicated state, from the data folder
//! - `own_lists`: replaces revocation lists that are not valid when the node starts; `own_certificates`: the same for its
//!   certificates
//! - `join_service`: serves nodes that want to join
//! - `join`: joins a cluster at the first start; `provided_certificate`: a certificate that an operator issued by hand
//! - `cosign`: members cosign each other's audit logs
//! - `member_service`: serves the calls of other members; `handler_slot`: those for parts that this crate does not know
//! - `signers`: the members that can act as the certificate authority
//! - `state_sync`: this node's copy of the cluster state
//! - `contact`: the last contact to another member; `expiry`: what expires and then stops the node (pure)
//! - `state_transfer`: sends and fetches cluster states
//! - `clock_difference`: how far the clock of a member is ahead; `clock_watch`: compares the clocks
//! - `addresses`: the addresses of other members; `socket`: this node's own
//! - `drain`: the drain mode; `readiness`: the health checks that fail on a member
//! - `upgrade`: the first start of this version on a data folder
//! - `start`: opens the mesh; `leave`: leaves the cluster for good
//! - `context`: the services that background tasks use
//! - `maintenance`: the background tasks of a member; `renew`: renews the node's certificates; `api_addresses`: keeps
//!   the API's address in them; `reconnect`: searches for members from an isolated node
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

pub(crate) mod addresses;
pub mod api_addresses;
pub mod authority;
pub mod ca;
pub mod checks;
pub mod clock_difference;
pub mod clock_watch;
pub mod contact;
pub mod context;
pub mod cosign;
pub mod damage;
pub mod directory;
pub mod drain;
pub mod expiry;
pub mod files;
pub mod founding;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod handler_slot;
pub mod identity;
pub mod import;
pub mod join;
pub mod join_service;
pub mod lanes;
mod leave;
pub mod maintenance;
pub mod member_service;
mod own_certificates;
mod own_lists;
pub mod provided_certificate;
pub mod readiness;
mod reconnect;
mod renew;
pub mod roster;
pub mod signers;
pub mod socket;
pub mod start;
pub mod state;
pub mod state_sync;
mod state_transfer;
#[cfg(test)]
pub(crate) mod testing;
pub mod upgrade;
