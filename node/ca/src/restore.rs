//! An authority from a backup: continued in a new cluster, or merged with what its members know.

use std::{collections::BTreeSet, fs, path::Path, time::SystemTime};

use caxton_files::durable::at;
use caxton_pki::{
    CertificateDer, CertificateSummary, RevocationList, RevocationReason, TrustBundle, fingerprint,
    issued_by,
};

use super::{
    error::CaError,
    folder::{CaFolder, CaView, STATE, refuse_full},
    keys::KeyAccess,
    passphrase::Passphrase,
    replicated::{Files, write_original},
    state::{Noted, seconds},
};

impl CaFolder {
    /// Creates a folder with the authority in these files, for a new cluster.
    ///
    /// SECURITY: what was issued and revoked after the backup is unknown. So only the roots and their revocations stay: all
    /// intermediates are revoked, and all recorded certificates of the web root.
    ///
    /// If an interrupted command has created the folder from the same files, and no node has used it, it is opened unchanged.
    ///
    /// # Errors
    /// The folder has other contents, the authority has another trust domain, or its keys cannot be used.
    pub fn continue_from(
        folder: &Path,
        trust_domain: &str,
        files: &Files,
        access: &KeyAccess,
        now: SystemTime,
    ) -> Result<Self, CaError> {
        let saved = files.get(STATE).map(Vec::as_slice).unwrap_or_default();
        let reason = format!("continued from a backup: {}", fingerprint(saved));
        // Opening names what is missing.
        let providers = || KeyAccess {
            passphrase: access.passphrase.as_ref().map(Passphrase::share),
            providers: access.providers.clone(),
        };
        // The folder gets its name only when all revocations are in it.
        if let Ok(view) = CaView::read(folder)
            && !view.is_replicated()
            && view.state.trust_domain == trust_domain
            && view
                .state
                .steps
                .last()
                .is_some_and(|step| step.reason == reason)
        {
            return Self::open(folder, view.opened_by(access).unwrap_or_else(providers));
        }
        refuse_full(folder)?;
        let draft = folder.with_extension("restored");
        let continued = || {
            write_original(&draft, files)?;
            let view = CaView::read(&draft)?;
            if view.state.trust_domain != trust_domain {
                return Err(CaError::Input(format!(
                    "the backup has the certificate authority of `{}`",
                    view.state.trust_domain
                )));
            }
            let mut ca = Self::open(&draft, view.opened_by(access).unwrap_or_else(providers))?;
            ca.emergency(&reason, now)?;
            ca.change(None, now, |authority, state| {
                let roots: Vec<_> = authority
                    .web_roots()
                    .iter()
                    .map(|root| root.issuer_id())
                    .collect();
                for noted in std::mem::take(&mut state.issued) {
                    let issuer = roots.iter().find(|root| root.to_string() == noted.issuer);
                    if let Some((issuer, serial)) = issuer.zip(noted.serial.parse().ok()) {
                        authority.revoke(*issuer, &serial, RevocationReason::Superseded, now)?;
                    }
                }
                Ok(authority.renew_lists(now)?)
            })?;
            fs::rename(&draft, folder).map_err(at(folder))?;
            folder.clone_into(&mut ca.folder);
            Ok(ca)
        };
        continued().inspect_err(|_| drop(fs::remove_dir_all(&draft)))
    }

    /// The members with a certificate that is revoked here and not in `earlier`.
    #[must_use]
    pub fn members_revoked_since(&self, earlier: &TrustBundle) -> BTreeSet<String> {
        self.members_to_lock_out(&serials(earlier.revocations().lists()), &self.revoked())
    }

    /// The members with a certificate that [`Self::adopt`] would add to one of the present lists.
    #[must_use]
    pub fn members_revoked_by(&self, later: &TrustBundle, now: SystemTime) -> BTreeSet<String> {
        if !self.authority.is_behind(later, now) {
            return BTreeSet::new();
        }
        let own = self.authority.revocations();
        let lists = later.revocations().lists();
        let lists = lists.filter(|list| own.list(list.issuer()).is_some());
        self.members_to_lock_out(&self.revoked(), &serials(lists))
    }

    /// The owners of the recorded certificates whose serial numbers are in `after` and not in `before`. Only a new revocation
    /// locks a member out, because a node that has joined again still has revoked certificates under its name.
    ///
    /// SECURITY: newer certificates of the member do not matter. A thief may have obtained them with the revoked one.
    fn members_to_lock_out(
        &self,
        before: &BTreeSet<String>,
        after: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let added = after.difference(before);
        added
            .filter_map(|serial| self.owner_of(serial, caxton_pki::Role::Node))
            .collect()
    }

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
        self.retire_web_roots_as(later, now)?;
        if !self.authority.is_behind(later, now) {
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
        Ok(self.members_to_lock_out(&before, &self.revoked()))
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

    /// SECURITY: a web root that was retired after the backup must not be trusted again. If the key of its successor is lost,
    /// another one is created.
    fn retire_web_roots_as(&mut self, later: &TrustBundle, now: SystemTime) -> Result<(), CaError> {
        let since =
            |root: &CertificateDer<'static>| Some(CertificateSummary::parse(root).ok()?.not_before);
        let (own, kept) = (self.bundle()?, later.web_roots());
        let is_retired = |root: &CertificateDer<'static>| {
            !kept.contains(root) && kept.iter().any(|other| since(other) > since(root))
        };
        if !own.web_roots().iter().any(is_retired) {
            return Ok(());
        }
        let what = "the older web root retired: restored from a backup";
        let retire = |folder: &mut Self| {
            folder.change(Some((what.to_owned(), "")), now, |authority, _| {
                authority.retire_web_root();
                Ok(())
            })
        };
        retire(self)?;
        if own.web_roots().iter().all(is_retired) {
            self.rotate_web_root(now)?;
            retire(self)?;
        }
        Ok(())
    }

    fn revoked(&self) -> BTreeSet<String> {
        serials(self.authority.revocations().lists())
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

fn serials<'a>(lists: impl Iterator<Item = &'a RevocationList>) -> BTreeSet<String> {
    let entries = lists.flat_map(RevocationList::revocations);
    entries.map(|entry| entry.serial.to_string()).collect()
}
