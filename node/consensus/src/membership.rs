//! Changes the members of a group, one at a time.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver as _,
    errors::{ClientWriteError, RaftError},
};

use crate::{
    ports::VoterId,
    replica::{ProposeError, Replica},
};

/// The members of a group were not changed as requested.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The leader is elsewhere, or no majority answered.
    #[error(transparent)]
    Group(#[from] ProposeError),
    /// The id was removed from the group. An old disk must not vote.
    #[error("id {0} belonged to a removed member; a replacement needs a new id")]
    Removed(VoterId),
    /// The new member receives entries, but does not vote yet. The request can be repeated.
    #[error("member {0} did not receive the state in time")]
    Behind(VoterId),
    /// The group refuses the change.
    #[error("change of membership refused: {0}")]
    Refused(String),
}

/// A change of one member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    /// It receives entries from now on. A voter remains one.
    AddLearner(VoterId),
    /// A learner gets a vote.
    Promote(VoterId),
    /// The last voter cannot be removed.
    Remove(VoterId),
}

impl Replica {
    /// Commits a change on the leader. Only one may be under way.
    pub(crate) async fn change(&self, change: Change) -> Result<(), MembershipError> {
        self.finish_change().await?;
        let (status, one) = (self.status(), |id: VoterId| BTreeSet::from([id.0]));
        let change = match change {
            Change::AddLearner(id) => ChangeMembers::AddNodes(BTreeMap::from([(id.0, ())])),
            Change::Promote(id) => ChangeMembers::AddVoterIds(one(id)),
            Change::Remove(id) if status.voters.contains(&id) => {
                ChangeMembers::RemoveVoters(one(id))
            }
            Change::Remove(id) if status.has_member(id) => ChangeMembers::RemoveNodes(one(id)),
            Change::Remove(_) => return Ok(()),
        };
        self.commit_change(change).await
    }

    /// Finishes a change whose leader was lost between its two steps.
    pub(crate) async fn finish_change(&self) -> Result<(), MembershipError> {
        let members = self.0.metrics.borrow_watched().membership_config.clone();
        let [_, .., last] = members.get_joint_config().as_slice() else {
            return Ok(());
        };
        let change = ChangeMembers::ReplaceAllVoters(last.clone());
        self.commit_change(change).await
    }

    async fn commit_change(&self, change: ChangeMembers<u64, ()>) -> Result<(), MembershipError> {
        match self.0.raft.change_membership(change, false).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ProposeError::not_leader(&forward).into())
            }
            Err(RaftError::APIError(error @ ClientWriteError::ChangeMembershipError(_))) => {
                Err(MembershipError::Refused(error.to_string()))
            }
            Err(_) => Err(ProposeError::Unavailable.into()),
        }
    }

    /// Takes one step on the leader towards a group of the `wanted` voters. A new member receives entries first, and votes when
    /// it is current and `is_ready`. Others are removed last, except this one.
    ///
    /// # Cancel safety
    /// The next call finishes an interrupted step.
    pub async fn converge(&self, wanted: &BTreeSet<VoterId>, is_ready: impl Fn(VoterId) -> bool) {
        let status = self.status();
        let is_current = |id: &VoterId| status.followers.get(id).is_some_and(|one| one.is_current);
        let learners = wanted.intersection(&status.learners);
        let mut ready = learners.filter(|id| is_current(id) && is_ready(**id));
        let mut surplus = (status.voters.difference(wanted)).filter(|id| **id != self.id());
        let changed = if status.is_changing {
            self.finish_change().await
        } else if let Some(id) = wanted.iter().find(|id| !status.has_member(**id)) {
            self.change(Change::AddLearner(*id)).await
        } else if let Some(id) = status.learners.difference(wanted).next() {
            self.change(Change::Remove(*id)).await
        } else if let Some(id) = ready.next() {
            self.change(Change::Promote(*id)).await
        } else if let Some(id) = surplus.next().filter(|_| wanted.is_subset(&status.voters)) {
            self.change(Change::Remove(*id)).await
        } else {
            Ok(())
        };
        if let Err(error) = changed {
            tracing::debug!(%error, "members of a group not changed yet");
        }
    }
}
