//! Collects what the members of the control group know of a voter that starts. A member that is down must not delay it.

use std::time::Duration;

use caxton_mesh::PeerName;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::timeout;

use super::messages::GroupView;

/// How long the other members may take after one has answered.
const REST_TIMEOUT: Duration = Duration::from_millis(300);

/// Asks all `members` at once, and the leaders that they name. A leader that was named gets all its time.
pub(super) async fn collect<F: Future<Output = Option<GroupView>>>(
    own: &PeerName,
    mut members: Vec<PeerName>,
    ask: impl Fn(PeerName) -> F,
) -> Vec<GroupView> {
    let mut calls: FuturesUnordered<F> = members.iter().cloned().map(&ask).collect();
    let mut answers: Vec<GroupView> = Vec::new();
    let other_leader = |answer: &GroupView| {
        let leader = answer.leader.as_deref().map(PeerName::from);
        leader.filter(|leader| leader != own)
    };
    loop {
        let lacks_leader = answers.iter().any(|one| other_leader(one).is_some())
            && answers.iter().all(|one| one.leadership.is_none());
        let next = if answers.is_empty() || lacks_leader {
            calls.next().await
        } else {
            timeout(REST_TIMEOUT, calls.next()).await.ok().flatten()
        };
        let Some(answer) = next else {
            return answers;
        };
        // A group that changed while this node was away has members that it does not know.
        let leader = answer.as_ref().and_then(other_leader);
        if let Some(leader) = leader.filter(|leader| !members.contains(leader)) {
            members.push(leader.clone());
            calls.push(ask(leader));
        }
        answers.extend(answer);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The number of answers and the milliseconds that they took, if `a` answers at once and names `leader`, and all
    /// others answer after 2 s.
    async fn collected(leader: Option<&str>) -> (usize, u128) {
        let ask = |member: PeerName| async move {
            if &*member != "a" {
                sleep(Duration::from_secs(2)).await;
            }
            Some(GroupView {
                group: [1; 16],
                leader: leader.map(str::to_owned),
                has_other_voters: true,
                leadership: None,
                last_changes: Vec::new(),
            })
        };
        let begun = Instant::now();
        let answers = collect(&"own".into(), vec!["b".into(), "a".into()], ask).await;
        (answers.len(), begun.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_named_leader_is_waited_for() {
        assert_eq!(collected(None).await, (1, 300));
        assert_eq!(collected(Some("own")).await, (1, 300));
        assert_eq!(collected(Some("b")).await, (2, 2_000));
        assert_eq!(collected(Some("new")).await, (3, 2_000));
    }
}
