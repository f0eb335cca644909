//! The group as a member sees it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::time::Instant;

use crate::{clock::LEASE, fork::FORKED, ports::VoterId, replica::Replica};

/// A member that lacks no more entries than these has caught up: some are always under way.
const LAG_MAX: u64 = 16;

/// Another member, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The last entry on its disk. `None` if it has none.
    pub position: Option<u64>,
    /// Whether it has answered within the lease, and has nearly all entries.
    pub is_current: bool,
    /// Whether it lacks entries that it has acknowledged. It must be replaced.
    pub has_lost_entries: bool,
}

/// The group as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader that this member knows. It can be deposed already.
    pub leader: Option<VoterId>,
    /// That leader, if it is this member or was heard recently.
    pub live_leader: Option<VoterId>,
    /// Whether this member leads and has applied an entry of its own term: before, it can lack committed entries.
    /// This is no permission to act without asking: a deposed leader learns of it late. See [`Self::may_act`].
    pub leads: bool,
    /// The term of the last election. A later leader has a higher term, or the same and a higher id.
    pub term: u64,
    /// The members whose majority commits.
    pub voters: BTreeSet<VoterId>,
    /// Whether the voters are being changed: until then, a majority of the earlier ones is needed too.
    pub is_changing: bool,
    /// The members that only receive entries.
    pub learners: BTreeSet<VoterId>,
    /// The last entry that is in the local state.
    pub applied: u64,
    /// The term and the index of the last entry in its log.
    pub last: (u64, u64),
    /// On the leader: the other members.
    pub followers: BTreeMap<VoterId, Follower>,
    /// On the leader of several members: when a majority last confirmed it.
    pub last_contact: Option<Instant>,
    /// Why this member takes no part in the group at the moment.
    pub trouble: Option<String>,
}

impl Status {
    /// Whether this member leads, and no other one can have been elected at `now`: a majority confirmed it within the
    /// [`LEASE`]. It relies on clocks, so that a decision that must never be taken twice needs
    /// [`Group::confirm`](crate::control::Group::confirm).
    pub fn may_act(&self, now: Instant) -> bool {
        let is_alone = self.voters.len() == 1;
        let is_confirmed = |contact| now.saturating_duration_since(contact) < LEASE;
        self.leads && (is_alone || self.last_contact.is_some_and(is_confirmed))
    }

    /// Whether `id` is a voter or a learner.
    pub fn has_member(&self, id: VoterId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// Whether the member `id` needs ticks for heartbeats and elections. The leader of a group of one does not.
    pub(crate) fn needs_ticks(&self, id: VoterId) -> bool {
        let is_alone = self.voters.len() + self.learners.len() == 1;
        self.voters.contains(&id) && !(is_alone && self.leads)
    }
}

impl Replica {
    /// The group as this member sees it.
    #[must_use]
    pub fn status(&self) -> Status {
        let now = Instant::now();
        let has_leader = self.traffic().clock().has_leader(now);
        let lost = self.traffic().lost().clone();
        let metrics = self.0.metrics.borrow_watched();
        let last_index = metrics.last_log_index.unwrap_or(0);
        let replicated = metrics.replication.iter().flatten();
        let others = replicated.filter(|(id, _)| **id != metrics.id);
        let followers = others.map(|(id, matched)| {
            let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(id)?);
            let has_lost_entries = lost.contains(&VoterId(*id));
            let position = matched.map(|matched| matched.index());
            let is_current = heard.is_some_and(|heard| heard.elapsed() < LEASE)
                && position.is_some_and(|position| position + LAG_MAX >= last_index);
            let follower = Follower {
                position,
                is_current: is_current && !has_lost_entries,
                has_lost_entries,
            };
            (VoterId(*id), follower)
        });
        let is_live = |leader: &u64| {
            if *leader == metrics.id {
                metrics.state.is_leader()
            } else {
                has_leader
            }
        };
        let members = &metrics.membership_config;
        let applied_term = metrics.last_applied.map(|id| id.committed_leader_id().term);
        let trouble = if self.0.has_forked.load(Ordering::Acquire) {
            Some(FORKED.to_owned())
        } else {
            (metrics.running_state.as_ref().err()).map(ToString::to_string)
        };
        Status {
            leader: metrics.current_leader.map(VoterId),
            live_leader: metrics.current_leader.filter(is_live).map(VoterId),
            leads: metrics.state.is_leader() && applied_term == Some(metrics.current_term),
            term: metrics.current_term,
            voters: members.voter_ids().map(VoterId).collect(),
            is_changing: members.get_joint_config().len() > 1,
            learners: (members.membership().non_write_voter_ids().map(VoterId)).collect(),
            applied: metrics.last_applied.map_or(0, |id| id.index()),
            last: (self.0.entries.last())
                .map_or((0, 0), |id| (id.committed_leader_id().term, id.index())),
            followers: followers.collect(),
            last_contact: (metrics.last_quorum_acked)
                .and_then(|contact| now.checked_sub(contact.elapsed())),
            trouble,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_contact_to_a_majority_must_not_act() {
        let now = Instant::now();
        let mut status = Status {
            leads: true,
            voters: [VoterId(1), VoterId(2)].into(),
            last_contact: Some(now),
            ..Status::default()
        };
        assert!(status.may_act(now));
        assert!(!status.may_act(now + LEASE));
        status.last_contact = None;
        assert!(!status.may_act(now));
        status.voters = [VoterId(1)].into();
        assert!(status.may_act(now));
        status.leads = false;
        assert!(!status.may_act(now));
    }

    #[test]
    fn group_of_one_needs_no_ticks() {
        let mut status = Status {
            voters: [VoterId(1)].into(),
            ..Status::default()
        };
        assert!(status.needs_ticks(VoterId(1)));
        status.leads = true;
        assert!(!status.needs_ticks(VoterId(1)));
        status.learners = [VoterId(2)].into();
        assert!(status.needs_ticks(VoterId(1)));
        assert!(!status.needs_ticks(VoterId(2)));
    }
}
