//! What a member publishes about its group.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{RaftMetrics, async_runtime::Instant as _};
use tokio::time::Instant;

use crate::{engine::Engine, ports::VoterId};

/// The group as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader that this member knows. It can be deposed already.
    pub leader: Option<VoterId>,
    /// Whether this member leads and has applied an entry of its own term: before, it can lack committed entries.
    /// This is no permission to act without asking: a deposed leader learns of it late. See [`Self::may_act`].
    pub leads: bool,
    /// The term of the last election.
    pub term: u64,
    /// The members whose majority commits.
    pub voters: BTreeSet<VoterId>,
    /// Whether the voters are being changed: until then, a majority of the earlier ones is needed too.
    pub is_changing: bool,
    /// The members that only receive entries.
    pub learners: BTreeSet<VoterId>,
    /// The last entry that is in the local state.
    pub applied: u64,
    /// On the leader: the last entry on the disk of each other member. `None` if it has none.
    pub positions: BTreeMap<VoterId, Option<u64>>,
    /// On the leader of several members: when a majority last confirmed it.
    pub last_contact: Option<Instant>,
    /// Why this member takes no part in the group at the moment.
    pub trouble: Option<String>,
}

impl Status {
    /// Whether this member leads, and no other one can have been elected at `now`: a majority confirmed it within
    /// `election`, the shortest election timeout. It relies on clocks, so that a decision that must never be taken twice
    /// needs [`Group::confirm`](crate::Group::confirm).
    pub fn may_act(&self, now: Instant, election: std::time::Duration) -> bool {
        let is_alone = self.voters.len() == 1;
        let is_confirmed = |contact| now.saturating_duration_since(contact) < election;
        self.leads && (is_alone || self.last_contact.is_some_and(is_confirmed))
    }

    pub(crate) fn new(metrics: &RaftMetrics<Engine>) -> Self {
        let membership = &metrics.membership_config;
        let applied_term = metrics.last_applied.map(|id| id.committed_leader_id().term);
        let positions = metrics.replication.iter().flatten();
        let others = positions.filter(|(id, _)| **id != metrics.id);
        let now = Instant::now();
        Self {
            leader: metrics.current_leader.map(VoterId),
            leads: metrics.state.is_leader() && applied_term == Some(metrics.current_term),
            term: metrics.current_term,
            voters: membership.voter_ids().map(VoterId).collect(),
            is_changing: membership.get_joint_config().len() > 1,
            learners: membership
                .membership()
                .non_write_voter_ids()
                .map(VoterId)
                .collect(),
            applied: metrics.last_applied.map_or(0, |id| id.index()),
            positions: others
                .map(|(id, last)| (VoterId(*id), last.map(|last| last.index())))
                .collect(),
            last_contact: metrics
                .last_quorum_acked
                .and_then(|contact| now.checked_sub(contact.elapsed())),
            trouble: None,
        }
    }

    /// Whether the member `id` needs a clock for heartbeats and elections. A group of one does not.
    pub(crate) fn needs_clock(&self, id: VoterId) -> bool {
        self.voters.contains(&id) && self.voters.len() + self.learners.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn leader_without_contact_to_a_majority_must_not_act() {
        let (now, election) = (Instant::now(), Duration::from_millis(750));
        let mut status = Status {
            leads: true,
            voters: [VoterId(1), VoterId(2)].into(),
            last_contact: Some(now),
            ..Status::default()
        };
        assert!(status.may_act(now, election));
        assert!(!status.may_act(now + election, election));
        status.last_contact = None;
        assert!(!status.may_act(now, election));
        status.voters = [VoterId(1)].into();
        assert!(status.may_act(now, election));
        status.leads = false;
        assert!(!status.may_act(now, election));
    }

    #[test]
    fn group_of_one_needs_no_clock() {
        let mut status = Status {
            voters: [VoterId(1)].into(),
            ..Status::default()
        };
        assert!(!status.needs_clock(VoterId(1)));
        status.learners = [VoterId(2)].into();
        assert!(status.needs_clock(VoterId(1)));
        assert!(!status.needs_clock(VoterId(2)));
    }
}
