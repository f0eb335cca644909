//! Changes the members of the control group and its leader, and waits until that has taken effect.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::group::{COMMIT_TIMEOUT, Group};
use crate::{
    clock::TICK,
    engine::SNAPSHOT_TIMEOUT,
    membership::{Change, MembershipError},
    peer::REQUEST_TIMEOUT,
    ports::VoterId,
    replica::ProposeError,
    wire::{Answer, Request},
};

/// A new member that does not answer for this long is given up, so that other changes need not wait for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between two questions to a member that is about to apply an entry.
const APPLIED_RETRY: Duration = Duration::from_millis(50);

impl Group {
    /// Adds a member on the leader: first as a learner, and as a voter once it has applied the leader's last entry.
    ///
    /// # Errors
    /// The membership is unchanged, or the new member is a learner.
    pub async fn add(&self, id: VoterId) -> Result<(), MembershipError> {
        let _one_at_a_time = self.0.membership.lock().await;
        if self.begin_learning(id).await? {
            self.wait_for_learner(id).await?;
            self.leading_replica()?.change(Change::Promote(id)).await?;
        }
        Ok(())
    }

    /// Adds a member without a vote on the leader. It receives the state from then on; [`Self::add`] gives it a vote.
    ///
    /// # Errors
    /// The membership is unchanged.
    pub async fn add_learner(&self, id: VoterId) -> Result<(), MembershipError> {
        let _one_at_a_time = self.0.membership.lock().await;
        self.begin_learning(id).await.map(drop)
    }

    /// Makes a member a learner, unless it is a voter. Returns whether it is a learner.
    async fn begin_learning(&self, id: VoterId) -> Result<bool, MembershipError> {
        let replica = self.leading_replica()?;
        if self.has_removed(id) {
            return Err(MembershipError::Removed(id));
        }
        replica.finish_change().await?;
        if replica.status().voters.contains(&id) {
            return Ok(false);
        }
        replica.change(Change::AddLearner(id)).await.map(|()| true)
    }

    /// Removes a member on the leader. Its id is never valid again.
    ///
    /// # Errors
    /// The membership is unchanged. The last voter cannot be removed.
    pub async fn remove(&self, id: VoterId) -> Result<(), MembershipError> {
        let _one_at_a_time = self.0.membership.lock().await;
        self.leading_replica()?.change(Change::Remove(id)).await
    }

    /// Makes `to` the leader, and returns once it leads.
    ///
    /// # Errors
    /// This member does not lead, or `to` did not take over in time.
    pub async fn hand_over(&self, to: VoterId) -> Result<(), MembershipError> {
        let replica = self.leading_replica()?;
        let leader = self.0.status.borrow().leader;
        if leader == Some(to) {
            return Ok(());
        }
        if leader != Some(self.0.parts.settings.id) {
            return Err(ProposeError::NotLeader { leader }.into());
        }
        if !replica.status().voters.contains(&to) {
            return Err(MembershipError::Refused(format!("member {to} has no vote")));
        }
        replica.hand_over(to).await;
        let leads = self.wait(COMMIT_TIMEOUT, |status| status.leader == Some(to));
        (leads.await.then_some(())).ok_or(ProposeError::Unavailable.into())
    }

    /// Whether this member leads, and all others run and apply its last entry within `bound`. They are asked: the leader
    /// still has the position of a member that was stopped.
    pub async fn is_caught_up(&self, bound: Duration) -> bool {
        let Ok(replica) = self.leading_replica() else {
            return false;
        };
        let (status, peers, own) = (replica.status(), &replica.0.peers, replica.id());
        let target = status.applied;
        let others = status.voters.union(&status.learners).copied();
        let asked = others.filter(|id| *id != own).map(|id| async move {
            while let Ok(Answer::Applied(applied)) = peers.ask(id, &Request::Applied, bound).await {
                if applied >= target {
                    return true;
                }
                sleep(APPLIED_RETRY).await;
            }
            false
        });
        let asked = join_all(asked);
        status.leads
            && timeout(bound, asked)
                .await
                .is_ok_and(|all| !all.contains(&false))
    }

    /// The engine's own wait ends while thousands of entries, or a whole snapshot, are missing.
    async fn wait_for_learner(&self, id: VoterId) -> Result<(), MembershipError> {
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        let peers = self.leading_replica()?.0.peers.clone();
        let target = self.confirm().await?;
        let mut last_answer = Instant::now();
        while Instant::now() < deadline && last_answer.elapsed() < ANSWER_TIMEOUT {
            let answer = peers.ask(id, &Request::Applied, REQUEST_TIMEOUT).await;
            if let Ok(Answer::Applied(applied)) = answer {
                if applied >= target {
                    return Ok(());
                }
                last_answer = Instant::now();
            }
            let status = self.0.status.borrow().clone();
            if !status.leads {
                let leader = status.leader;
                return Err(ProposeError::NotLeader { leader }.into());
            }
            sleep(TICK).await;
        }
        Err(MembershipError::Behind(id))
    }
}
