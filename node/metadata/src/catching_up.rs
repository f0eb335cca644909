//! Whether this node has caught up with the cluster since its start. Before that, its rows can lack changes of any age: the
//! copy on its disk is written with a delay, and the cluster has gone on meanwhile.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{
    control_state::ControlState,
    messages::{FOLLOW_ROWS, FollowRequest, Position},
    role::Role,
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
            return Some(());
        };
        let position = (self.rows).with(|rows| Position::complete(rows.group(), rows.revision()));
        // The leader answers at once, because the request names none.
        let request = FollowRequest {
            position,
            leader: None,
        };
        let sender = self.connected().await?;
        let news = sender
            .call(&leader, FOLLOW_ROWS, request, ANSWER_TIMEOUT)
            .await
            .ok()?;
        // A node names itself only after it has applied everything that was committed before its election.
        let is_acting = news.leader.as_deref() == Some(&*leader);
        let last = news.complete.filter(|_| is_acting)?;
        let mut revision = self.revision();
        let reached = revision.wait_for(|revision| *revision >= last);
        timeout(ANSWER_TIMEOUT, reached).await.ok()?.ok()?;
        (self.group() == news.group).then_some(())
    }
}
