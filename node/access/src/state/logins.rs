//! Passwords of operators, and the API keys that stand for their sessions of the console.

use caxton_capabilities::Name;

use super::{Access, ChangeError, ChangeRecord, CreationKind, KeyRow, Lineage, unknown};
use crate::password::PasswordRow;

/// Keys of sessions that have not expired, per operator: one operator cannot fill the list of keys.
const LOGINS_MAX: usize = 64;

impl Access {
    /// Sets or deletes the password of an operator, and revokes the keys of the operator's sessions.
    pub fn set_password(
        &mut self,
        name: &Name,
        password: Option<PasswordRow>,
        record: &ChangeRecord,
    ) -> Result<(), ChangeError> {
        let row = self
            .operators
            .get_mut(name)
            .ok_or_else(|| unknown("operator", name))?;
        if row.password.is_none() && password.is_none() {
            return Err(unknown("password of operator", name));
        }
        row.password = password;
        self.revoke_logins(name, record);
        Ok(())
    }

    /// Revokes the keys of an operator's sessions.
    pub(super) fn revoke_logins(&mut self, name: &Name, record: &ChangeRecord) {
        self.revoke_sessions(|key| key.operator == *name, record);
    }

    fn revoke_sessions(&mut self, is_ended: impl Fn(&KeyRow) -> bool, record: &ChangeRecord) {
        for name in self.sessions(|key| key.revoked.is_none() && is_ended(key)) {
            if let Some(key) = self.keys.get_mut(&name) {
                key.revoked = Some(record.clone());
            }
        }
    }

    /// The names of the wanted keys of sessions.
    fn sessions(&self, is_wanted: impl Fn(&KeyRow) -> bool) -> Vec<Name> {
        let all = self.index().logins;
        let wanted = all
            .iter()
            .filter(|name| self.keys.get(*name).is_some_and(&is_wanted));
        wanted.cloned().collect()
    }

    /// Ends the sessions of the console of all operators.
    pub fn sign_out_all(&mut self, record: &ChangeRecord) {
        self.sign_outs = self.sign_outs.saturating_add(1);
        self.revoke_sessions(|_| true, record);
    }

    /// The password of an operator, to count attempts.
    pub fn password_mut(&mut self, name: &Name) -> Result<&mut PasswordRow, ChangeError> {
        let password = self
            .operators
            .get_mut(name)
            .and_then(|row| row.password.as_mut());
        password.ok_or_else(|| unknown("password of operator", name))
    }

    /// Adds the key of a session with the sources and limits of its password, and removes the expired ones of all sessions.
    pub fn add_login(
        &mut self,
        name: &Name,
        mut row: KeyRow,
        lineage: Lineage,
    ) -> Result<(), ChangeError> {
        for expired in self.sessions(|key| key.expires_ms <= row.made.at_ms) {
            self.keys.remove(&expired);
        }
        if self.sessions(|key| key.operator == row.operator).len() >= LOGINS_MAX {
            return Err(ChangeError::Full {
                what: "sign-ins of one operator within `console.session_max`",
                max: LOGINS_MAX,
            });
        }
        let now_ms = row.made.at_ms;
        row.expires_ms = row.expires_ms.min(lineage.until_ms.unwrap_or(u64::MAX));
        row.networks.clone_from(&lineage.networks);
        self.add_key(name, row)?;
        self.set_lineage(CreationKind::Key.named(name), lineage, now_ms)
    }
}
