//! Merges the members and removals of a later cluster state into a roster that was restored from a backup.

use super::{Departure, Digest, Roster};

/// The token of a member that was missing in a backup. No token has this id.
const UNKNOWN_TOKEN: &str = "";

/// The names in a cluster state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub(crate) members: &'a [String],
    pub(crate) removed: &'a [String],
}

impl Roster {
    /// Merges the members and removals of a later state into a roster that was restored from a backup. `agreed` has the
    /// last members that both sides had in common. A member whose key is not known here gets a certificate for the key
    /// that it presents.
    pub(crate) fn merge(&mut self, now_ms: u64, ends_ms: u64, later: Names<'_>, agreed: Names<'_>) {
        // SECURITY: a row without a token is the founder's, whose revocation is not recorded.
        let unknown = || Some(UNKNOWN_TOKEN.to_owned());
        for name in later.removed {
            let is_new_here = self.is_member(name) && !agreed.members.contains(name);
            if !self.names.contains_key(name) {
                self.assign(now_ms, name, &Digest::default(), unknown());
            }
            if !is_new_here {
                self.lock_out(name);
                self.remove(now_ms, name, Departure::Removed);
            }
        }
        for name in later.members {
            let is_removed_here = self.names.contains_key(name)
                && !self.is_member(name)
                && !agreed.removed.contains(name);
            if is_removed_here {
                continue;
            }
            if !self.is_member(name) {
                self.assign(now_ms, name, &Digest::default(), unknown());
                self.issued(name, &Digest::default(), ends_ms);
            }
            // The member may have renewed since the backup. A revoked certificate has 0.
            if let Some(row) = self.names.get_mut(name).filter(|row| row.ends_ms > 0) {
                row.ends_ms = row.ends_ms.max(ends_ms);
            }
        }
    }
}
