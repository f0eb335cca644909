//! Connections between nodes: QUIC, the identity of the peer, and its streams.
//!
//! - `hybrid`, `tls`: the TLS profile and the certificates that it accepts
//! - `settings`: the settings of QUIC, with reasons
//! - `congestion`: closing a connection whose window is full
//! - `frame`, `io`: the bytes (docs/internals/formats/wire.md)
//! - `table`, `crossing`: one connection for each peer, clones and simultaneous dials (pure)
//! - `peer`, `bucket`: one connection and its requests
//! - `endpoint`, `dial`, `greeting`: the socket: accepts, dials, exchanges greetings
//! - `dials`: one dial to a peer at a time, and few in all
//! - `renewal`: new connections after this node has renewed its certificate
//! - `serve`: incoming streams of a connection
//! - `refusal`: why a peer was refused

pub(crate) mod bucket;
pub mod congestion;
mod crossing;
pub(crate) mod dial;
mod dials;
pub(crate) mod endpoint;
pub(crate) mod frame;
mod greeting;
pub(crate) mod hybrid;
pub(crate) mod io;
pub(crate) mod peer;
pub(crate) mod refusal;
mod renewal;
pub(crate) mod serve;
pub(crate) mod settings;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tls;
