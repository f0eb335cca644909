//! An authority that was restored from a backup learns from members what it signed since then.

use super::listing::{is_kept, sign};
use super::{
    CertificateAuthority, CertificateDer, ClusterAuthority, ClusterError, IssuerId, Signer,
    SystemTime, TrustBundle, issued_by,
};
use crate::revocation::{Revocation, RevocationList, Revocations};
use crate::summary::CertificateSummary;

impl<S: Signer, W: Signer> ClusterAuthority<S, W> {
    /// Whether a bundle that this authority signed has a revocation list, a revocation or an intermediate that is unknown here.
    ///
    /// SECURITY: the numbers of the lists do not suffice. A restored authority that has renewed its lists has the higher ones.
    #[must_use]
    pub fn is_behind(&self, later: &TrustBundle, now: SystemTime) -> bool {
        let lacks_entry = |own: &RevocationList| {
            let theirs = later.revocations().list(own.issuer());
            theirs.is_some_and(|theirs| own.lacks(theirs, |entry| is_kept(entry, &self.terms, now)))
        };
        let is_newer = |list: &RevocationList| {
            let held = self.revocations.list(list.issuer());
            self.is_known(list.issuer()) && held.is_none_or(|held| held.number() < list.number())
        };
        let mut lists = later.revocations().lists();
        lists.any(is_newer)
            || self.own_lists().flatten().any(lacks_entry)
            || self.unknown(later).next().is_some()
    }

    /// Merges the revocations of such a bundle: every certificate that it revokes stays revoked. Intermediates whose keys
    /// were lost stay trusted beside the present one until the next [`retire`](Self::retire).
    ///
    /// # Errors
    /// When a list cannot be signed. Nothing was replaced then.
    pub fn adopt(&mut self, later: &TrustBundle, now: SystemTime) -> Result<(), ClusterError> {
        let (held, theirs, terms) = (&self.revocations, later.revocations(), &self.terms);
        let mut lists = Vec::new();
        for root in &self.roots {
            lists.extend(union(root, held, theirs, terms.root, now)?);
        }
        for generation in self.generations() {
            let authority = &generation.authority;
            lists.extend(union(authority, held, theirs, terms.issuing, now)?);
        }
        for root in &self.web_roots {
            lists.extend(union(root, held, theirs, terms.issuing, now)?);
        }
        let unknown: Vec<_> = self.unknown(later).cloned().collect();
        self.keyless.extend(unknown);
        self.hold(lists);
        let known = theirs.lists().filter(|list| self.is_known(list.issuer()));
        for list in known.cloned().collect::<Vec<_>>() {
            // An older list than the present one changes nothing.
            let _older = self.revocations.replace(list);
        }
        Ok(())
    }

    /// Whether the newest intermediate of a bundle is later than the one that signs here.
    #[must_use]
    pub fn is_superseded(&self, later: &TrustBundle) -> bool {
        let since = |der: &CertificateDer<'_>| {
            let summary = CertificateSummary::parse(der).ok()?;
            Some(summary.not_before)
        };
        let own = since(self.current.authority.certificate());
        later.intermediates().iter().any(|der| since(der) > own)
    }

    fn is_known(&self, issuer: IssuerId) -> bool {
        self.certificates()
            .any(|own| IssuerId::of(own) == Ok(issuer))
    }

    /// Intermediates of the bundle that were issued under one of these roots and are unknown here.
    fn unknown<'a>(
        &'a self,
        later: &'a TrustBundle,
    ) -> impl Iterator<Item = &'a CertificateDer<'static>> {
        let is_ours = |der: &&CertificateDer<'static>| {
            let mut roots = self.roots.iter();
            roots.any(|root| issued_by(der, root.certificate()))
        };
        let is_new = |der: &&CertificateDer<'static>| !self.certificates().any(|own| own == *der);
        later.intermediates().iter().filter(is_ours).filter(is_new)
    }
}

/// The next list of an authority, with the entries of both sides; `None` when there is nothing new.
fn union<T: Signer>(
    authority: &CertificateAuthority<T>,
    held: &Revocations,
    theirs: &Revocations,
    lifetime: std::time::Duration,
    now: SystemTime,
) -> Result<Option<RevocationList>, ClusterError> {
    let issuer = authority.issuer_id();
    let (held, theirs) = (held.list(issuer), theirs.list(issuer));
    let Some(theirs) = theirs else {
        return Ok(None);
    };
    let own = held.into_iter().flat_map(RevocationList::revocations);
    let mut entries: Vec<Revocation> = own.collect();
    let before = entries.len();
    let is_missing =
        |entry: &Revocation| held.is_none_or(|list| list.entry(&entry.serial).is_none());
    entries.extend(theirs.revocations().filter(is_missing));
    let is_later = held.is_none_or(|held| held.number() < theirs.number());
    if entries.len() == before && !is_later {
        return Ok(None);
    }
    let last = if is_later { Some(theirs) } else { held };
    sign(authority, last, &entries, lifetime, now).map(Some)
}
