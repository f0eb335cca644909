//! The access policy: operators, API keys, tenants, policies, revocations and the emergency stop.
//!
//! - `state`: all of it, as tables of rows (pure)
//! - `replica`: follows those rows in the replicated state, and commits edits
//! - `first_operator`: the operator that a node creates at its first start
//! - `issuer`: this node's key for capability tokens
//! - `jwks`: fetches the key set of the configured issuer of JSON Web Tokens
//! - `jwt`: authenticates operators by JSON Web Tokens of that issuer
//! - `local_freeze`: the freeze of this node only, by the user that runs it
//! - `service`: checks a change, and puts the rows in force on this node
//! - `api_keys`: authenticates API keys
//! - `lockout`: which operators new policies would lock out
//! - `manifests`: whether a deployment is what its deployer signed
//! - `password`: passwords with one-time codes, and their lockout (pure)
//! - `service_tokens`: credentials that are valid for 15 minutes
//!
//! There is one writer: the node that leads the control group.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

pub mod api_keys;
mod first_operator;
pub mod issuer;
pub mod jwks;
pub mod jwt;
pub mod local_freeze;
pub mod lockout;
pub mod manifests;
pub mod password;
pub mod replica;
pub mod service;
pub mod service_tokens;
pub mod state;

pub use first_operator::first_operator;
