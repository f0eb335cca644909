//! Detects a leader that lacks entries which this member has applied. Only restoring most copies of a group from backups causes
//! that. The engine does not expect it, and would stall or panic. Pure.

use crate::engine::LogId;

/// The reason why such a member ends.
pub(crate) const FORKED: &str =
    "its leader lacks entries that it has applied: most copies were restored from a backup";

/// Whether a log with the entry `other` cannot contain the entry `applied`. Leaders never get older along a log.
pub(crate) fn contradicts(other: &LogId, applied: &LogId) -> bool {
    let leaders = other
        .committed_leader_id()
        .cmp(applied.committed_leader_id());
    leaders.is_ne() && leaders != other.index().cmp(&applied.index())
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::engine::Engine;

    #[test]
    fn later_leader_before_an_applied_entry_is_a_fork() {
        let applied = log_id::<Engine>(3, 1, 10);
        for (term, index, expected) in [
            (3, 9, false),
            (3, 10, false),
            (3, 11, false),
            (2, 9, false),
            (4, 11, false),
            (4, 10, true),
            (4, 9, true),
            (2, 10, true),
            (2, 11, true),
        ] {
            let other = log_id::<Engine>(term, 1, index);
            assert_eq!(contradicts(&other, &applied), expected, "{other}");
        }
    }
}
