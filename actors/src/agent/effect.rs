//! Applies the effects of a reaction, and writes the end of a message to the ledger.
//!
//! Durable effects are written first, in one settlement, and become visible afterwards.

use std::{collections::BTreeMap, sync::Arc};

use caxton_capabilities::{AgentId, MessageId, Refusal as Why};
use ractor::ActorProcessingErr;

use super::{
    actor::{AgentArguments, AgentState},
    commits::Commits,
    core::Job,
    entity::take_deletion,
    journal::Journal,
    release::{Reacted, not_durable, refused_message},
    run::Role,
    run_end::Ending,
    subscriptions,
};
use crate::{
    envelope::{Delivery, Envelope, Performative},
    gateway::{FinalAnswer, Prepared, Refusal, labelled, replied},
    new_message::ProtocolChoice,
    own_keys::Writes,
    ports::{
        Acceptance, CallFailure, DeadLetter, LedgerError, Mark, ProgramFailure, Reaction,
        RefusedMessage, Settlement, Usage,
    },
    runs::promises::Arrivals,
    timers::TimerChanges,
};

/// What must happen between the commit of a reaction and its release.
enum AfterCommit {
    ListSubscriptions,
    DeleteEntity,
}

impl AgentState {
    /// Applies a reaction: writes durable effects, and sends its messages when those are committed.
    pub(super) async fn finish(
        &mut self,
        job: Job,
        mut reaction: Reaction,
        usage: Usage,
    ) -> Result<(), ActorProcessingErr> {
        if self
            .attempted
            .as_ref()
            .is_some_and(|run| run.is_compensating())
        {
            Box::pin(self.cancel_asked_runs(&job)).await?;
        }
        let AgentArguments { gateway, port, .. } = &self.arguments;
        let now = gateway.now();
        let is_deleted = take_deletion(port, &mut reaction.sent);
        gateway.order_sent(port, &job.envelope, &mut reaction.sent);
        let mut drafts = Vec::with_capacity(reaction.sent.len());
        for mut draft in reaction.sent {
            if job.spent.is_some() && draft.receiver == job.envelope.sender {
                draft.authority.budget.clone_from(&job.spent);
            }
            let has_no_protocol = draft.protocol == ProtocolChoice::None;
            let AgentArguments { gateway, port, .. } = &self.arguments;
            let mut result = gateway.prepare_sent(port, &job.envelope, draft, now);
            if self.version.is_remote()
                && let Ok(ready) = &result
                && let Err(refusal) = gateway.deny_held_message(port, &ready.envelope)
            {
                result = Err((Arc::clone(&ready.envelope), refusal));
            }
            // The node has admitted the message when the program sent it, and has changed since.
            if let Err((envelope, refusal)) = &result
                && (gateway.is_passing(&port.home, envelope, refusal)
                    || matches!(refusal, Refusal::NotDurable(error) if error.is_outage()))
            {
                let fault = ProgramFailure::unavailable(refusal.to_string());
                drop(drafts);
                (self.instance, self.canary_instance) = (None, None);
                return Box::pin(self.fail(job, fault)).await;
            }
            drafts.push((result, has_no_protocol));
        }
        let mut prepared = Vec::with_capacity(drafts.len());
        let (mut unsent, mut refused) = (Vec::new(), Vec::new());
        for (result, has_no_protocol) in drafts {
            match result {
                Ok(ready) => {
                    let is_apart =
                        has_no_protocol || ready.envelope.conversation != job.envelope.conversation;
                    match self.core.says(&ready.envelope, is_apart) {
                        Ok(()) => prepared.push(ready),
                        Err(illegal) => unsent.push(RefusedMessage {
                            envelope: ready.envelope,
                            kind: "illegal-act",
                            reason: illegal.to_string(),
                        }),
                    }
                }
                Err((envelope, refusal)) => {
                    refused.extend(self.dead_letter_of(&envelope, &refusal));
                    unsent.push(refused_message(envelope, &refusal));
                }
            }
        }
        self.arguments.port.note_sent(&prepared);
        let timeout = self.timeout_answer(&job, &prepared);
        let mut answers: Vec<_> = (unsent.iter())
            .filter_map(|message| self.refusal_of(message))
            .collect();
        // The answers come last, because the acceptances of the others are taken in order.
        let durable: Vec<_> = (prepared.iter().filter_map(Prepared::stored))
            .chain(
                answers
                    .iter()
                    .chain(&timeout)
                    .filter_map(FinalAnswer::outgoing),
            )
            .collect();
        let replies = prepared
            .iter()
            .filter_map(|ready| {
                let request = replied(&job.envelope, &ready.envelope)
                    .or_else(|| labelled(&job.envelope, &ready.envelope))?;
                Some((request, Arc::clone(&ready.envelope)))
            })
            .chain(timeout.as_ref().and_then(FinalAnswer::reply))
            .collect();
        let mark = job
            .sequence
            .map_or(Mark::None, |_| Mark::Done(job.envelope.id));
        let mut writes = reaction.writes;
        self.close(&job, &mark, reaction.timers, &mut writes)?;
        let sent = prepared.iter().map(|ready| &ready.envelope);
        let sent = sent.chain(timeout.as_ref().map(FinalAnswer::envelope));
        let run = self.end_run(&job, Ending::Reacted, sent, &mut writes)?;
        answers.extend(timeout);
        subscriptions::write(&reaction.subscriptions, &mut writes);
        let settlement = self.settlement(mark, writes, durable, replies, refused);
        let settlement = self.with_record(settlement, is_deleted);
        let reacted = Reacted {
            job,
            usage,
            prepared,
            unsent,
            answers,
            run,
        };
        let after = if is_deleted {
            Some(AfterCommit::DeleteEntity)
        } else {
            (!reaction.subscriptions.is_empty()).then_some(AfterCommit::ListSubscriptions)
        };
        let AgentArguments { gateway, port, .. } = &self.arguments;
        if settlement.is_none() && port.commits.are_done() {
            reacted.release(gateway, port, Vec::new(), now);
            return Ok(());
        }
        // The device of a remote agent receives its next message only after the commit.
        if after.is_none()
            && !self.version.is_remote()
            && reacted.may_overlap()
            && let Some(follows) = port.commits.room_for(&reacted)
        {
            let ledger = port.home.ledger();
            let early = (settlement.as_ref()).and_then(|one| ledger.settle_early(one, follows));
            if early.is_some() || settlement.is_none() {
                Commits::add(gateway, port, reacted, early);
                return Ok(());
            }
        }
        Box::pin(self.commit(reacted, settlement, after)).await
    }

    /// Waits for the commit of a reaction, and releases it.
    async fn commit(
        &mut self,
        reacted: Reacted,
        settlement: Option<Settlement>,
        after: Option<AfterCommit>,
    ) -> Result<(), ActorProcessingErr> {
        let acceptances = match self.write_if_any(settlement).await {
            Ok(acceptances) => acceptances,
            // No supervisor gives an entity up, so it would repeat the reaction without end.
            Err(error @ LedgerError::Quota { .. }) if self.arguments.port.entity.is_some() => {
                let fault = ProgramFailure::lasting("quota", error.to_string());
                self.fail(reacted.job, fault).await?;
                return Err(error.into());
            }
            Err(error) => return Err(self.not_durable(&reacted.job, error)),
        };
        // Read before the deletion of an entity, so that its erasure covers the messages of this reaction.
        let now = self.arguments.gateway.now();
        let finished = match after {
            Some(AfterCommit::ListSubscriptions) => self.list_subscriptions().await,
            Some(AfterCommit::DeleteEntity) => self.finish_deletion().await,
            None => Ok(()),
        };
        let AgentArguments { gateway, port, .. } = &self.arguments;
        reacted.release(gateway, port, acceptances, now);
        Ok(finished?)
    }

    /// Adds the writes of the runtime for a message that ends with `mark`: its journal and its timers.
    fn close(
        &mut self,
        job: &Job,
        mark: &Mark,
        timers: TimerChanges,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if let (Some(counted), Some(sequence)) = (&mut self.counted, job.sequence) {
            counted.remove(sequence, &job.envelope);
        }
        let journal = Journal(self.arguments.port.own_keys());
        // Also if it does not exist yet: an early value of a promise can be committed until this is.
        if let Mark::Done(id) = mark
            && job.envelope.starts_run()
            && (self.attempted.is_some() || self.journal_limit(job, Role::Current).is_some())
        {
            writes.insert(Arrivals::key(*id), None);
        }
        match mark {
            Mark::Done(id) if self.has_journal && job.attempts > 0 => {
                journal.forget_failed(*id, writes)?
            }
            Mark::Done(id) if self.has_journal => journal.forget(id, writes)?,
            Mark::Dead(letter) if self.has_journal => journal.dead_letter(letter, writes)?,
            Mark::None
            | Mark::Done(_)
            | Mark::Retry { .. }
            | Mark::Dead(_)
            | Mark::If { .. }
            | Mark::IfKept(_) => {}
        }
        self.change_timers(&job.envelope, timers, writes)
    }

    /// The dead letter of a durable message that was refused at the commit of its reaction, as it would get one in an outbox. A lack of
    /// room is never the reason: then the message waits.
    fn dead_letter_of(&self, envelope: &Arc<Envelope>, refusal: &Refusal) -> Option<DeadLetter> {
        // The publisher of a copy receives no answer.
        let is_copy = envelope.topic().is_some();
        let is_kept = match refusal {
            // SECURITY: a replay asks the policies and revocations again, but not the token. And a sender without authority must not
            // place its content among the dead letters of another tenant.
            Refusal::Denied(denied) => {
                is_copy
                    && matches!(
                        denied.refusal,
                        Why::Restricted(_) | Why::NoRule | Why::Forbidden(_) | Why::Undecided(_)
                    )
            }
            Refusal::NotAccepted { .. } | Refusal::Unsigned(_) | Refusal::TooLarge { .. } => {
                is_copy
            }
            // A publication is only for those who are there to receive it.
            Refusal::UnknownReceiver(_) | Refusal::NoEntities(_) => !is_copy,
            _ => true,
        };
        if !is_kept || envelope.delivery != Delivery::AtLeastOnce {
            return None;
        }
        let (AgentArguments { gateway, port, .. }, mut envelope) =
            (&self.arguments, Arc::clone(envelope));
        if envelope.tokens.is_empty() {
            // So that a revocation of the publisher's token applies to a replay.
            Arc::make_mut(&mut envelope).tokens = gateway.own(&port.address).ok()?.ids().to_vec();
        }
        Some(DeadLetter {
            envelope,
            at_ms: self.now_ms(),
            attempts: 0,
            kind: refusal.kind().to_owned(),
            reason: refusal.to_string(),
        })
    }

    fn refusal_of(&self, message: &RefusedMessage) -> Option<FinalAnswer> {
        let (gateway, kind) = (&self.arguments.gateway, message.kind);
        gateway.final_answer(
            &self.arguments.port.home,
            &message.envelope,
            Performative::Refuse,
            kind,
            &message.reason,
        )
    }

    /// Ends a message without a reaction. This is written to the ledger if the message is durable or changed a
    /// stored conversation. `answer` is the runtime's answer to its sender.
    pub(super) async fn end(
        &mut self,
        job: &Job,
        mark: Mark,
        answer: Option<&FinalAnswer>,
    ) -> Result<(), ActorProcessingErr> {
        let ending = match &mark {
            Mark::Dead(letter) => {
                Ending::Failed(CallFailure::new(&letter.kind, letter.reason.clone()))
            }
            _ => Ending::Skipped,
        };
        self.end_as(job, mark, answer, ending).await
    }

    /// The same, with the end of its run.
    pub(super) async fn end_as(
        &mut self,
        job: &Job,
        mark: Mark,
        answer: Option<&FinalAnswer>,
        ending: Ending,
    ) -> Result<(), ActorProcessingErr> {
        let mark = job.sequence.map_or(Mark::None, |_| mark);
        if answer.is_some() {
            self.core.answered_by_node(&job.envelope);
        }
        let outgoing = Vec::from_iter(answer.and_then(FinalAnswer::outgoing));
        let replies = Vec::from_iter(answer.and_then(FinalAnswer::reply));
        let mut writes = Writes::new();
        self.close(job, &mark, TimerChanges::new(), &mut writes)?;
        let run = self.end_run(job, ending, answer.map(FinalAnswer::envelope), &mut writes)?;
        let settlement = self.settlement(mark, writes, outgoing, replies, Vec::new());
        self.write_if_any(settlement).await?;
        if let Some(run) = run {
            run.report(&self.arguments.gateway);
        }
        Ok(())
    }

    pub(super) async fn settle(
        &mut self,
        mark: Mark,
        writes: BTreeMap<String, Option<Vec<u8>>>,
        outgoing: Vec<(AgentId, Arc<Envelope>)>,
        replies: Vec<(MessageId, Arc<Envelope>)>,
    ) -> Result<Vec<Acceptance>, LedgerError> {
        let settlement = self.settlement(mark, writes, outgoing, replies, Vec::new());
        self.write_if_any(settlement).await
    }

    async fn write_if_any(
        &mut self,
        settlement: Option<Settlement>,
    ) -> Result<Vec<Acceptance>, LedgerError> {
        match settlement {
            Some(settlement) => self.write(settlement).await,
            None => self
                .arguments
                .port
                .commits
                .done()
                .await
                .map(|()| Vec::new()),
        }
    }

    /// The durable effects of a message, with changes of conversations; `None` if there are none.
    fn settlement(
        &mut self,
        mark: Mark,
        mut writes: BTreeMap<String, Option<Vec<u8>>>,
        outgoing: Vec<(AgentId, Arc<Envelope>)>,
        replies: Vec<(MessageId, Arc<Envelope>)>,
        refused: Vec<DeadLetter>,
    ) -> Option<Settlement> {
        writes.extend(self.core.conversation_writes());
        let is_empty =
            writes.is_empty() && outgoing.is_empty() && replies.is_empty() && refused.is_empty();
        // Without a lease the reaction may have read old keys, and only a commit shows that it has not.
        if mark == Mark::None && is_empty && self.arguments.port.home.ledger().is_leased() {
            return None;
        }
        Some(Settlement {
            outgoing,
            replies,
            refused,
            ..self.arguments.port.settlement(mark, writes)
        })
    }

    /// Commits a settlement, after all earlier reactions.
    pub(super) async fn write(
        &mut self,
        settlement: Settlement,
    ) -> Result<Vec<Acceptance>, LedgerError> {
        self.arguments.port.commits.done().await?;
        let ledger = self.arguments.port.home.ledger();
        let settled = ledger.settle(settlement).await;
        let status = &self.arguments.port.status;
        status.note_outage(settled.as_ref().err());
        settled
    }

    pub(super) fn not_durable(&self, job: &Job, error: LedgerError) -> ActorProcessingErr {
        not_durable(&self.arguments.gateway, &self.arguments.port, job, &error);
        error.into()
    }
}
