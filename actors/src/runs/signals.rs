//! Signals: cancellations, values of promises and decisions about approvals. They reach a run while its actor is busy, stopped or
//! not in memory.
//!
//! A signal replaces one key of the run, if that is unchanged and the run's message is still pending. So it needs no lock, the first
//! of two wins, and none outlives its run. The run reads these keys; a notification only tells it when.

use std::sync::Arc;

use caxton_capabilities::{Digest, MessageId, Principal, TraceId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Approval, ApprovalState, Decision, FoundRun};
use crate::{
    agent::{AgentMessage, journal_prefix},
    envelope::Envelope,
    gateway::{AgentPort, Gateway},
    own_keys::{OwnKeys, RUNS, Writes, decoded, encoded},
    ports::{EntityEvent, EntityRef, LedgerError, Mark, Settlement, unix_ms},
};

/// The kind of the failures of a cancelled run and of its calls.
pub const CANCELLED: &str = "cancelled";

/// A request to cancel a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cancellation {
    /// An operator, the agent that has asked, or the node at the limit `run_time` or the `reply-by` of the message.
    pub by: Principal,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// One line, which the program and the sender receive. An operator's note is only in the audit log.
    pub reason: String,
    /// Whether the run ends without compensating.
    pub is_forced: bool,
}

impl Cancellation {
    pub(crate) fn key(run: MessageId) -> String {
        format!("{RUNS}cancel/{run}")
    }

    pub(crate) fn load(keys: OwnKeys<'_>, run: MessageId) -> Result<Option<Self>, LedgerError> {
        keys.get(&Self::key(run))
    }

    pub(crate) fn text(&self) -> String {
        let colon = if self.reason.is_empty() { "" } else { ": " };
        let by: &dyn std::fmt::Display = match &self.by {
            Principal::Operator(_) => &"an operator",
            other => other,
        };
        format!("the run was cancelled by {by}{colon}{}", self.reason)
    }
}

/// A signal was not stored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SignalError {
    /// The run's message is settled.
    #[error("the run has ended")]
    Ended,
    /// The secret is wrong, or no promise can have this name.
    #[error("the run has no such promise")]
    UnknownPromise,
    /// A repetition with the same value is no error.
    #[error("the promise is resolved with another value")]
    Resolved,
    /// The value exceeds [`PROMISE_BYTES_MAX`](super::PROMISE_BYTES_MAX), or a storage quota.
    #[error("{0}")]
    TooLarge(String),
    /// The step does not exist, or was not held.
    #[error("the run has no such approval")]
    UnknownApproval,
    /// The approval is not pending.
    #[error("the approval is already {0}")]
    Decided(ApprovalState),
    /// The decision is about another digest.
    #[error("the held call has another digest")]
    OtherContent,
    /// The ledger has failed, or the agent is moving.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
}

fn approval_prefix(run: MessageId, trace: TraceId) -> String {
    format!("{}approval/{trace}/", journal_prefix(run))
}

pub(crate) fn approval_key(run: MessageId, trace: TraceId, step: u32) -> String {
    format!("{}{step:08x}", approval_prefix(run, trace))
}

/// The approvals of an unfinished run, without their contents.
pub(crate) fn approvals(
    keys: OwnKeys<'_>,
    run: MessageId,
    trace: TraceId,
) -> Result<Vec<Approval>, LedgerError> {
    let mut found = Vec::new();
    for key in keys.list(&approval_prefix(run, trace), usize::MAX)? {
        found.extend(keys.get(&key)?.map(Approval::without_content));
    }
    Ok(found)
}

impl AgentPort {
    fn notify_run(&self) {
        self.signalled.notify_waiters();
        // A waiting run is checked after each message, and by each new actor.
        let _full_or_gone = self.mailbox.try_send_control(AgentMessage::Continue);
    }
}

impl Gateway {
    /// Commits what `change` writes after it has read the key. It is called again if another signal was faster.
    pub(super) async fn signal<T: DeserializeOwned, R>(
        &self,
        run: &FoundRun,
        key: &str,
        change: impl Fn(Option<T>, &mut Writes) -> Result<R, SignalError>,
    ) -> Result<R, SignalError> {
        let (ledger, message) = (run.unit.home.ledger(), run.record.id);
        loop {
            let row = ledger.kv_get(run.owner, key)?;
            let is_pending = ledger
                .position_of(message)?
                .is_some_and(|(owner, _)| owner == run.owner);
            if run.unit.is_moving() {
                return Err(LedgerError::Moving.into());
            }
            if !is_pending {
                return Err(SignalError::Ended);
            }
            let mut writes = Writes::new();
            let result = change(
                row.as_deref().map(|row| decoded(key, row)).transpose()?,
                &mut writes,
            )?;
            let mark = Mark::If {
                message,
                key: key.to_owned(),
                value: row.as_deref().map(Digest::of),
            };
            match self.commit_signal(run, mark, writes).await {
                Err(LedgerError::Changed) => {}
                committed => return Ok(committed.map(|()| result)?),
            }
        }
    }

    /// In a task, so that the run is notified also if the client disconnects.
    async fn commit_signal(
        &self,
        run: &FoundRun,
        mark: Mark,
        writes: Writes,
    ) -> Result<(), LedgerError> {
        let (unit, id) = (Arc::clone(&run.unit), run.record.receiver.entity.clone());
        let entity = id
            .clone()
            .map(|id| (EntityRef { agent: unit.id, id }, EntityEvent::Wrote));
        let settled = unit.home.ledger().settle(Settlement {
            agent: run.owner,
            entity,
            ..unit.settlement(mark, writes)
        });
        let notified = self.spawn(async move {
            settled.await?;
            match &id {
                Some(id) => unit.notify_entity(id, |port| port.notify_run()),
                None => unit.notify_run(),
            }
            // The keys may have been copied before this commit, so it is not acknowledged.
            if unit.is_leaving() {
                Err(LedgerError::Deposed)
            } else {
                Ok(())
            }
        });
        notified.await.unwrap_or(Err(LedgerError::Closed))
    }

    /// Requests the cancellation of a run. Only a forced one replaces an earlier one.
    ///
    /// # Errors
    /// See [`SignalError`].
    pub async fn cancel_run(
        &self,
        run: &FoundRun,
        cancellation: &Cancellation,
    ) -> Result<(), SignalError> {
        let key = Cancellation::key(run.record.id);
        self.signal(run, &key, |earlier: Option<Cancellation>, writes| {
            if earlier.is_none_or(|earlier| cancellation.is_forced && !earlier.is_forced) {
                writes.insert(key.clone(), encoded(cancellation));
            }
            Ok(())
        })
        .await
    }

    /// Cancels the run that a message names, if that has the same sender and receiver.
    pub(crate) async fn cancel_for_caller(&self, request: &Envelope) -> Result<(), LedgerError> {
        let unit = request
            .receiver
            .as_agent()
            .and_then(|receiver| self.routes().get(receiver));
        let Some((id, unit)) = request.cancelled_run().zip(unit) else {
            return Ok(());
        };
        let Some((owner, _)) = unit.home.ledger().position_of(id)? else {
            return Ok(());
        };
        let run = self.open_run(&unit.home, owner, id)?;
        // SECURITY: any sender can write the label.
        let is_own = |run: &FoundRun| {
            run.record.sender == request.sender
                && request.receiver.as_agent() == Some(&run.record.receiver)
        };
        let Some(run) = run.filter(is_own) else {
            return Ok(());
        };
        let cancellation = Cancellation {
            by: request.sender.clone(),
            at_ms: unix_ms(self.now()),
            reason: String::new(),
            is_forced: false,
        };
        match self.cancel_run(&run, &cancellation).await {
            Err(SignalError::Ledger(error)) => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Stores a decision about the held call with this digest. The caller MUST have authorized it.
    ///
    /// # Errors
    /// See [`SignalError`].
    pub async fn decide_approval(
        &self,
        run: &FoundRun,
        step: u32,
        digest: Digest,
        decision: &Decision,
    ) -> Result<Approval, SignalError> {
        self.change_approval(run, step, |approval| {
            approval.decide(digest, decision.clone())
        })
        .await
    }

    pub(crate) async fn change_approval(
        &self,
        run: &FoundRun,
        step: u32,
        change: impl Fn(&mut Approval) -> Result<(), SignalError>,
    ) -> Result<Approval, SignalError> {
        let key = approval_key(run.record.id, run.record.trace, step);
        let changed = self.signal(run, &key, |approval: Option<Approval>, writes| {
            let mut approval = approval.ok_or(SignalError::UnknownApproval)?;
            change(&mut approval)?;
            approval.write(writes);
            let has_ended = approval.state != ApprovalState::Pending;
            let event = has_ended.then(|| self.stage_approval_event(&approval, writes));
            Ok((approval, event.flatten()))
        });
        let (approval, event) = changed.await?;
        self.audit_committed(event);
        Ok(approval)
    }
}
