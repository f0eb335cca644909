//! The revocation lists of a verifier: one for each authority, replaced only by a newer one.
//!
//! INVARIANT: for one issuer the number of the stored list never decreases. An older list would make a
//! revoked certificate valid again until that list expires.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::SystemTime;

use super::{RevocationList, RevocationReason, Serial};
use crate::CertificateDer;
use crate::chain::{ChainLink, VerifiedChain};
use crate::issuer::IssuerId;
use crate::summary::parse_certificate;
use crate::verify::VerifyChainError;

/// Authorities that one verifier listens to: a few generations of roots and intermediates. Each
/// list costs half a megabyte at most.
const LISTS_MAX: usize = 16;

/// Why a list was rejected. The set is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceListError {
    /// The list is older than the stored one: it is late, or someone tries to undo a revocation.
    #[error("revocation list {offered} is older than the present list {held}")]
    Rollback {
        /// The number of the present list.
        held: u64,
        /// The number of the list offered.
        offered: u64,
    },
    /// The list has the number of the present one, but another content. Its issuer is at fault.
    #[error("two different revocation lists of one authority have the number {number}")]
    Conflict {
        /// Their number.
        number: u64,
    },
    /// The limit of authorities is reached.
    #[error("limit of {LISTS_MAX} revocation lists reached")]
    TooMany,
}

/// The revocation status of one certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationStatus {
    /// A valid list does not contain the certificate.
    Good,
    /// The certificate is revoked. An expired list is enough for this: revocations are never undone.
    Revoked {
        /// Why.
        reason: RevocationReason,
        /// The time of the revocation.
        at: SystemTime,
    },
    /// The issuer's list is missing.
    Unknown,
    /// The issuer's list is not valid now: it has expired, or our clock is behind its issue time.
    Stale {
        /// The last second in which the list counted.
        next_update: SystemTime,
    },
}

/// The newest known list of each authority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revocations {
    lists: BTreeMap<IssuerId, RevocationList>,
    /// Earlier lists that are valid while the newest of their issuer is not: its clock was wrong when it signed.
    fallbacks: BTreeMap<IssuerId, RevocationList>,
}

impl Revocations {
    /// An empty set: every lookup gives [`RevocationStatus::Unknown`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Stores a list when it is newer than the present one of its issuer, and returns whether it did. The
    /// same list again is not an error.
    ///
    /// # Errors
    /// When the list is older, contradicts the present one, or there are too many issuers.
    pub fn replace(&mut self, list: RevocationList) -> Result<bool, ReplaceListError> {
        let full = self.lists.len() >= LISTS_MAX;
        match self.lists.entry(list.issuer()) {
            Entry::Vacant(_) if full => Err(ReplaceListError::TooMany),
            Entry::Vacant(place) => {
                place.insert(list);
                Ok(true)
            }
            Entry::Occupied(held) if *held.get() == list => Ok(false),
            Entry::Occupied(mut held) => {
                let (held_number, offered) = (held.get().number(), list.number());
                if offered == held_number {
                    return Err(ReplaceListError::Conflict { number: offered });
                }
                if offered < held_number {
                    return Err(ReplaceListError::Rollback {
                        held: held_number,
                        offered,
                    });
                }
                held.insert(list);
                Ok(true)
            }
        }
    }

    /// Keeps only the lists of these issuers: the others are retired.
    pub fn retain(&mut self, keep: impl Fn(IssuerId) -> bool) {
        self.lists.retain(|issuer, _| keep(*issuer));
        self.fallbacks.retain(|issuer, _| keep(*issuer));
    }

    /// Keeps lists of `earlier` that are valid at `now` beside newer ones that are not. An authority whose
    /// clock was wrong for a moment must not end trust that is valid. What either list names is
    /// revoked.
    pub fn keep_valid(&mut self, earlier: &Self, now: SystemTime) {
        for (issuer, newest) in &self.lists {
            let is_useful =
                |list: &&RevocationList| list.is_valid_at(now) && list.number() < newest.number();
            let held = [earlier.lists.get(issuer), earlier.fallbacks.get(issuer)];
            let valid = held.into_iter().flatten().find(is_useful);
            if let Some(valid) = valid.filter(|_| !newest.is_valid_at(now)) {
                self.fallbacks.insert(*issuer, valid.clone());
            }
        }
    }

    /// The lists that [`Self::keep_valid`] kept.
    pub fn fallbacks(&self) -> impl ExactSizeIterator<Item = &RevocationList> {
        self.fallbacks.values()
    }

    /// When the first authority runs out of valid lists, unless a newer one arrives.
    #[must_use]
    pub fn valid_until(&self) -> Option<SystemTime> {
        let ends = self.lists.iter().map(|(issuer, list)| {
            let fallback = self.fallbacks.get(issuer).map(RevocationList::next_update);
            fallback.max(Some(list.next_update()))
        });
        ends.min().flatten()
    }

    /// The present list of an authority.
    #[must_use]
    pub fn list(&self, issuer: IssuerId) -> Option<&RevocationList> {
        self.lists.get(&issuer)
    }

    /// All lists, in the order of their issuers.
    pub fn lists(&self) -> impl ExactSizeIterator<Item = &RevocationList> {
        self.lists.values()
    }

    /// The status of a certificate that `issuer` issued. No signature is checked. Certificates that cannot be
    /// read, or were issued by another authority, are unknown.
    #[must_use]
    pub fn status(
        &self,
        certificate: &CertificateDer<'_>,
        issuer: &CertificateDer<'_>,
        now: SystemTime,
    ) -> RevocationStatus {
        let (Ok(certificate), Ok(issuer)) =
            (parse_certificate(certificate), parse_certificate(issuer))
        else {
            return RevocationStatus::Unknown;
        };
        match Serial::of_parsed(&certificate) {
            Some(serial) if certificate.issuer().as_raw() == issuer.subject().as_raw() => {
                self.look_up(&serial, IssuerId::of_parsed(&issuer), now)
            }
            _ => RevocationStatus::Unknown,
        }
    }

    /// Whether a chain that was verified earlier is still valid: nothing in it has expired or was revoked
    /// since. Costs a lookup for each certificate and no signature check, so that every open connection can
    /// be checked whenever a list changes.
    ///
    /// A connection that resumes an older session has no verified chain: its certificates go through
    /// [`verify_chain`](crate::verify_chain) again.
    ///
    /// # Errors
    /// [`VerifyChainError::Expired`], [`VerifyChainError::Revoked`], [`VerifyChainError::RevocationUnknown`]
    /// or [`VerifyChainError::RevocationStale`].
    pub fn check_chain(
        &self,
        chain: &VerifiedChain,
        now: SystemTime,
    ) -> Result<(), VerifyChainError> {
        if now > chain.not_after() {
            return Err(VerifyChainError::Expired {
                not_after: chain.not_after(),
            });
        }
        self.check_links(chain.links(), now)
    }

    /// From the root down, so that a revoked authority is reported as such, and not its own list, which it
    /// can no longer renew.
    pub(crate) fn check_links(
        &self,
        links: &[ChainLink],
        now: SystemTime,
    ) -> Result<(), VerifyChainError> {
        links
            .iter()
            .try_for_each(|link| match self.look_up(&link.serial, link.issuer, now) {
                RevocationStatus::Good => Ok(()),
                RevocationStatus::Revoked { reason, at } => {
                    Err(VerifyChainError::Revoked { reason, at })
                }
                RevocationStatus::Unknown => Err(VerifyChainError::RevocationUnknown),
                RevocationStatus::Stale { next_update } => {
                    Err(VerifyChainError::RevocationStale { next_update })
                }
            })
    }

    /// Whether any list has this serial number. Those of the cluster's authorities are random, so none is used twice.
    #[must_use]
    pub fn contains(&self, serial: &Serial) -> bool {
        (self.lists.values().chain(self.fallbacks.values()))
            .any(|list| list.entry(serial).is_some())
    }

    fn look_up(&self, serial: &Serial, issuer: IssuerId, now: SystemTime) -> RevocationStatus {
        let Some(list) = self.lists.get(&issuer) else {
            return RevocationStatus::Unknown;
        };
        let fallback = self.fallbacks.get(&issuer);
        let all = || std::iter::once(list).chain(fallback);
        if let Some((reason, at)) = all().find_map(|list| list.entry(serial)) {
            return RevocationStatus::Revoked { reason, at };
        }
        if all().any(|list| list.is_valid_at(now)) {
            RevocationStatus::Good
        } else {
            RevocationStatus::Stale {
                next_update: list.next_update(),
            }
        }
    }
}
