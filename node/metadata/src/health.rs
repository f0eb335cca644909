//! Whether the control group can lose a node now. Only the leader knows, and it asks the members each time: an operator stops
//! the next node on this answer.

use std::{sync::Arc, time::Duration};

use caxton_mesh::PeerName;

use super::{
    candidates::{describe, is_old},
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
    /// Members of the cluster with a version that has the control group.
    current: usize,
    /// Members with an earlier version.
    old: usize,
    voters: usize,
    learners: usize,
}

impl Sizes {
    /// Whether the group has the size that `voters` gives it while all members are reachable.
    fn is_complete(self) -> bool {
        if self.old > 0 && self.voters + self.learners == 1 {
            return true;
        }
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
            let sender = self.sender.borrow().clone();
            let view = sender.and_then(|sender| sender.view());
            let view = view.map(|view| Arc::clone(&view.borrow()));
            let others = names.iter().filter(|name| ***name != *self.parts.name);
            let known = others.filter_map(|name| view.as_ref()?.member(name));
            let old = known.filter(|member| is_old(&member.facts)).count();
            let sizes = Sizes {
                wanted: self.parts.voters,
                current: names.len() - old,
                old,
                voters: status.voters.len(),
                learners: status.learners.len(),
            };
            if !sizes.is_complete() {
                return false;
            }
        }
        part.group.is_caught_up(CATCH_UP).await
    }

    /// A member that is known to run a release without the control group.
    pub fn earlier_member(&self) -> Option<PeerName> {
        let view = self.sender.borrow().as_ref()?.view()?;
        let view = Arc::clone(&view.borrow());
        let (names, _) = self.rows.with(members)?;
        let mut known = names.iter().filter_map(|name| view.member(name));
        known
            .find(|member| is_old(&member.facts))
            .map(|member| member.name.clone())
    }

    /// Whether gossip knows a node of a release without the control group. Unlike [`Self::earlier_member`], it needs no rows.
    pub fn sees_earlier_release(&self) -> bool {
        let view = self
            .sender
            .borrow()
            .as_ref()
            .and_then(|sender| sender.view());
        view.is_some_and(|view| {
            view.borrow()
                .members
                .iter()
                .any(|member| is_old(&member.facts))
        })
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
        for (wanted, current, old, voters, learners, expected) in [
            (3, 1, 0, 1, 0, true),
            (3, 2, 0, 1, 0, false),
            (3, 2, 0, 1, 1, true),
            (3, 3, 0, 1, 1, false),
            (3, 3, 0, 2, 1, false),
            (3, 3, 0, 3, 0, true),
            (3, 4, 0, 4, 0, false),
            (5, 4, 0, 3, 0, true),
            (5, 6, 0, 3, 0, false),
            (1, 2, 0, 1, 0, true),
            (3, 2, 1, 1, 0, true),
            (3, 3, 1, 2, 0, false),
        ] {
            let sizes = Sizes {
                wanted,
                current,
                old,
                voters,
                learners,
            };
            assert_eq!(sizes.is_complete(), expected, "{sizes:?}");
        }
    }
}
