//! Why a peer was refused.

use std::{net::SocketAddr, sync::Arc};

use caxton_pki::{Role, VerifyChainError};

use crate::{
    PeerName,
    version::{RELEASE, release},
};

/// Why a peer was refused. The peer is at fault, or an attacker on the network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Its certificate is not trusted.
    #[error("certificate: {0}")]
    Certificate(#[from] VerifyChainError),
    /// It presented no certificate.
    #[error("no certificate was presented")]
    NoCertificate,
    /// It did not prove possession of its certificate's key.
    #[error("possession of the certificate's key was not proven")]
    NotItsKey,
    /// Its certificate is an agent's or an operator's.
    #[error("the certificate has the role `{role}`, not `node`")]
    NotANode {
        /// The role that was found.
        role: Role,
    },
    /// The node that answered is a member, but not the expected one.
    #[error("expected `{expected}`, but `{found}` answered")]
    AnotherPeer {
        /// The expected member.
        expected: PeerName,
        /// The member that answered.
        found: PeerName,
    },
    /// The root's hash is not the one in the join token.
    #[error("its root certificate is not the one in the join token")]
    OtherCluster,
    /// It is of a cluster with the same root but another id.
    #[error("the nodes belong to different clusters")]
    WrongCluster,
    /// It has another cluster version.
    #[error("{} does not work in one cluster with {RELEASE}: stop all nodes, then start them with the same release", release(*version))]
    Version {
        /// Its version.
        version: u16,
    },
    /// Its first frame is not one.
    #[error("malformed greeting")]
    Greeting,
    /// It did not greet in time.
    #[error("no greeting in time")]
    Silent,
    /// Another running process has the same identity.
    #[error("cloned identity: `{name}` is already connected from {address}")]
    Cloned {
        /// The identity.
        name: PeerName,
        /// The address of the other process.
        address: SocketAddr,
    },
    /// The identity was seen with a later start.
    #[error("stale identity: `{name}` was seen with generation {seen}, but now has {found}")]
    Stale {
        /// The identity.
        name: PeerName,
        /// The latest generation seen.
        seen: u64,
        /// Its own generation.
        found: u64,
    },
    /// This process dialled itself, by another of its addresses.
    #[error("the address is this node's own")]
    Ourselves,
    /// It claims the address of another member.
    #[error("the advertised address {address} belongs to `{holder}`")]
    AddressTaken {
        /// The advertised address.
        address: SocketAddr,
        /// The member with that address.
        holder: PeerName,
    },
    /// It was removed from the cluster.
    #[error("`{0}` was removed from the cluster")]
    Removed(PeerName),
    /// Both nodes connected at once; the other connection is used. Not an error.
    #[error("both nodes connected at once; the other connection is used")]
    Duplicate,
    /// The limit of members is reached.
    #[error("the cluster has reached its limit of members")]
    Full,
}

impl Refusal {
    /// The code in the close of the connection (docs/internals/formats/wire.md, section 7).
    #[must_use]
    pub fn code(&self) -> u32 {
        match self {
            Self::Certificate(_) | Self::NotItsKey | Self::NotANode { .. } | Self::OtherCluster => {
                0x10
            }
            Self::NoCertificate => 0x11,
            Self::AnotherPeer { .. } => 0x12,
            Self::WrongCluster => 0x13,
            Self::Version { .. } => 0x14,
            Self::Greeting => 0x15,
            Self::Silent => 0x16,
            Self::Cloned { .. } | Self::Ourselves => 0x17,
            Self::Stale { .. } => 0x18,
            Self::AddressTaken { .. } => 0x19,
            Self::Removed(_) => 0x1a,
            Self::Duplicate => 0x1b,
            Self::Full => 0x1c,
        }
    }
}

/// Longest text of a refusal that is accepted from a peer for the log.
pub(crate) const TEXT_CHARS_MAX: usize = 256;

/// A peer's own text, made fit for a log: bounded, without control characters.
pub(crate) fn shown(text: &str) -> Arc<str> {
    let fit: String = text
        .chars()
        .take(TEXT_CHARS_MAX)
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect();
    fit.into()
}
