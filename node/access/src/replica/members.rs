//! Waits until other members decide by a change, and at a start until this node has the changes of others. The rows themselves
//! travel only in the replicated state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_mesh::{
    Caller, NOT_SERVED, PeerName,
    call::{Call, CallKind},
    membership::{Member, State},
};
use caxton_metadata::Propagation;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{AccessReplica, recovery::RECOVER, retire::RETIRE, stored::Stamp};

/// Is answered once the member decides by this change.
const AWAIT: Call<Stamp, ()> = Call::new(CallKind::AwaitAccess);
/// The member's last change; `None` while it has lost rows that the leader lacks.
const LAST_CHANGE: Call<(), Option<Stamp>> = Call::new(CallKind::LastAccess);

/// Timeout for a member to put a change in force: within the second in which a revocation takes effect.
const AWAIT_TIMEOUT: Duration = Duration::from_millis(900);
/// A control node that lacks a change after this time fetches it: it applies no entry while its disk is full or slow.
const FETCH_AFTER: Duration = Duration::from_millis(300);
/// How long a starting node waits for the first member that runs. That member probes its connection to the previous process
/// first, and a failed dial is repeated only after seconds.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for the others. There may be none: one member can have several addresses.
const ALL_ANSWERS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it waits for their changes: an election, and a recovery after a restore.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_millis(25);
/// Members that a starting node asks.
const ASKED_MAX: usize = 16;

/// Whether a starting node waits for no further member.
fn has_asked(answered: usize, running: usize, waited: Duration) -> bool {
    let limit = if answered == 0 {
        FIRST_ANSWER_TIMEOUT
    } else {
        ALL_ANSWERS_TIMEOUT
    };
    answered >= running.min(ASKED_MAX) || waited >= limit
}

impl AccessReplica {
    fn others(&self, is_wanted: impl Fn(&Member) -> bool) -> Option<Vec<PeerName>> {
        let view = self.control.view()?;
        let others = view
            .members
            .iter()
            .filter(|member| !member.is_own && is_wanted(member));
        Some(others.map(|member| Arc::clone(&member.name)).collect())
    }

    /// Waits until each reachable member decides by the last change, and has saved it.
    pub(crate) async fn confirm(&self) -> Propagation {
        let stamp = self.current.borrow().timeline.last();
        let others = self.others(|member| matches!(member.state, State::Alive | State::Suspect));
        let calls = others.iter().flatten().map(async |name| {
            let answer = self.control.call(name, AWAIT, stamp, AWAIT_TIMEOUT).await;
            (name.to_string(), answer.is_ok())
        });
        let (answers, _marked_otherwise) = tokio::join!(join_all(calls), self.control.save_copy());
        if others.is_none() {
            return Propagation::default();
        }
        Propagation::of(self.control.name(), answers, self.control.members())
    }

    /// Returns once this node has the changes of `running` other members, or they take too long.
    ///
    /// SECURITY: a node that was away, or was restored from a backup, must not accept revoked keys until the mesh updates it.
    pub async fn catch_up(&self, running: usize) {
        // The first change of each member is the goal: under constant changes a later one is always ahead.
        let (begun, mut goals) = (Instant::now(), BTreeMap::<PeerName, Vec<Stamp>>::new());
        loop {
            let asked = self
                .others(|member| member.is_connected)
                .unwrap_or_default();
            let calls = asked.iter().take(ASKED_MAX).map(async |name| {
                let answer = self
                    .control
                    .call(name, LAST_CHANGE, (), AWAIT_TIMEOUT)
                    .await;
                Some((Arc::clone(name), answer.ok()?))
            });
            for (name, stamp) in join_all(calls).await.into_iter().flatten() {
                let stamps = goals.entry(name).or_default();
                stamps.truncate(1);
                stamps.extend(stamp);
            }
            let now = self.current.borrow().clone();
            let is_reached =
                |stamps: &Vec<Stamp>| stamps.iter().any(|stamp| now.timeline.includes(*stamp));
            if has_asked(goals.len(), running, begun.elapsed()) && goals.values().all(is_reached) {
                if goals.is_empty() {
                    tracing::warn!(
                        "members run, but none is connected: this node may lack later keys and revocations"
                    );
                }
                return;
            }
            if begun.elapsed() >= CATCH_UP_TIMEOUT {
                return tracing::warn!(
                    "members have later operators, keys, policies or revocations, which this node has not received yet"
                );
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Answers a call of another member.
    pub async fn serve(
        &self,
        from: &Caller,
        kind: CallKind,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        match kind {
            CallKind::AwaitAccess => {
                self.await_change(&from.name, AWAIT.request(request)?)
                    .await?;
                Ok(AWAIT.answer(()))
            }
            CallKind::LastAccess => {
                let now = self.current.borrow();
                Ok(LAST_CHANGE.answer((!now.has_lost).then(|| now.timeline.last())))
            }
            CallKind::RecoverAccess => {
                let recovered = self.recover(&from.name, &RECOVER.request(request)?).await;
                Ok(RECOVER.answer(recovered.map_err(|error| error.to_string())?))
            }
            CallKind::RetireAgent => {
                let (agent, id) = RETIRE.request(request)?;
                let id = id.parse().map_err(|_invalid| "invalid id of an agent")?;
                let retired = self.retire_here(&agent, id).await;
                retired.map_err(|error| error.to_string())?;
                Ok(RETIRE.answer(()))
            }
            _ => Err(NOT_SERVED.to_owned()),
        }
    }

    async fn await_change(&self, from: &PeerName, stamp: Stamp) -> Result<(), String> {
        let (mut current, mut in_force) = (self.current(), self.in_force.subscribe());
        let arrived = current.wait_for(|now| now.timeline.includes(stamp));
        if timeout(FETCH_AFTER, arrived).await.is_err() {
            self.control.fetch_rows(from).await;
        }
        let decided = in_force.wait_for(|timeline| timeline.includes(stamp));
        if timeout(AWAIT_TIMEOUT, decided).await.is_err() {
            return Err("the change is not in force yet".to_owned());
        }
        // After a crash, a node that could not save it refuses all requests.
        let _marked_otherwise = self.control.save_copy().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_running_member_gets_more_time_than_the_others() {
        for (answered, running, seconds, expected) in [
            (0, 1, 9, false),
            (0, 1, 10, true),
            (1, 1, 0, true),
            (1, 2, 2, false),
            (1, 2, 3, true),
            (ASKED_MAX, 100, 0, true),
        ] {
            let found = has_asked(answered, running, Duration::from_secs(seconds));
            assert_eq!(found, expected, "{answered} of {running} in {seconds} s");
        }
    }
}
