//! The server outside the cluster. It answers each call with a new number, so a call that is made again has another result.

use tokio::time::sleep;

use super::task::{self, TaskId};
use crate::{
    chance,
    check::{Invariant, Violation},
    events::{self, Subject},
    scheduler,
};

crate::state!(u64);

/// Serves a step of a task, for an attempt that has begun at `begun_ms`.
///
/// No node can know whether an open call has arrived. So a call may be made twice, also by a deposed leader after its successor. But
/// an attempt that begins after a program has received the result must find it in the journal.
pub(super) async fn call(id: TaskId, step: usize, begun_ms: u64) -> u64 {
    let number = state(|calls| {
        *calls += 1;
        *calls
    });
    events::record(
        Subject::Task(id),
        format!("step {step} is call {number} of the server"),
    );
    let received = task::with(id, |task| task.results.get(&step).copied());
    let is_finished = received.is_some_and(|(_, received_ms)| received_ms < begun_ms);
    if is_finished && scheduler::is_alive(scheduler::current()) {
        let text = format!("the finished call of step {step} is made again");
        events::fail(Violation::of(Invariant::Calls, id, text));
    }
    sleep(chance::millis(1..=300)).await;
    number
}
