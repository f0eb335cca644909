//! One open task of a run, and its waits.

use std::{future::pending, sync::Arc, time::Duration};

use jiff::Timestamp;
use tokio::time::sleep;

use super::{TaskKind, Waiting};
use crate::{
    agent::{
        call::Caller,
        journal::{Asked, Halted, Journal, Run},
    },
    envelope::Delivery,
    new_message::NewMessage,
    ports::CallResult,
    runs::{
        Approval, ApprovalState, HeldCall,
        promises::{promise_key, value_of},
        signals::approval_key,
        suspension::WakeCondition,
    },
};

/// Most replies come within this time, and the run stays in memory for it.
const USUAL_REPLY: Duration = Duration::from_secs(5);
/// Longer than any run, and within the range of the monotonic clock.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(1 << 29);

/// A step of a run that has no result yet. Its methods fail if the attempt is halted.
#[derive(Debug)]
pub struct OpenTask {
    pub(super) run: Arc<Run>,
    pub(super) step: u32,
    pub(super) is_compensation: bool,
}

impl Drop for OpenTask {
    fn drop(&mut self) {
        self.run.tasks.state().open.remove(&self.step);
        self.run.tasks.changed.notify_waiters();
    }
}

/// Lets the run leave memory until it is dropped.
struct WhileWaiting<'a>(&'a OpenTask);

impl Drop for WhileWaiting<'_> {
    fn drop(&mut self) {
        self.0.run.tasks.state().open.insert(self.0.step, None);
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the doc of the type has the only error"
)]
impl OpenTask {
    fn waiting(
        &self,
        text: String,
        until_ms: u64,
        condition: Option<WakeCondition>,
    ) -> WhileWaiting<'_> {
        self.run.tasks.state().open.insert(
            self.step,
            Some(Waiting {
                text,
                until_ms,
                condition,
            }),
        );
        self.run.tasks.changed.notify_waiters();
        WhileWaiting(self)
    }

    /// Waits until the task must fail as `cancelled`, and returns the reason.
    pub async fn cancelled(&self, kind: &TaskKind) -> String {
        if self.is_compensation {
            pending::<()>().await;
        }
        self.run.tasks.cancelled.cancelled().await;
        if self.run.precedes_cancellation(self.step, kind) {
            pending::<()>().await;
        }
        self.run.tasks.cancellation_text()
    }

    /// Sleeps until this time, in milliseconds since the Unix epoch.
    pub async fn sleep(&self, due_ms: u64) {
        let due = Timestamp::from_second((due_ms / 1_000).cast_signed()).unwrap_or(Timestamp::MAX);
        let _waiting = self.waiting(format!("sleep until {due}"), due_ms, None);
        self.run.sleep_until(due_ms).await;
    }

    /// The value of a promise that is created and committed.
    pub async fn promise(&self, name: &str) -> Result<Vec<u8>, Halted> {
        let run = &self.run;
        let key = promise_key(run.handled.id, run.handled.trace.trace, name);
        loop {
            let signalled = run.port.signalled.notified();
            if let Some(value) = run.or_halt(value_of(run.port.own_keys(), run.handled.id, &key))? {
                return Ok(value);
            }
            let _waiting = self.waiting(
                format!("promise {name}"),
                u64::MAX,
                Some(WakeCondition::Resolved(key.clone())),
            );
            signalled.await;
        }
    }

    /// Stores the request for an approval of this step.
    pub async fn hold(&self, call: HeldCall) -> Result<(), Halted> {
        let run = &self.run;
        let approval = Approval {
            run: run.handled.id,
            step: self.step,
            agent: run.port.address.clone(),
            sender: run.handled.sender.clone(),
            trace: run.handled.trace.trace,
            call,
            requested_ms: run.now_ms(),
            state: ApprovalState::Pending,
            decisions: Vec::new(),
            is_closed: false,
        };
        let event = {
            let due = &mut run.state().due;
            approval.write(due);
            run.gateway.stage_approval_event(&approval, due)
        };
        run.commit().await?;
        run.gateway.audit_committed(event);
        Ok(())
    }

    /// Whether an earlier attempt may have held this step.
    #[must_use]
    pub fn may_be_held(&self) -> bool {
        self.run.earlier_state.is_some()
    }

    /// The approval of this step when it is no longer pending; `None` if the step is not held.
    pub async fn approval(&self) -> Result<Option<Approval>, Halted> {
        let run = &self.run;
        let key = approval_key(run.handled.id, run.handled.trace.trace, self.step);
        loop {
            let signalled = run.port.signalled.notified();
            let approval = match run
                .or_halt(run.port.own_keys().get(&key))?
                .map(Approval::without_content)
                .filter(|approval| !approval.is_closed)
            {
                Some(approval) if approval.state == ApprovalState::Pending => approval,
                None => return Ok(None),
                decided => {
                    // SECURITY: an actor can read a decision before its commit, which may be lost.
                    run.state().core.require_commit();
                    return run.commit().await.map(|()| decided);
                }
            };
            if approval.expires_ms() <= run.now_ms() {
                self.expire().await?;
                continue;
            }
            let _waiting = self.waiting(
                format!("approval {}", approval.id()),
                approval.expires_ms(),
                Some(WakeCondition::Decided(approval.index_key())),
            );
            tokio::select! {
                () = signalled => {}
                () = run.sleep_until(approval.expires_ms()) => {}
            }
        }
    }

    /// Ends its approval, unless a decision comes first.
    async fn expire(&self) -> Result<(), Halted> {
        let ended = self.run.end_approval(self.step, ApprovalState::Expired);
        self.run.or_halt(ended.await).map(drop)
    }

    /// Notes that its approved call leaves now.
    pub fn use_approval(&self) {
        self.run.tasks.state().approved.insert(self.step);
    }

    /// Calls another agent. `nth` counts the run's equal requests from 1. A durable one with `reply-by` may take longer than `wait`.
    pub async fn ask(
        &self,
        request: NewMessage,
        nth: u32,
        wait: Duration,
    ) -> Result<CallResult, Halted> {
        let run = &self.run;
        let _asking = run.tasks.asking.read().await;
        let is_durable = request.delivery != Some(Delivery::AtMostOnce);
        let named = is_durable.then(|| {
            Journal(run.port.own_keys()).name_in_run(
                &run.handled,
                &Asked::of(&run.handled, &request),
                nth,
            )
        });
        let named = run.or_halt(named.transpose())?;
        let left = request.reply_by.map_or(wait, |by_ms| {
            Duration::from_millis(by_ms.saturating_sub(run.now_ms()))
        });
        let long_wait = request
            .reply_by
            .zip(named.clone())
            .map(|(by_ms, (name, _))| (format!("reply of {}", request.receiver), by_ms, name));
        let waits = async {
            sleep(USUAL_REPLY).await;
            let _waiting = long_wait.map(|(text, by_ms, name)| {
                self.waiting(text, by_ms, Some(WakeCondition::Replied(name)))
            });
            pending().await
        };
        let timeout = left.min(if is_durable { REPLY_WAIT_MAX } else { wait });
        run.tasks.state().unsettled_requests += 1;
        let result = tokio::select! {
            biased;
            () = run.halted.cancelled() => return Err(Halted),
            result = Caller::new(&run.gateway, &run.port, &run.handled, true).call_as_task(request, named, timeout) => result,
            never = waits => never,
        };
        let result = result.map_err(|fault| run.halt(fault))?;
        run.tasks.state().unsettled_requests -= 1;
        Ok(result)
    }
}
