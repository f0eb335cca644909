//! Passwords of operators, and the API keys that stand for their sessions of the console.

use caxton_capabilities::Name;

use super::{Access, ChangeError, ChangeRecord, KeyRow, unknown};
use crate::access::password::PasswordRow;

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
        for key in self
            .keys
            .values_mut()
            .filter(|key| key.operator == *name && key.login.is_some())
        {
            key.revoked.get_or_insert_with(|| record.clone());
        }
    }

    /// Ends the sessions of the console of all operators.
    pub fn sign_out_all(&mut self, record: &ChangeRecord) {
        self.sign_outs = self.sign_outs.saturating_add(1);
        for key in self.keys.values_mut().filter(|key| key.login.is_some()) {
            key.revoked.get_or_insert_with(|| record.clone());
        }
    }

    /// The password of an operator, to count attempts.
    pub fn password_mut(&mut self, name: &Name) -> Result<&mut PasswordRow, ChangeError> {
        let password = self
            .operators
            .get_mut(name)
            .and_then(|row| row.password.as_mut());
        password.ok_or_else(|| unknown("password of operator", name))
    }

    /// Adds the key of a session, and removes the expired ones of all sessions.
    pub fn add_login(&mut self, name: &Name, row: KeyRow) -> Result<(), ChangeError> {
        self.keys
            .retain(|_, key| key.login.is_none() || key.expires_ms > row.made.at_ms);
        let own = self
            .keys
            .values()
            .filter(|key| key.login.is_some() && key.operator == row.operator);
        if own.count() >= LOGINS_MAX {
            return Err(ChangeError::Full {
                what: "sign-ins of one operator within `console.session_max`",
                max: LOGINS_MAX,
            });
        }
        self.add_key(name, row)
    }
}
