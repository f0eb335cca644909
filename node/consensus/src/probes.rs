//! Shortens the first requests of a new leader. Pure.
//!
//! The engine finds the end of a member's log by bisection, and sends entries with each step: half of the log, although the
//! member usually has all of it. Nothing is committed meanwhile.

use openraft::raft::AppendEntriesRequest;

use crate::engine::Engine;

/// The request without the entries of earlier leaders; `None` if it has none. A member that accepts it has those entries,
/// because it has the last of them.
pub(crate) fn without_inherited(
    request: &AppendEntriesRequest<Engine>,
) -> Option<AppendEntriesRequest<Engine>> {
    let (entries, term) = (&request.entries, request.vote.leader_id().term);
    let inherited = entries.partition_point(|entry| entry.log_id.committed_leader_id().term < term);
    let (inherited, own) = entries.split_at_checked(inherited)?;
    Some(AppendEntriesRequest {
        vote: request.vote,
        prev_log_id: Some(inherited.last()?.log_id),
        entries: own.to_vec(),
        leader_commit: request.leader_commit,
    })
}

#[cfg(test)]
mod tests {
    use openraft::testing::{blank_ent, log_id};

    use super::*;
    use crate::engine::Vote;

    /// For a request of the term 5 with entries of these terms from the index 11 on: the index before the entries that
    /// remain, and their number.
    fn shortened(terms: &[u64]) -> Option<(u64, usize)> {
        let entries = terms.iter().zip(11..);
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(5, 1),
            prev_log_id: Some(log_id::<Engine>(2, 1, 10)),
            entries: entries
                .map(|(term, index)| blank_ent::<Engine>(*term, 1, index))
                .collect(),
            leader_commit: None,
        };
        let short = without_inherited(&request)?;
        Some((short.prev_log_id?.index(), short.entries.len()))
    }

    #[test]
    fn only_entries_of_earlier_terms_are_left_out() {
        assert_eq!(shortened(&[2, 4, 4]), Some((13, 0)));
        assert_eq!(shortened(&[4, 5, 5]), Some((11, 2)));
        assert_eq!(shortened(&[5, 5]), None);
        assert_eq!(shortened(&[]), None);
    }
}
