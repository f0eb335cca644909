//! Merges later changes into an authority whose folder was restored from a backup.

use std::{collections::BTreeSet, time::SystemTime};

use caxton_pki::{CertificateDer, CertificateSummary, RevocationList, TrustBundle, issued_by};

use super::{
    error::CaError,
    folder::CaFolder,
    state::{Noted, seconds},
};

impl CaFolder {
    /// Merges the revocations in a bundle that this authority signed after the backup. Returns the members whose
    /// certificates are revoked by it.
    ///
    /// If the backup is older than the current intermediate, whose key is lost, a new one is created.
    ///
    /// # Errors
    /// A list or certificate cannot be signed or written, or the root key is offline.
    pub fn adopt(
        &mut self,
        later: &TrustBundle,
        now: SystemTime,
    ) -> Result<BTreeSet<String>, CaError> {
        // Members refuse every state that contains a root they no longer trust.
        if self.is_retired_in(later)? {
            let what = "older authorities retired: restored from a backup".to_owned();
            self.change(Some((what, "")), now, |authority, state| {
                authority.retire();
                state.emergency = false;
                Ok(())
            })?;
        }
        if !self.authority.is_behind(later) {
            return Ok(BTreeSet::new());
        }
        // Before the merge, so that a retry after an error still detects that this folder is behind.
        if self.authority.is_superseded(later) {
            self.rotate_intermediate(now)?;
        }
        let before = self.revoked();
        let what = "merged revocations known to members: restored from a backup".to_owned();
        self.change(Some((what, "")), now, |authority, _| {
            Ok(authority.adopt(later, now)?)
        })?;
        let found = self.revoked();
        let found = found.difference(&before);
        Ok(found.filter_map(|serial| self.owner_of(serial)).collect())
    }

    /// Whether older authorities were retired after the backup: the bundle lacks a root that is trusted here, and has
    /// the root above the current intermediate. A bundle that is older than this folder lacks that root.
    fn is_retired_in(&self, later: &TrustBundle) -> Result<bool, CaError> {
        let own = self.bundle()?;
        let current = self.authority.mesh_intermediate().certificate();
        let mut roots = own.mesh_roots().iter();
        let mut kept = later.mesh_roots().iter();
        Ok(roots.any(|root| !later.mesh_roots().contains(root))
            && kept.any(|root| issued_by(current, root)))
    }

    fn revoked(&self) -> BTreeSet<String> {
        let lists = self.authority.revocations().lists();
        let entries = lists.flat_map(RevocationList::revocations);
        entries.map(|entry| entry.serial.to_string()).collect()
    }

    /// Records a certificate that a member presents and a restored folder does not know, so that it can be revoked.
    ///
    /// # Errors
    /// The record cannot be written.
    pub fn note(&mut self, leaf: &CertificateDer<'_>, now: SystemTime) -> Result<(), CaError> {
        let Some(issuer) = self.bundle()?.issuer_of(leaf) else {
            return Ok(());
        };
        let Ok(summary) = CertificateSummary::parse(leaf) else {
            return Ok(());
        };
        let mut noted = self.state.issued.iter();
        let is_known = noted.any(|noted| noted.serial == summary.serial);
        let Some(id) = summary.spiffe.filter(|_| !is_known) else {
            return Ok(());
        };
        self.change(None, now, |_, state| {
            state.issued.push(Noted {
                serial: summary.serial,
                issuer: issuer.to_string(),
                id: id.to_string(),
                not_after_s: seconds(summary.not_after),
            });
            Ok(())
        })
    }
}
