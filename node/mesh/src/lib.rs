//! The mesh: how nodes find, authenticate and monitor each other.
//!
//! One UDP port carries everything between two nodes: QUIC under mutual TLS 1.3, with post-quantum key
//! exchange and post-quantum certificates on both sides. This crate opens sockets and keeps connections; it
//! opens no file and decides nothing about agents. It uses tokio's clock, and the caller provides wall time.
//!
//! - `mesh`: the handle of a node: start, observe, leave, stop
//! - `transport`: connections: the TLS profile, frames, which peers are accepted
//! - `call`: typed requests to a member, which can stream
//! - `lane`: ordered streams of messages to a member
//! - `handoff`: keeps the tasks that a message passes on one thread
//! - `join`: becoming a member with a token
//! - `membership`: who is a member and alive: gossip raises suspicion, SWIM decides
//! - `version`: which releases work in one cluster
//! - `trust`: roots and revocations, replaced at run time
//! - `address`: forms of an address, and the order in which several are tried
//! - `vitals`, `watch`: this process as others see it; counters and logs
//!
//! The bytes are specified in docs/internals/formats/wire.md.

#![forbid(unsafe_code)]

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::SystemTime,
};

use call::{CallKind, CallStream};
use futures_util::future::BoxFuture;

pub mod address;
pub mod call;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod handoff;
pub mod join;
pub mod lane;
pub mod membership;
mod mesh;
#[cfg(test)]
mod sim;
#[cfg(any(test, fuzzing))]
#[path = "../../pki/testing/authority.rs"]
mod test_authority;
#[cfg(test)]
mod testing;
mod transport;
mod trust;
mod version;
mod vitals;
mod watch;

pub use handoff::runtime;
pub use mesh::{FactError, Mesh, MeshConfig, root_hash};
pub use transport::{
    congestion,
    dial::DialError,
    endpoint::{OpenMeshError, Wire},
    frame::Life,
    peer::CallError,
    refusal::Refusal,
    tls::{CertificateFinding, Credentials, CredentialsError, provider, quic_client, quic_server},
};
pub use trust::Trust;
pub use version::RELEASE;
pub use watch::{Direction, Watch};

/// A node's name, as its certificate has it.
pub type PeerName = Arc<str>;

/// The caller: a member, by the name in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Its name.
    pub name: PeerName,
    /// Its remote address.
    pub address: SocketAddr,
}

/// Serves the calls of other members.
pub trait CallHandler: Send + Sync + 'static {
    /// Answers a call. The text of an `Err` is sent to the caller as it is, and MUST mean that nothing was done.
    fn call<'a>(
        &'a self,
        _from: &'a Caller,
        _kind: CallKind,
        _request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(std::future::ready(Err(NOT_SERVED.to_owned())))
    }

    /// Serves a streaming call, until it ends.
    fn stream<'a>(
        &'a self,
        _from: &'a Caller,
        _kind: CallKind,
        _request: Vec<u8>,
        stream: CallStream,
    ) -> BoxFuture<'a, ()> {
        Box::pin(stream.writer.refuse(NOT_SERVED.to_owned()))
    }
}

/// The refusal of a call that a handler does not serve.
pub const NOT_SERVED: &str = "this node does not serve the call";

/// What the mesh needs of its node.
pub trait Service: CallHandler {
    /// Wall time, for certificates.
    fn now(&self) -> SystemTime;

    /// Whether the first packet of a connection from this address is answered.
    fn admits(&self, _address: IpAddr) -> bool {
        true
    }

    /// Serves a lane that another member has opened, until it ends: when this returns, the lane is refused
    /// all that comes. At most [`lane::LANES_MAX`] of a member are served at a time.
    ///
    /// A node that does not implement this refuses every message on every lane.
    fn lane(&self, lane: lane::Inbound) -> BoxFuture<'_, ()> {
        drop(lane);
        Box::pin(std::future::ready(()))
    }
}
