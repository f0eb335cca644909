//! What becomes of a message without a successful reaction: a retry, an answer of the runtime, or a dead letter.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use caxton_capabilities::{ConversationId, Principal};
use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    core::{AfterFault, Job},
    message::AgentMessage,
};
use crate::{
    envelope::{Envelope, Performative, Step},
    gateway::{FinalAnswer, Pause},
    ports::{DeadLetter, LedgerError, Mark, ProgramFailure},
    runs::CANCELLED,
};

impl AgentState {
    fn record_failure(
        &self,
        envelope: &Arc<Envelope>,
        waited: Duration,
        fault: &ProgramFailure,
        retry: bool,
    ) {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        port.status.failed.fetch_add(1, Ordering::Relaxed);
        port.count_for_entity(|counters| &counters.failed, 1);
        port.status.recent.add_failure(gateway.now(), waited);
        let kind = fault.kind;
        let reason = gateway.disclosed_reason(&port.address, &Principal::Node, fault);
        port.status.set_error(&format!("{kind}: {reason}"));
        gateway.record(
            envelope,
            Step::Failed {
                kind,
                reason,
                retry,
            },
        );
    }

    /// Counts a failed attempt, and waits for the next one. No other message runs meanwhile.
    pub(super) async fn pause(
        &mut self,
        job: &mut Job,
        fault: &ProgramFailure,
        wait: Duration,
    ) -> Result<(), LedgerError> {
        self.record_failure(&job.envelope, job.since.elapsed(), fault, true);
        job.count_failure(fault);
        let (message, attempts) = (job.envelope.id, job.attempts);
        self.settle(
            Mark::Retry { message, attempts },
            BTreeMap::new(),
            Vec::new(),
            Vec::new(),
        )
        .await?;
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let _paused = port.show_paused(Pause::Retry);
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = port.stopped() => {}
            () = gateway.drained() => {}
            () = port.home.closed() => {}
        }
        Ok(())
    }

    pub(super) async fn fail(
        &mut self,
        job: Job,
        fault: ProgramFailure,
    ) -> Result<(), ActorProcessingErr> {
        // The program may have failed on the keys of a lost reaction.
        if let Err(error) = self.arguments.port.commits.done().await {
            return Err(self.not_durable(&job, error));
        }
        if fault.kind == CANCELLED {
            return self.end_cancelled(&job, &fault).await;
        }
        let gateway = self.arguments.gateway.clone();
        let (envelope, waited) = (Arc::clone(&job.envelope), job.since.elapsed());
        let after = self.core.failed(job, &fault);
        self.record_failure(
            &envelope,
            waited,
            &fault,
            matches!(after, AfterFault::Retry { .. }),
        );
        match after {
            AfterFault::Retry { wait, attempts } => {
                let mark = Mark::Retry {
                    message: envelope.id,
                    attempts,
                };
                self.settle(mark, BTreeMap::new(), Vec::new(), Vec::new())
                    .await?;
                self.retry_after(wait, envelope.conversation);
                Ok(())
            }
            AfterFault::Answer { job, performative } => {
                let agent = &self.arguments.port.address;
                let reason = gateway.disclosed_reason(agent, &envelope.sender, &fault);
                let answer = gateway
                    .final_answer(
                        &self.arguments.port.home,
                        &envelope,
                        performative,
                        fault.kind,
                        &reason,
                    )
                    .map(|answer| answer.with_budget(job.spent.clone()));
                let is_removed = |sender| !gateway.exists(sender);
                let is_unheard = job.sequence.is_some()
                    && (envelope.is_triggered()
                        || envelope.sender.as_agent().is_some_and(is_removed));
                if is_unheard {
                    // The message would vanish without effect, answer or dead letter.
                    return self.give_up(&job, &fault, None).await;
                }

                // Only an agent is sure to receive the answer: a client may have stopped waiting, and the sender of a webhook gets the
                // same answer again. A run keeps its journal for the replay.
                let may_be_unheard = job.sequence.is_some()
                    && answer.as_ref().and_then(FinalAnswer::outgoing).is_none();
                if may_be_unheard || envelope.is_hook() || self.attempted.is_some() {
                    self.give_up(&job, &fault, answer.as_ref()).await?;
                } else {
                    self.end(&job, Mark::Done(envelope.id), answer.as_ref())
                        .await?;
                }
                if let Some(answer) = answer {
                    gateway.deliver_final(&answer);
                }
                Ok(())
            }
            AfterFault::GiveUp(job) => {
                let performative = Performative::Failure;
                let port = &self.arguments.port;
                let reason = gateway.reason_for_sender(port, &envelope.sender, &fault);
                let answer = gateway
                    .final_answer(
                        &self.arguments.port.home,
                        &envelope,
                        performative,
                        fault.kind,
                        &reason,
                    )
                    .map(|answer| answer.with_budget(job.spent.clone()));
                self.give_up(&job, &fault, answer.as_ref()).await?;
                if let Some(answer) = answer {
                    gateway.deliver_final(&answer);
                }
                Ok(())
            }
        }
    }

    pub(super) async fn refuse(
        &mut self,
        job: Job,
        performative: Performative,
        kind: &'static str,
        reason: &str,
    ) -> Result<(), ActorProcessingErr> {
        let gateway = self.arguments.gateway.clone();
        gateway.record(
            &job.envelope,
            Step::Refused {
                kind,
                reason: reason.to_owned(),
            },
        );
        let answer = gateway.final_answer(
            &self.arguments.port.home,
            &job.envelope,
            performative,
            kind,
            reason,
        );
        if self.has_journal && job.sequence.is_some() {
            self.cancel_asked_runs(&job).await?;
        }
        // INVARIANT: a durable message was acknowledged, so it is handled or becomes a dead letter.
        let mark = Mark::Dead(self.dead_letter(&job, kind, reason));
        let ended = self.end(&job, mark, answer.as_ref()).await;
        // A durable message that is not settled is refused again, so its answer waits until then.
        if ended.is_ok() || job.sequence.is_none() {
            if let Some(answer) = answer {
                gateway.deliver_final(&answer);
            }
            gateway.report_to_sender(&job.envelope, kind, reason);
        }
        ended
    }

    /// Drops a message that is no longer needed.
    pub(super) async fn skip(
        &mut self,
        job: Job,
        kind: &'static str,
        reason: &str,
    ) -> Result<(), ActorProcessingErr> {
        let reason = reason.to_owned();
        let step = Step::Refused { kind, reason };
        self.arguments.gateway.record(&job.envelope, step);
        self.end(&job, Mark::Done(job.envelope.id), None).await
    }

    /// Abandons a message that a stopping agent has not started. Nothing is written: the next incarnation finds durable
    /// messages and pending timeout reports in the ledger. Other messages go to the next leader of a
    /// partition, or their senders get an answer.
    pub(super) fn leave(&mut self, job: &Job) {
        self.note_left(job);
        if job.sequence.is_some() || job.overdue.is_some() {
            return;
        }
        let AgentArguments { gateway, port, .. } = &self.arguments;
        if self.is_handed_over() {
            return gateway.carry(&port.home, job, self.last_before(job));
        }
        let (kind, reason) = (
            "stopped",
            "the agent was stopped before it handled the message",
        );

        let step = Step::Refused {
            kind,
            reason: reason.to_owned(),
        };
        gateway.record(&job.envelope, step);
        gateway.answer_for(&job.envelope, Performative::Refuse, kind, reason);
    }

    pub(super) fn dead_letter(&self, job: &Job, kind: &str, reason: &str) -> DeadLetter {
        DeadLetter {
            envelope: Arc::clone(&job.envelope),
            at_ms: self.now_ms(),
            attempts: job.attempts,
            kind: kind.to_owned(),
            reason: reason.to_owned(),
        }
    }

    async fn give_up(
        &mut self,
        job: &Job,
        fault: &ProgramFailure,
        answer: Option<&FinalAnswer>,
    ) -> Result<(), ActorProcessingErr> {
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let reason = gateway.disclosed_reason(&port.address, &Principal::Node, fault);
        let letter = self.dead_letter(job, fault.kind, &reason);
        let mut is_stored = true;
        if job.sequence.is_none() {
            let dead_lettered = self
                .arguments
                .port
                .home
                .ledger()
                .put_dead_letter(letter.clone());
            if let Err(error) = dead_lettered.await {
                tracing::warn!(message_id = %job.envelope.id, %error, "dead letter not stored");
                is_stored = false;
            }
        }
        self.end(job, Mark::Dead(letter), answer).await?;
        if is_stored {
            (self.arguments.gateway).record(&job.envelope, Step::DeadLettered { reason });
        }
        Ok(())
    }

    fn retry_after(&mut self, wait: Duration, conversation: ConversationId) {
        let mailbox = self.arguments.port.mailbox.clone();
        self.timers.spawn(async move {
            tokio::time::sleep(wait).await;
            // A full mailbox only delays the retry.
            while mailbox
                .try_send_control(AgentMessage::RetryDue(conversation))
                .is_err()
            {
                tokio::time::sleep(wait.max(Duration::from_millis(10))).await;
            }
        });
    }
}
