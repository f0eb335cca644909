//! The revocation lists of all authorities of a cluster: renewing them, and adding entries.
//!
//! The number of a new list is higher than the last and at least the seconds since 1970. So an authority that
//! lost its newest lists, or was restored from an old copy, still signs lists that members accept.

use super::{
    CertificateAuthority, ClusterAuthority, ClusterError, Duration, IssuerId, ListTerms,
    RevocationReason, Revocations, Serial, Signer, SystemTime,
};
use crate::revocation::{Revocation, RevocationList};
use crate::validity::unix_seconds;

impl<S: Signer, W: Signer> ClusterAuthority<S, W> {
    /// A new list of each authority whose key is here.
    ///
    /// # Errors
    /// When a list cannot be signed. Nothing was replaced then.
    pub fn renew_lists(&mut self, now: SystemTime) -> Result<(), ClusterError> {
        let mut renewed = Vec::new();
        for root in &self.roots {
            renewed.push(root_list(root, &self.revocations, &self.terms, &[], now)?);
        }
        for generation in self.generations() {
            let authority = &generation.authority;
            renewed.push(issuing_list(
                authority,
                &self.revocations,
                &self.terms,
                None,
                now,
            )?);
        }
        for root in &self.web_roots {
            renewed.push(issuing_list(
                root,
                &self.revocations,
                &self.terms,
                None,
                now,
            )?);
        }
        self.hold(renewed);
        Ok(())
    }

    /// When the first of the lists that can be renewed here has reached half of its lifetime, which leaves as
    /// much time to distribute new ones. `None` while a list is missing: it is due now.
    #[must_use]
    pub fn lists_due(&self) -> Option<SystemTime> {
        let halves = self
            .own_lists()
            .map(|list| list.map(RevocationList::half_time));
        halves.min().flatten()
    }

    /// Whether lists are to be renewed now: one is missing, half through its time, or not valid yet,
    /// because the clock was ahead when it was signed.
    #[must_use]
    pub fn are_lists_due(&self, now: SystemTime) -> bool {
        let begins_later = |list: &RevocationList| now < list.this_update();
        let is_early = self.own_lists().flatten().any(begins_later);
        is_early || self.lists_due().is_none_or(|due| now >= due)
    }

    /// From the next list on, lists of authorities that sign leaves are valid for so long.
    pub fn set_list_lifetime(&mut self, lifetime: Duration) {
        self.terms.issuing = lifetime;
    }

    /// The lists that can be renewed here; `None` for one that is missing.
    pub(super) fn own_lists(&self) -> impl Iterator<Item = Option<&RevocationList>> {
        let roots = self.roots.iter().map(CertificateAuthority::issuer_id);
        let issuing = self.generations().map(|g| g.authority.issuer_id());
        let web = self.web_roots.iter().map(CertificateAuthority::issuer_id);
        let issuers = roots.chain(issuing).chain(web);
        issuers.map(|issuer| self.revocations.list(issuer))
    }

    /// Revokes a leaf on a new list of its issuer. False when it was revoked already; then the first reason
    /// and time remain.
    ///
    /// # Errors
    /// [`ClusterError::NotOurs`] when no authority whose key is here is that issuer, or when the list cannot
    /// be signed.
    pub fn revoke(
        &mut self,
        issuer: IssuerId,
        serial: &Serial,
        reason: RevocationReason,
        now: SystemTime,
    ) -> Result<bool, ClusterError> {
        let held = self.revocations.list(issuer);
        if held.is_some_and(|list| list.entry(serial).is_some()) {
            return Ok(false);
        }
        let entry = Revocation {
            serial: serial.clone(),
            reason,
            at: now,
        };
        let (held, terms) = (&self.revocations, &self.terms);
        let issuing = self
            .generations()
            .find(|g| g.authority.issuer_id() == issuer);
        let web = self
            .web_roots
            .iter()
            .find(|root| root.issuer_id() == issuer);
        let list = match (issuing, web) {
            (Some(found), _) => issuing_list(&found.authority, held, terms, Some(entry), now)?,
            (None, Some(root)) => issuing_list(root, held, terms, Some(entry), now)?,
            (None, None) => return Err(ClusterError::NotOurs),
        };
        self.hold(vec![list]);
        Ok(true)
    }

    /// Stores lists that were made from the present ones, so that none of them can be older.
    pub(super) fn hold(&mut self, lists: Vec<RevocationList>) {
        for list in lists {
            self.revocations
                .replace(list)
                .expect("a list made from the one held is newer, and authorities are few");
        }
    }
}

/// Whether the leaf of this entry may not have expired yet.
pub(super) fn is_kept(entry: &Revocation, terms: &ListTerms, now: SystemTime) -> bool {
    now.duration_since(entry.at).unwrap_or(Duration::ZERO) <= terms.remember
}

/// The next list of an authority that signs leaves, without the entries of expired ones.
pub(super) fn issuing_list<T: Signer>(
    authority: &CertificateAuthority<T>,
    held: &Revocations,
    terms: &ListTerms,
    more: Option<Revocation>,
    now: SystemTime,
) -> Result<RevocationList, ClusterError> {
    let list = held.list(authority.issuer_id());
    let entries = list.into_iter().flat_map(RevocationList::revocations);
    let entries: Vec<Revocation> = entries
        .filter(|entry| is_kept(entry, terms, now))
        .chain(more)
        .collect();
    sign(authority, list, &entries, terms.issuing, now)
}

/// The next list of a root. Its entries are never dropped: authorities live long, and few are revoked.
pub(super) fn root_list<T: Signer>(
    authority: &CertificateAuthority<T>,
    held: &Revocations,
    terms: &ListTerms,
    more: &[Revocation],
    now: SystemTime,
) -> Result<RevocationList, ClusterError> {
    let list = held.list(authority.issuer_id());
    let mut entries: Vec<Revocation> = list
        .into_iter()
        .flat_map(RevocationList::revocations)
        .collect();
    for revocation in more {
        if !entries
            .iter()
            .any(|entry| entry.serial == revocation.serial)
        {
            entries.push(revocation.clone());
        }
    }
    sign(authority, list, &entries, terms.root, now)
}

pub(super) fn sign<T: Signer>(
    authority: &CertificateAuthority<T>,
    last: Option<&RevocationList>,
    entries: &[Revocation],
    lifetime: Duration,
    now: SystemTime,
) -> Result<RevocationList, ClusterError> {
    let seconds = unix_seconds(now)
        .map_err(|clock| ClusterError::Issue(crate::IssueError::Validity(clock)))?;
    let next = last.map_or(0, |list| list.number().saturating_add(1));
    authority
        .revocation_list(next.max(seconds), entries, lifetime, now)
        .map_err(ClusterError::Issue)
}
