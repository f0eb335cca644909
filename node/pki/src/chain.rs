//! A verified chain, kept so that it can be checked again without signatures.
//!
//! It contains only the certificates on the path from the leaf to the root. Other certificates that the peer
//! sent are dropped, so that they cannot support the chain later.

use std::time::SystemTime;

use crate::issuer::IssuerId;
use crate::revocation::Serial;
use crate::spiffe::SpiffeId;

/// One certificate of the chain, as a revocation list names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChainLink {
    pub(crate) serial: Serial,
    pub(crate) issuer: IssuerId,
}

/// A chain that [`verify_chain`](crate::verify_chain) accepted.
///
/// A connection keeps it, and is closed when [`Revocations::check_chain`](crate::Revocations::check_chain)
/// rejects it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedChain {
    id: SpiffeId,
    root: IssuerId,
    links: Vec<ChainLink>,
    not_after: SystemTime,
}

impl VerifiedChain {
    /// `links` from the root down to the leaf.
    pub(crate) fn new(
        id: SpiffeId,
        root: IssuerId,
        links: Vec<ChainLink>,
        not_after: SystemTime,
    ) -> Self {
        Self {
            id,
            root,
            links,
            not_after,
        }
    }

    /// The identity in the leaf.
    #[must_use]
    pub fn id(&self) -> &SpiffeId {
        &self.id
    }

    /// The same, when nothing else of the chain is needed.
    #[must_use]
    pub fn into_id(self) -> SpiffeId {
        self.id
    }

    /// The root under which the chain is valid.
    #[must_use]
    pub fn root(&self) -> IssuerId {
        self.root
    }

    /// The last second in which every certificate of the chain is valid, its root included.
    #[must_use]
    pub fn not_after(&self) -> SystemTime {
        self.not_after
    }

    /// The serial number of the leaf.
    #[must_use]
    pub fn serial(&self) -> Option<&Serial> {
        self.links.last().map(|link| &link.serial)
    }

    /// From the root down to the leaf; the root itself is not among them.
    pub(crate) fn links(&self) -> &[ChainLink] {
        &self.links
    }
}
