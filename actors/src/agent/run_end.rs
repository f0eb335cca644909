//! The end of a run: its record, its steps and its result are committed with the end of its message.

use std::sync::Arc;

use caxton_capabilities::{Digest, MessageId, Principal};
use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::Job,
    journal::{Journal, Run, steps_of},
    room::has_room_for_history,
    run::Role,
};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{AgentPort, FinalAnswer, Gateway, Prepared, Refusal},
    labels,
    new_message::{NewMessage, ProtocolChoice},
    own_keys::Writes,
    ports::{CallFailure, LedgerError, Mark, ProgramFailure},
    runs::{
        Approval, ApprovalState, CANCELLED, Cancellation, RunDetails, RunRecord, RunState,
        UnauditedEvent, parts, resolved, retention, signals::approvals, suspension::Suspension,
    },
};

/// The kind and the reason of the answer to a message whose `reply-by` has passed.
const TOO_LATE: &str = "too-late";
pub(super) const REPLY_BY_PASSED: &str = "the reply-by of the message has passed";

/// How a message has ended.
pub(super) enum Ending {
    Reacted,
    Failed(CallFailure),
    Cancelled(CallFailure),
    /// It is no longer needed, such as that of a cancelled timer.
    Skipped,
}

impl Ending {
    /// The last state of its run, and the error.
    fn outcome(self, has_compensated: bool) -> (RunState, Option<CallFailure>) {
        match self {
            Self::Reacted if !has_compensated => (RunState::Succeeded, None),
            Self::Reacted | Self::Skipped => (RunState::Cancelled, None),
            Self::Failed(failure) => (RunState::Failed, Some(failure)),
            Self::Cancelled(failure) => (RunState::Cancelled, Some(failure)),
        }
    }
}

/// Whether `sent` is the last reply to the message of a run.
fn is_result(handled: &Envelope, sent: &Envelope) -> bool {
    sent.receiver == handled.sender
        && sent.conversation == handled.conversation
        && sent.performative != Performative::Agree
}

/// A run whose end is about to be committed.
pub(super) struct EndedRun {
    id: MessageId,
    event: Option<UnauditedEvent>,
}

impl EndedRun {
    /// Only after that commit.
    pub(super) fn report(self, gateway: &Gateway) {
        gateway.audit_committed(self.event);
        gateway.runs().streams.ended(self.id);
    }
}

impl AgentState {
    /// Adds the writes for the end of a run, if the message is one. `sent` has the messages that leave with it.
    pub(super) fn end_run<'a>(
        &self,
        job: &Job,
        ending: Ending,
        sent: impl IntoIterator<Item = &'a Arc<Envelope>>,
        writes: &mut Writes,
    ) -> Result<Option<Box<EndedRun>>, LedgerError> {
        if job.sequence.is_none() || !job.envelope.starts_run() {
            return Ok(None);
        }
        let is_run = self.attempted.is_some() || self.journal_limit(job, Role::Current).is_some();
        if !is_run && !self.may_have_runs {
            return Ok(None);
        }
        let (keys, id) = (self.arguments.port.own_keys(), job.envelope.id);
        let stored = RunRecord::load(keys, id)?;
        if !is_run && stored.is_none() && Cancellation::load(keys, id)?.is_none() {
            return Ok(None);
        }
        let sent: Vec<_> = sent.into_iter().cloned().collect();
        self.write_end(&job.envelope, ending, stored.as_ref(), &sent, writes)
            .map(|ended| Some(Box::new(ended)))
    }

    fn write_end(
        &self,
        handled: &Envelope,
        ending: Ending,
        stored: Option<&RunRecord>,
        sent: &[Arc<Envelope>],
        writes: &mut Writes,
    ) -> Result<EndedRun, LedgerError> {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let (keys, attempt, now_ms) = (port.own_keys(), self.attempted.as_deref(), self.now_ms());
        let begun = attempt
            .map(Run::record)
            .or_else(|| stored.filter(|stored| !stored.state.has_ended()).cloned());
        let (state, failure) = ending.outcome(attempt.is_some_and(Run::is_compensating));
        let record = RunRecord {
            state,
            failure,
            ended_ms: Some(now_ms),
            waits_for: Vec::new(),
            cancellation: Cancellation::load(keys, handled.id)?.or_else(|| attempt?.cancellation()),
            ..begun.unwrap_or_else(|| RunRecord {
                started_ms: now_ms,
                ..RunRecord::queued(handled, &port.address, &self.version)
            })
        };
        record.write(stored, writes);
        // Also if it does not exist yet: it can be committed until this is.
        writes.insert(Cancellation::key(handled.id), None);
        if stored.is_some_and(|stored| stored.state == RunState::Waiting) {
            Suspension::delete(writes);
        }
        let mut details = self.authority_of(handled, record.version);
        details.result = sent.iter().find(|one| is_result(handled, one)).cloned();
        if stored.is_some() {
            self.close_steps(handled, state, &mut details, writes)?;
        }
        let parts_bytes = parts::close(attempt.map(|run| &run.parts), keys, handled, sent, writes)?;
        let has_room = has_room_for_history(gateway, &port.address.tenant);
        retention::keep(keys, &record, &details, parts_bytes, has_room, writes)?;
        let (id, event) = (
            record.id,
            gateway.stage_end_event(&record, &details, writes),
        );
        Ok(EndedRun { id, event })
    }

    fn authority_of(&self, handled: &Envelope, version: u64) -> RunDetails {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let callers = handled.callers.iter().cloned().map(Principal::Agent);
        let mut chain: Vec<_> = handled
            .behalf
            .iter()
            .cloned()
            .chain(callers)
            .chain([handled.sender.clone(), handled.receiver.clone()])
            .collect();
        chain.dedup();
        let deployed = self
            .attempted
            .as_ref()
            .map_or(self.version_of(Role::Pinned), |run| &run.version);
        RunDetails {
            content: Some(Digest::of(&handled.content)),
            chain,
            sender_tokens: handled.tokens.clone(),
            agent_tokens: gateway
                .own(&port.address)
                .map(|token| token.ids().to_vec())
                .unwrap_or_default(),
            deployed_by: (deployed.number == version).then(|| deployed.deployed_by.clone()),
            ..RunDetails::default()
        }
    }

    /// Copies the steps, promises and approvals from the journal.
    ///
    /// SECURITY: the replay of a dead letter needs new approvals for all calls that it makes.
    fn close_steps(
        &self,
        handled: &Envelope,
        state: RunState,
        details: &mut RunDetails,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        let (keys, run, trace) = (
            self.arguments.port.own_keys(),
            handled.id,
            handled.trace.trace,
        );
        details.steps = match steps_of(keys, run, trace) {
            Err(LedgerError::Unreadable(_)) if state == RunState::Cancelled => Vec::new(),
            steps => steps?,
        };
        resolved::keep(keys, run, trace, writes)?;
        details.approvals = approvals(keys, run, trace)?;
        for approval in &mut details.approvals {
            if approval.state == ApprovalState::Pending {
                approval.state = ApprovalState::Withdrawn;
                writes.insert(approval.index_key(), None);
            }
            if state == RunState::Failed {
                Approval {
                    is_closed: true,
                    ..approval.clone()
                }
                .write(writes);
            }
        }
        Ok(())
    }

    /// Refuses a message whose `reply-by` has passed. A run that has begun makes another attempt instead, which is cancelled.
    pub(super) async fn expire(&mut self, job: Job) -> Result<(), ActorProcessingErr> {
        let may_be_run = self.may_have_runs && job.sequence.is_some();
        if may_be_run && self.pinned_version(job.envelope.id).await?.is_some() {
            self.run(job).await?;
            self.after_run();
            return Ok(());
        }
        self.refuse(job, Performative::Failure, TOO_LATE, REPLY_BY_PASSED)
            .await
    }

    /// The node's answer for a run that has compensated after its `reply-by`, unless its program has replied.
    pub(super) fn timeout_answer(&mut self, job: &Job, sent: &[Prepared]) -> Option<FinalAnswer> {
        if !self.attempted.as_ref()?.is_compensating()
            || !job.is_late(self.now_ms())
            || sent
                .iter()
                .any(|one| is_result(&job.envelope, &one.envelope))
        {
            return None;
        }
        let answer = self.failure_answer(job, TOO_LATE, REPLY_BY_PASSED)?;
        self.core.answered_by_node(&job.envelope);
        Some(answer)
    }

    fn failure_answer(&self, job: &Job, kind: &'static str, reason: &str) -> Option<FinalAnswer> {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let act = Performative::Failure;
        let answer = gateway.final_answer(&port.home, &job.envelope, act, kind, reason)?;
        Some(answer.with_budget(job.spent.clone()))
    }

    /// The failure of a run that was cancelled before its agent lost its journal. With one, the attempt reads the cancellation.
    pub(super) fn cancellation_without_journal(
        &self,
        job: &Job,
        role: Role,
    ) -> Result<Option<ProgramFailure>, LedgerError> {
        if !self.may_have_runs || job.sequence.is_none() || self.journal_limit(job, role).is_some()
        {
            return Ok(None);
        }
        let request = Cancellation::load(self.arguments.port.own_keys(), job.envelope.id)?;
        Ok(request.map(|request| ProgramFailure::lasting(CANCELLED, request.text())))
    }

    /// Ends a cancelled run without a reaction, and without a dead letter.
    pub(super) async fn end_cancelled(
        &mut self,
        job: &Job,
        fault: &ProgramFailure,
    ) -> Result<(), ActorProcessingErr> {
        self.cancel_asked_runs(job).await?;
        let gateway = self.arguments.gateway.clone();
        // SECURITY: it is the program's own error if that has ended its compensation.
        let reason = if gateway.may_disclose(&self.arguments.port.address, &job.envelope.sender) {
            &fault.reason
        } else {
            &"the run was cancelled".to_owned()
        };
        let answer = if job.is_late(self.now_ms()) {
            self.failure_answer(job, TOO_LATE, REPLY_BY_PASSED)
        } else {
            self.failure_answer(job, CANCELLED, reason)
        };
        let ending = Ending::Cancelled(CallFailure::new(CANCELLED, reason.clone()));
        self.end_as(job, Mark::Done(job.envelope.id), answer.as_ref(), ending)
            .await?;
        gateway.record(
            &job.envelope,
            Step::Failed {
                kind: CANCELLED,
                reason: reason.clone(),
                retry: false,
            },
        );
        if let Some(answer) = answer {
            gateway.deliver_final(&answer);
        }
        Ok(())
    }

    /// Cancels the runs that a cancelled or refused run has asked, as far as its agent may send to them.
    pub(super) async fn cancel_asked_runs(&mut self, job: &Job) -> Result<(), LedgerError> {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        gateway.cancel_runs_asked_by(port, &job.envelope).await
    }
}

impl Gateway {
    /// Sends a cancellation for each unanswered request in the journal of `handled`.
    pub(crate) async fn cancel_runs_asked_by(
        &self,
        port: &AgentPort,
        handled: &Envelope,
    ) -> Result<(), LedgerError> {
        for (run, receiver) in Journal(port.own_keys()).unanswered(handled.id)? {
            let request = NewMessage {
                reply_with: Some(labels::of_cancellation(run)),
                protocol: ProtocolChoice::None,
                ..NewMessage::new(
                    Principal::Agent(port.address.clone()),
                    receiver,
                    Performative::Cancel,
                    Arc::default(),
                )
            };
            if let Ok(prepared) = self.prepare_sent(port, handled, request, self.now())
                && let Err(Refusal::NotDurable(error)) =
                    self.send_call(port, prepared, Writes::new()).await
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn only_a_reaction_without_compensation_succeeds() {
        let error = || CallFailure::new("trap", String::new());
        for (ending, has_compensated, expected) in [
            (Ending::Reacted, false, (RunState::Succeeded, None)),
            (Ending::Reacted, true, (RunState::Cancelled, None)),
            (Ending::Skipped, false, (RunState::Cancelled, None)),
            (
                Ending::Failed(error()),
                true,
                (RunState::Failed, Some(error())),
            ),
            (
                Ending::Cancelled(error()),
                false,
                (RunState::Cancelled, Some(error())),
            ),
        ] {
            assert_eq!(ending.outcome(has_compensated), expected);
        }
    }

    #[test]
    fn result_is_the_last_reply_to_the_sender() {
        let handled = envelope(Uuid::from_u128(1), "acme/caller", "acme/job");
        for (performative, receiver, expected) in [
            (Performative::Inform, "acme/caller", true),
            (Performative::Agree, "acme/caller", false),
            (Performative::Inform, "acme/other", false),
        ] {
            let sent = Envelope {
                performative,
                ..envelope(Uuid::from_u128(2), "acme/job", receiver)
            };
            assert_eq!(is_result(&handled, &sent), expected);
        }
    }
}
