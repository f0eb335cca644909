//! Rotates the authorities of a folder. `caxton_pki::ClusterAuthority` describes what each step means for members; here
//! it gets its keys and becomes durable.

use std::time::SystemTime;

use caxton_keys::KeyProvider;
use caxton_pki::ClusterError;

use super::{
    error::CaError,
    folder::{CaFolder, LIFETIMES, OpenAuthorities},
    keys::Key,
    report::CaReport,
    state::{
        KeyPurpose::{self, MeshIntermediate, MeshRoot, WebRoot},
        ProviderName, State,
    },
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
        // Ordinary rotations wait for members that are down; an emergency does not.
        if !emergency {
            self.authority.check_rotation(false)?;
        }
        self.with_new_keys(
            [MeshIntermediate],
            self.provider(),
            (what, reason),
            now,
            |authority, state, [key]| {
                if emergency {
                    authority.make_room(now)?;
                }
                state.emergency |= emergency;
                authority.next_intermediate(key, LIFETIMES.intermediate, now)
            },
        )
    }

    /// Creates a root with an intermediate, which the old root certifies as well.
    ///
    /// # Errors
    /// As [`Self::rotate_intermediate`].
    pub fn rotate_root(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        self.authority.check_rotation(true)?;
        self.with_new_keys(
            [MeshRoot, MeshIntermediate],
            self.provider(),
            ("a new root", ""),
            now,
            |authority, _, keys| authority.next_root(keys, LIFETIMES, now),
        )?;
        self.report_with(BRING)
    }

    /// Creates a web root. Nodes present certificates of the old one until [`Self::retire_all`].
    ///
    /// SECURITY: members accept a web root only with a new intermediate, which proves that the key of the mesh root was used.
    ///
    /// # Errors
    /// As [`Self::rotate_intermediate`].
    pub fn rotate_web_root(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        self.authority.check_rotation(false)?;
        self.authority.check_web_rotation()?;
        self.with_new_keys(
            [WebRoot, MeshIntermediate],
            self.provider(),
            ("a new web root", ""),
            now,
            |authority, _, [web, below]| {
                authority.next_web_root(web, LIFETIMES.root, now)?;
                authority.next_intermediate(below, LIFETIMES.intermediate, now)
            },
        )?;
        self.report_with(BRING)
    }

    /// Checks that the keys can be moved to this provider, or to files.
    pub(super) fn check_move(&self, to: Option<KeyProvider>) -> Result<(), CaError> {
        if to == self.provider() {
            return Err(CaError::Refused(format!(
                "the newest keys are in {} already",
                place(to)
            )));
        }
        self.key_store.check(to).map_err(|error| {
            CaError::Refused(match error {
                CaError::PassphraseNeeded => "keys in files need a passphrase: set security.ca_passphrase_file on the control nodes, and restart them".to_owned(),
                other => other.to_string(),
            })
        })?;
        self.authority.check_rotation(true)?;
        Ok(self.authority.check_web_rotation()?)
    }

    /// Replaces all three authorities by ones whose keys are created in this provider, or in files. No key is copied.
    ///
    /// # Errors
    /// As [`Self::rotate_intermediate`], or the provider cannot be used.
    pub fn move_keys(
        &mut self,
        to: Option<KeyProvider>,
        now: SystemTime,
    ) -> Result<CaReport, CaError> {
        self.check_move(to)?;
        let what = format!("new roots, with keys in {}", place(to));
        self.with_new_keys(
            [MeshRoot, MeshIntermediate, WebRoot],
            to,
            (&what, ""),
            now,
            |authority, _, [root, below, web]| {
                authority.next_web_root(web, LIFETIMES.root, now)?;
                authority.next_root([root, below], LIFETIMES, now)
            },
        )?;
        self.report_with(BRING)
    }

    /// Keeps only the newest intermediate and its root, and removes the keys of the others. Web roots stay.
    ///
    /// # Errors
    /// The change cannot be written.
    pub fn retire(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        self.retire_with(OpenAuthorities::retire, now)
    }

    /// The same, and keeps only the newest web root. Only an operator knows when all clients have that.
    ///
    /// # Errors
    /// The change cannot be written.
    pub fn retire_all(&mut self, now: SystemTime) -> Result<CaReport, CaError> {
        let retire = |authority: &mut OpenAuthorities| {
            authority.retire();
            authority.retire_web_root();
        };
        self.retire_with(retire, now)
    }

    fn retire_with(
        &mut self,
        retire: impl FnOnce(&mut OpenAuthorities),
        now: SystemTime,
    ) -> Result<CaReport, CaError> {
        // SECURITY: a retired intermediate is forgotten, so the emergency could not revoke it afterwards.
        if self.is_emergency() {
            self.disown_former(now)?;
        }
        let what = ("older authorities retired".to_owned(), "");
        self.change(Some(what), now, |authority, _| {
            retire(authority);
            Ok(())
        })?;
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
        let what = ("emergency: every intermediate revoked", reason);
        self.with_new_keys(
            [MeshIntermediate],
            self.provider(),
            what,
            now,
            |authority, state, [key]| {
                state.emergency = false;
                authority.emergency(key, LIFETIMES.intermediate, now)
            },
        )?;
        let next = "every node needs a new certificate now: issue one with caxton security gen-cert and copy it to the node with trust.pem";
        let mut report = self.report_with(next)?;
        let web = "web certificates are signed by another authority and remain valid";
        report.notes.push(web.to_owned());
        Ok(report)
    }

    /// Where new keys are created; `None`: in files.
    fn provider(&self) -> Option<KeyProvider> {
        self.state.provider.map(|name| name.0)
    }

    /// Creates keys, and takes a step with them. After a failure their files are removed, unless the step may be on disk: an
    /// unneeded key is harmless, a missing one ends the authority.
    fn with_new_keys<const N: usize>(
        &mut self,
        purposes: [KeyPurpose; N],
        provider: Option<KeyProvider>,
        (what, reason): (&str, &str),
        now: SystemTime,
        step: impl FnOnce(&mut OpenAuthorities, &mut State, [Key; N]) -> Result<(), ClusterError>,
    ) -> Result<(), CaError> {
        let (folder, mut entries) = (self.keys(), Vec::new());
        let make = |purpose: &KeyPurpose| {
            let (entry, key) = self.key_store.make(provider, *purpose, &folder)?;
            entries.push(entry);
            Ok(key)
        };
        let keys: Result<Vec<Key>, CaError> = purposes.iter().map(make).collect();
        let done = keys.and_then(|keys| {
            let keys = keys
                .try_into()
                .map_err(|_one_for_each| CaError::MakeKey(caxton_pki::KeyError::Generate))?;
            self.change(Some((what.to_owned(), reason)), now, |authority, state| {
                state.keys.splice(0..0, entries.iter().cloned());
                state.provider = provider.map(ProviderName);
                Ok(step(authority, state, keys)?)
            })
        });
        if done.is_err() && !self.is_ahead() {
            for entry in entries {
                let _left_behind = std::fs::remove_file(folder.join(entry.file()));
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

/// A provider, or files.
pub(super) fn place(provider: Option<KeyProvider>) -> String {
    provider.map_or_else(|| "files".to_owned(), |provider| provider.to_string())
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
