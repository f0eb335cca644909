//! The calls, requests, sleeps and streamed parts of a reaction. They pass through the real journal, in the order in which the host of a real program
//! uses it: the beginning is committed, the call is made, its result is committed, and only then does the program receive it.

use std::{future::pending, sync::Arc, time::Duration};

use caxton_actors::{
    agent::{CallRequest, Halted, OpenTask, Run, StoredResult, WaitResult},
    envelope::{Envelope, Performative},
    own_keys::Bytes,
    ports::{Digest, ProgramFailure},
};

use super::{
    program::message,
    server,
    task::{self, Step, TaskId},
};
use crate::{
    chance,
    check::{Invariant, Violation},
    events::{self, Subject},
    scheduler,
};

/// How long a request to another agent may take.
const WAIT: Duration = Duration::from_secs(10);

const NS_PER_MS: u64 = 1_000_000;

/// The calls of one attempt.
pub(super) struct Calls {
    run: Option<Arc<Run>>,
    task: TaskId,
    begun_ms: u64,
    /// As [`Entry::results`](super::Entry::results).
    pub(super) results: Vec<(usize, Option<u64>)>,
    pub(super) parts: Vec<u8>,
}

impl Calls {
    pub(super) fn new(run: Option<Arc<Run>>, task: TaskId) -> Self {
        Self {
            run,
            task,
            begun_ms: scheduler::now_ms(),
            results: Vec::new(),
            parts: Vec::new(),
        }
    }

    /// Performs a step if it is a call.
    pub(super) async fn perform(
        &mut self,
        handled: &Envelope,
        number: usize,
        step: &Step,
    ) -> Result<(), ProgramFailure> {
        let named = |target: &str| CallRequest {
            target: target.to_owned(),
            digest: Digest::of(format!("{target} {number}").as_bytes()).0,
        };
        let run = || self.run.as_ref().expect("a task with steps is durable");
        let result = match step {
            Step::Call => {
                let call = async |_: &OpenTask| {
                    Ok(Some(server::call(self.task, number, self.begun_ms).await))
                };
                journaled(run(), named("server"), call).await?
            }
            Step::Ask(next) => {
                let request = message(*next, Performative::Request);
                let journaled_request = CallRequest::of_message("ask", handled, &request);
                journaled(run(), journaled_request, async |open| {
                    ask(open, *next).await
                })
                .await?
            }
            Step::Sleep(ms) => {
                let due_ms = run().wall_clock(run().now_ms() * NS_PER_MS) / NS_PER_MS + ms;
                let sleep = async |open: &OpenTask| {
                    open.sleep(due_ms).await;
                    Ok(None)
                };
                return journaled(run(), named("sleep"), sleep).await.map(drop);
            }
            Step::Part => {
                let part = send_part(run(), self.task).await;
                self.parts.push(part);
                return Ok(());
            }
            Step::Send(_) | Step::Timer(..) | Step::Publish(_) | Step::Trap(_) => return Ok(()),
        };
        self.receive(number, result);
        Ok(())
    }

    fn receive(&mut self, step: usize, result: Option<u64>) {
        self.results.push((step, result));
        events::record(
            Subject::Task(self.task),
            format!("step {step} returns {result:?}"),
        );
        let first = (result, scheduler::now_ms());
        let (first, _) = task::with(self.task, |task| *task.results.entry(step).or_insert(first));
        if first != result && scheduler::is_alive(scheduler::current()) {
            let text = format!("step {step} has returned {first:?}, and now {result:?}");
            events::fail(Violation::of(Invariant::Calls, self.task, text));
        }
    }
}

/// Sends a part, which is often that of an earlier attempt, and pauses before the next one.
async fn send_part(run: &Run, task: TaskId) -> u8 {
    let part = chance::pick(&[0, 0, 1, 2]);
    events::record(Subject::Task(task), format!("it streams {part}"));
    let sent = run.send_part("application/octet-stream".to_owned(), vec![part]);
    if sent.await.is_err() {
        // Its actor ends the attempt.
        return pending().await;
    }
    tokio::time::sleep(chance::millis(0..=200)).await;
    part
}

/// The position of the task in the log of its receiver, by the reply.
async fn ask(open: &OpenTask, next: TaskId) -> Result<Option<u64>, Halted> {
    match open
        .ask(message(next, Performative::Request), 1, WAIT)
        .await?
    {
        Ok(reply) => Ok(str::from_utf8(&reply.content)
            .ok()
            .and_then(|text| text.parse().ok())),
        Err(failure) => {
            events::reach(&format!(
                "a request of an agent has failed: {}",
                failure.kind
            ));
            let text = format!("its caller gets {}: {}", failure.kind, failure.reason);
            events::record(Subject::Task(next), text);
            Ok(None)
        }
    }
}

/// The result of a call, from the journal or from `call`. Fails if the run leaves memory to wait.
async fn journaled(
    run: &Arc<Run>,
    request: CallRequest,
    call: impl AsyncFnOnce(&OpenTask) -> Result<Option<u64>, Halted>,
) -> Result<Option<u64>, ProgramFailure> {
    let attempt = async {
        let (number, stored) = run.begin(request)?;
        let open = stored.is_none().then(|| run.open_task(number));
        let is_open = run.wait(&[number], false)? == WaitResult::Open;
        let made = async {
            let Some(open) = &open else {
                events::reach("a repeated attempt has found a result in its journal");
                let events = stored.unwrap_or_default().events;
                return Ok(postcard::from_bytes(&events.0).expect("this program has stored it"));
            };
            run.commit().await?;
            let result = call(open).await?;
            let stored = StoredResult {
                events: Bytes(postcard::to_vec(&result).unwrap_or_default()),
                is_failure: false,
                ..StoredResult::default()
            };
            run.end(number, stored)?;
            run.commit().await.map(|()| result)
        };
        let awaited = [number];
        let result = tokio::select! {
            biased;
            result = made => result?,
            _ = run.suspend_when_idle(&awaited), if is_open => return Err(Halted),
        };
        if is_open {
            run.ready(Some(number))?;
        }
        Ok(result)
    };
    match attempt.await {
        Ok(result) if !run.is_halted() => Ok(result),
        _ if run.is_suspended() => {
            events::reach("a run has left memory to wait");
            Err(ProgramFailure::unavailable("the run waits".to_owned()))
        }
        // Its actor ends the attempt.
        _ => pending().await,
    }
}
