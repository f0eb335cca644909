//! Rotates the authorities of a folder. `caxton_pki::ClusterAuthority` describes what each step means for members; here
//! it gets its keys and becomes durable.

use std::time::SystemTime;

use super::{
    error::CaError,
    folder::{CaFolder, LIFETIMES},
    report::CaReport,
    state::KeyPurpose,
};

/// Longest reason for an emergency rotation.
const REASON_CHARS_MAX: usize = 500;
const BRING: &str = "copy trust.pem to every member, and issue each a certificate from the new authority; only then run caxton security retire";

impl CaFolder {
    /// Creates an intermediate under the newest root. Certificates of the old one stay trusted until it is retired.
    ///
    /// # Errors
    /// The root key is offline, older authorities must be retired first, or something cannot be signed or written.
    pub fn rotate_intermediate(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        self.next_intermediate("a new intermediate", "", false, now)?;
        self.report_with(BRING)
    }

    pub(super) fn next_intermediate(
        &mut self,
        what: &str,
        reason: &str,
        emergency: bool,
        now: SystemTime,
    ) -> Result<(), CaError> {
        let (entry, key) = self
            .protection
            .make_mesh(KeyPurpose::MeshIntermediate, &self.keys())?;
        let file = self.keys().join(entry.file());
        let done = self.change(Some((what.to_owned(), reason)), now, |authority, state| {
            // Ordinary rotations wait for members that are down; an emergency does not.
            if emergency {
                authority.make_room(now)?;
            }
            authority.next_intermediate(key, LIFETIMES.intermediate, now)?;
            state.keys.insert(0, entry);
            state.emergency = emergency;
            Ok(())
        });
        self.or_remove(done, &[file])
    }

    /// Creates a root with an intermediate, which the old root certifies as well.
    ///
    /// # Errors
    /// As [`Self::rotate_intermediate`].
    pub fn rotate_root(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        let keys = self.keys();
        let (root_entry, root) = self.protection.make_mesh(KeyPurpose::MeshRoot, &keys)?;
        let (entry, below) = self
            .protection
            .make_mesh(KeyPurpose::MeshIntermediate, &keys)?;
        let files = [keys.join(root_entry.file()), keys.join(entry.file())];
        let done = self.change(
            Some(("a new root".to_owned(), "")),
            now,
            |authority, state| {
                authority.next_root([root, below], LIFETIMES, now)?;
                state.keys.splice(0..0, [root_entry, entry]);
                Ok(())
            },
        );
        self.or_remove(done, &files)?;
        self.report_with(BRING)
    }

    /// Keeps only the newest intermediate and its root, and removes the keys of the others.
    ///
    /// # Errors
    /// The change cannot be written.
    pub fn retire(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        self.change(
            Some(("older authorities retired".to_owned(), "")),
            now,
            |authority, _| {
                authority.retire();
                Ok(())
            },
        )?;
        self.report_with(
            "copy trust.pem to every member: until then, members still trust the older authorities",
        )
    }

    /// Creates an intermediate, and revokes every other one with all certificates that it signed.
    ///
    /// # Errors
    /// A root key is offline, the reason is missing, or something cannot be signed or written.
    pub fn emergency(&mut self, reason: &str, now: SystemTime) -> Result<CaReport, CaError> {
        let reason = emergency_reason(reason)?;
        let (entry, key) = self
            .protection
            .make_mesh(KeyPurpose::MeshIntermediate, &self.keys())?;
        let file = self.keys().join(entry.file());
        let what = ("emergency: every intermediate revoked".to_owned(), reason);
        let done = self.change(Some(what), now, |authority, state| {
            authority.emergency(key, LIFETIMES.intermediate, now)?;
            state.keys.insert(0, entry);
            state.emergency = false;
            Ok(())
        });
        self.or_remove(done, &[file])?;
        let next = "every node needs a new certificate now: issue one with caxton security gen-cert and copy it to the node with trust.pem";
        let mut report = self.report_with(next)?;
        let web = "web certificates are signed by another authority and remain valid";
        report.notes.push(web.to_owned());
        Ok(report)
    }

    /// Removes the new keys after a failed step. If the step may be on disk, the keys stay: an unneeded key is
    /// harmless, a missing one ends the authority.
    fn or_remove(
        &self,
        done: Result<(), CaError>,
        files: &[std::path::PathBuf],
    ) -> Result<(), CaError> {
        if done.is_err() && !self.is_ahead() {
            for file in files {
                let _left_behind = std::fs::remove_file(file);
            }
        }
        done
    }

    fn report_with(&self, next: &str) -> Result<CaReport, CaError> {
        let mut report = self.report()?;
        report.notes.push(next.to_owned());
        Ok(report)
    }
}

/// SECURITY: the reason is shown to operators, so it must be one line without control characters.
pub(super) fn emergency_reason(reason: &str) -> Result<&str, CaError> {
    let reason = reason.trim();
    let length = reason.chars().count();
    if length == 0 || length > REASON_CHARS_MAX || reason.contains(char::is_control) {
        let what = format!(
            "the reason must be one line of 1 to {REASON_CHARS_MAX} characters: it is recorded with the authority"
        );
        return Err(CaError::Input(what));
    }
    Ok(reason)
}
