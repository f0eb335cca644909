//! Whether the control group can lose a node now. Only the leader knows, and it asks the members each time: an operator stops
//! the next node on this answer.

use std::time::Duration;

use caxton_mesh::PeerName;

use super::{
    candidates::describe,
    control_state::ControlState,
    messages::IS_COMPLETE,
    permission::members,
    role::{Leading, Role},
    take_part::ANSWER_TIMEOUT,
    voters::odd,
};

/// How long a member may take to apply the leader's last entry. Shorter than [`ANSWER_TIMEOUT`], which includes it.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The sizes of a cluster and its group.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// The configured number of voters.
    wanted: usize,
    /// Members of the cluster.
    current: usize,
    voters: usize,
    learners: usize,
}

impl Sizes {
    /// Whether the group has the size that `voters` gives it while all members are reachable.
    fn is_complete(self) -> bool {
        let needs_learner = self.wanted > 1 && self.current == 2;
        self.voters == self.wanted.min(odd(self.current)).max(1)
            && (self.learners > 0 || !needs_learner)
    }
}

impl ControlState {
    /// Whether a node leads, the group is as large as the cluster allows, and all its members run and have caught up.
    /// Takes up to 2 s if one of them does not answer.
    pub async fn is_complete(&self) -> bool {
        let role = self.role.borrow().clone();
        let Role::Follower { leader } = role else {
            return self.leads_complete_group().await;
        };
        let sender = self.sender.borrow().clone();
        let (Some(leader), Some(sender)) = (leader, sender) else {
            return false;
        };
        matches!(
            sender.call(&leader, IS_COMPLETE, (), ANSWER_TIMEOUT).await,
            Ok(true)
        )
    }

    /// Answers [`IS_COMPLETE`].
    pub(super) async fn leads_complete_group(&self) -> bool {
        let Some(Leading { part, status }) = self.leadership() else {
            return false;
        };
        // Without a readable cluster state, no node is invited.
        if let Some((names, _)) = self.rows.with(members) {
            let sizes = Sizes {
                wanted: self.parts.voters,
                current: names.len(),
                voters: status.voters.len(),
                learners: status.learners.len(),
            };
            if !sizes.is_complete() {
                return false;
            }
        }
        part.group.is_caught_up(CATCH_UP).await
    }

    /// Whether another member answers a request without effect within 2 s.
    pub async fn is_answering(&self, member: &PeerName) -> bool {
        let Some(sender) = self.sender.borrow().clone() else {
            return false;
        };
        describe(&sender, member).await.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_is_complete_with_as_many_members_as_the_cluster_allows() {
        for (wanted, current, voters, learners, expected) in [
            (3, 1, 1, 0, true),
            (3, 2, 1, 0, false),
            (3, 2, 1, 1, true),
            (3, 3, 1, 1, false),
            (3, 3, 2, 1, false),
            (3, 3, 3, 0, true),
            (3, 4, 4, 0, false),
            (5, 4, 3, 0, true),
            (5, 6, 3, 0, false),
            (1, 2, 1, 0, true),
        ] {
            let sizes = Sizes {
                wanted,
                current,
                voters,
                learners,
            };
            assert_eq!(sizes.is_complete(), expected, "{sizes:?}");
        }
    }
}
