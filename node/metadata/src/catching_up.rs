//! Whether this node has caught up with the cluster since its start. Before that, its rows can lack changes of any age: the
//! copy on its disk is written with a delay, and the cluster has gone on meanwhile.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{
    change::GroupKey, control_state::ControlState, messages::LAST_REVISION, role::Role,
    take_part::ANSWER_TIMEOUT,
};

/// Time before the leader is asked again.
const RETRY: Duration = Duration::from_millis(100);

impl ControlState {
    /// Whether this node has had all rows of a leader at some time since its start.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
            || matches!(*self.role.borrow(), Role::Leader { .. })
    }

    /// Returns once that is so.
    pub(super) async fn catch_up(self: Arc<Self>) {
        while self.reach_leader().await.is_none() {
            sleep(RETRY).await;
        }
        self.has_caught_up.store(true, Ordering::Release);
        self.write_copy().await;
    }

    /// Waits until this node has all rows that were committed before the call. `false` if no leader confirms that soon.
    pub async fn refresh(&self) -> bool {
        let reached = timeout(ANSWER_TIMEOUT, self.reach_leader()).await;
        reached.ok().flatten().is_some()
    }

    /// Waits for a leader, and for the rows that it has now. `None` if they do not arrive soon.
    async fn reach_leader(&self) -> Option<()> {
        let mut role = self.role();
        let known = role.wait_for(|role| *role != Role::Follower { leader: None });
        let Role::Follower {
            leader: Some(leader),
        } = known.await.ok()?.clone()
        else {
            return self.confirmed_revision().await.map(drop);
        };
        let sender = self.connected().await?;
        let answer = sender.call(&leader, LAST_REVISION, (), ANSWER_TIMEOUT);
        let (group, last) = answer.await.ok()??;
        let mut revision = self.revision();
        let reached = revision.wait_for(|revision| *revision >= last);
        timeout(ANSWER_TIMEOUT, reached).await.ok()?.ok()?;
        (self.group() == group).then_some(())
    }

    /// The group and its revision, if a majority confirms that this node leads. Its role is not enough: a node that was paused
    /// still has the role when the others have elected another leader and committed more rows.
    pub(super) async fn confirmed_revision(&self) -> Option<(GroupKey, u64)> {
        self.leadership()?.part.group.confirm().await.ok()?;
        Some(self.rows.with(|rows| (rows.group(), rows.revision())))
    }
}
