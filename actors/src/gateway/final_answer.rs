//! The answer with which the runtime ends a message. If an agent sent that message durably, the answer is durable too and is
//! stored in the same settlement: otherwise the agent would never learn the result if it is stopped or its node is down.

use std::sync::Arc;

use caxton_capabilities::{Address, AgentId, MessageId, Principal};
use futures_util::future::join_all;

use super::{Home, core::RouteRequest, handle::Gateway, repeated::replied};
use crate::{
    envelope::{Budget, Delivery, Envelope, Performative},
    ports::{EntityQuery, EntityRef, remote::OutboxId},
};

/// Answers that share a flush.
const STORED_AT_ONCE: usize = 256;
/// Most messages that are answered when their receiver is removed: more than clients wait for, at about 1 KB each.
const ANSWERS_MAX: usize = 4_096;
/// Messages that are read at once, with their contents.
const PENDING_PAGE: usize = 16;

/// An answer that is sent after the settlement of the message that it ends.
pub(crate) struct FinalAnswer {
    envelope: Arc<Envelope>,
    asked: MessageId,
    /// The home whose ledger stores it.
    home: Arc<Home>,
    /// The agent or the outbox for which the ledger stores it; `None` if it is not durable.
    stored_under: Option<AgentId>,
    /// The request with an idempotency key that it replies to.
    request: Option<MessageId>,
}

impl FinalAnswer {
    pub(crate) const fn envelope(&self) -> &Arc<Envelope> {
        &self.envelope
    }

    pub(crate) fn receiver(&self) -> &Principal {
        &self.envelope.receiver
    }

    pub(crate) fn with_budget(mut self, budget: Option<Box<Budget>>) -> Self {
        Arc::make_mut(&mut self.envelope).budget = budget;
        self
    }

    /// The answer as an outgoing message of a settlement.
    pub(crate) fn outgoing(&self) -> Option<(AgentId, Arc<Envelope>)> {
        Some((self.stored_under?, Arc::clone(&self.envelope)))
    }

    /// The answer as a reply of a settlement.
    pub(crate) fn reply(&self) -> Option<(MessageId, Arc<Envelope>)> {
        Some((self.request?, Arc::clone(&self.envelope)))
    }
}

impl Gateway {
    /// The answer that ends `asked` in the ledger of `home`; `None` if its sender waits for none.
    pub(crate) fn final_answer(
        &self,
        home: &Arc<Home>,
        asked: &Envelope,
        performative: Performative,
        kind: &'static str,
        reason: &str,
    ) -> Option<FinalAnswer> {
        let mut envelope = self.runtime_answer(asked, performative, kind, reason)?;
        let stored_under = (asked.sender.as_agent())
            .filter(|_| asked.delivery == Delivery::AtLeastOnce)
            .and_then(|sender| self.queue_for_answer(home, sender, &envelope));
        if stored_under.is_some() {
            Arc::make_mut(&mut envelope).delivery = Delivery::AtLeastOnce;
        }
        Some(FinalAnswer {
            request: replied(asked, &envelope),
            envelope,
            asked: asked.id,
            home: Arc::clone(home),
            stored_under,
        })
    }

    /// The agent or the outbox for which the ledger stores `answer`; `None` if the agent was removed.
    fn queue_for_answer(
        &self,
        home: &Arc<Home>,
        agent: &Address,
        answer: &Envelope,
    ) -> Option<AgentId> {
        match self.0.routes.get(agent) {
            Some(port) if Arc::ptr_eq(&port.home, home) && !port.is_leaving() => Some(port.id),
            Some(_) | None => Some(
                OutboxId::for_message(answer)
                    .filter(|_| self.exists(agent))?
                    .id,
            ),
        }
    }

    /// Failures for the senders whose messages, up to the sequence `last`, wait for a receiver that is about to be removed: they may wait
    /// for a reply. Only the answers are kept, because contents can be large.
    pub(crate) async fn answers_to_waiting(
        &self,
        home: &Arc<Home>,
        receiver: AgentId,
        last: u64,
        reason: &str,
    ) -> Vec<FinalAnswer> {
        let (mut answers, mut after) = (Vec::new(), 0);
        while answers.len() < ANSWERS_MAX
            && after < last
            && let Ok(page) = home.ledger().pending(receiver, after, PENDING_PAGE)
            && let Some(end) = page.last()
        {
            after = end.sequence;
            let (act, kind) = (Performative::Failure, "agent-removed");
            let waiting = page.iter().filter(|asked| asked.sequence <= last);

            answers.extend(
                waiting.filter_map(|asked| {
                    self.final_answer(home, &asked.envelope, act, kind, reason)
                }),
            );
            // More than 65,536 messages can wait, and other tasks need this thread.
            tokio::task::yield_now().await;
        }
        answers
    }

    /// The same for an agent and all its entities.
    pub(crate) async fn answers_to_removed(
        &self,
        home: &Arc<Home>,
        agent: AgentId,
    ) -> Vec<FinalAnswer> {
        let entities = home
            .ledger()
            .find_entities(agent, EntityQuery::Pending, None, ANSWERS_MAX);
        let mut receivers = vec![agent];
        receivers.extend(
            entities
                .unwrap_or_default()
                .ids
                .into_iter()
                .map(|id| EntityRef { agent, id }.key()),
        );
        let mut answers = Vec::new();
        for receiver in receivers {
            answers.extend(
                self.answers_to_waiting(home, receiver, u64::MAX, "the agent was removed")
                    .await,
            );
            if answers.len() >= ANSWERS_MAX {
                break;
            }
        }
        answers
    }

    /// Delivers answers to messages that have ended without a settlement. Those that cannot be stored are dropped.
    pub(crate) async fn store_and_deliver(&self, answers: &[FinalAnswer]) {
        for answers in answers.chunks(STORED_AT_ONCE) {
            let stored = answers.iter().map(async |answer| {
                if let Some((agent, envelope)) = answer.outgoing() {
                    answer.home.ledger().accept(agent, envelope).await.ok()?;
                }
                Some(answer)
            });
            for answer in join_all(stored).await.into_iter().flatten() {
                self.deliver_final(answer);
            }
        }
    }

    /// Delivers an answer whose settlement was written. A stored one is authorized when its receiver takes it.
    pub(crate) fn deliver_final(&self, answer: &FinalAnswer) {
        let envelope = &answer.envelope;
        let Some(receiver) = answer.stored_under.and(envelope.receiver.as_agent()) else {
            return self.deliver_answer(envelope, answer.asked);
        };
        let now = self.now();
        if let Ok((permit, _)) = self.route(&RouteRequest::of(envelope), now) {
            self.record_accepted(envelope, &permit, now);
        }
        self.wake(&answer.home, receiver);
    }
}
