//! Policy documents and their versions.

use caxton_capabilities::Name;
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, unknown};

/// Bytes of all policies.
pub(super) const POLICY_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyRow {
    pub version: u64,
    pub author: Name,
    pub text: String,
    pub applied_ms: u64,
}

impl Access {
    /// Stores a policy document as its next version. The caller checks beforehand that it can be loaded.
    pub fn put_policy(
        &mut self,
        name: &Name,
        text: String,
        by: (Name, u64),
        if_version: Option<u64>,
    ) -> Result<&PolicyRow, ChangeError> {
        let before = self.policies.get(name);
        let current = before.map_or(0, |row| row.version);
        if let Some(wanted) = if_version.filter(|wanted| *wanted != current) {
            return Err(ChangeError::Version { current, wanted });
        }
        let others = self.policies.iter().filter(|(other, _)| *other != name);
        let bytes: usize = others.map(|(_, row)| row.text.len()).sum();
        if bytes + text.len() > POLICY_BYTES_MAX {
            let what = "bytes of policies";
            let max = POLICY_BYTES_MAX;
            return Err(ChangeError::Full { what, max });
        }
        let row = PolicyRow {
            version: current + 1,
            author: by.0,
            text,
            applied_ms: by.1,
        };
        self.policies.insert(name.clone(), row);
        self.policies
            .get(name)
            .ok_or_else(|| unknown("policy", name))
    }

    /// Removes a policy document.
    pub fn delete_policy(&mut self, name: &Name) -> Result<(), ChangeError> {
        let gone = self.policies.remove(name);
        gone.map(drop).ok_or_else(|| unknown("policy", name))
    }
}
