//! The access policy: operators, API keys, tenants, policies, revocations and the emergency stop.
//!
//! - `document`: all of it as one document (pure)
//! - `first_operator`: the operator that a node creates at its first start
//! - `issuer`: this node's key for capability tokens
//! - `jwks`: fetches the key set of the configured issuer of JSON Web Tokens
//! - `jwt`: authenticates operators by JSON Web Tokens of that issuer
//! - `local_freeze`: the freeze of this node only, by the user that runs it
//! - `service`: changes the document on the node that may: checked, durable, in force there, then published to the
//!   cluster; other nodes follow
//! - `api_keys`: authenticates API keys
//! - `lockout`: which operators new policies would lock out
//! - `manifests`: whether a deployment is what its deployer signed
//! - `merge`: merges two versions of the document after a restore from a backup (pure)
//! - `password`: passwords with one-time codes, and their lockout (pure)
//! - `service_tokens`: credentials that are valid for 15 minutes
//!
//! There is one writer: the node with the ca role, or a node without a cluster. The document travels inside the cluster
//! state that the CA signs, so any member can forward it and none can change it.

pub mod api_keys;
pub mod document;
mod first_operator;
pub mod issuer;
pub mod jwks;
pub mod jwt;
pub mod local_freeze;
pub mod lockout;
pub mod manifests;
pub mod merge;
pub mod password;
pub mod service;
pub mod service_tokens;

pub use first_operator::first_operator;
