//! The REST API as data: its operations, types and error codes. No I/O, so that a client depends on no part of a node.
#![forbid(unsafe_code)]

pub mod codes;
#[cfg(test)]
mod openapi;
pub mod operations;
pub mod paths;
pub mod queries;
#[cfg(test)]
mod reference;
pub mod resources;
pub mod types;
pub mod waits;
pub mod whole;

/// Path of the local socket within the data folder: the node's user and root can use a part of the API there without a
/// credential.
pub const LOCAL_SOCKET: &str = "local/api.sock";

/// The media type of an error (RFC 9457, section 3).
pub const PROBLEM_JSON: &str = "application/problem+json";
