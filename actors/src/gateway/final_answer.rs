//! The answer with which the runtime ends a message. If an agent sent that message durably, the answer is durable too and is
//! stored in the same settlement: otherwise the agent would never learn the result if it is stopped or its node is down.

use std::{mem, sync::Arc};

use caxton_capabilities::{Address, AgentId, MessageId, Principal};
use futures_util::future::try_join_all;

use super::{Home, core::RouteRequest, handle::Gateway, repeated::replied};
use crate::{
    envelope::{Budget, Delivery, Envelope, Performative},
    own_keys::Writes,
    ports::{
        DeadLetter, EntityQuery, EntityRef, LedgerError, Mark, Pending, Settlement,
        remote::OutboxId, unix_ms,
    },
};

/// The kind of the failure, and of the dead letter, of a message whose receiver is removed.
const REMOVED: &str = "agent-removed";
/// Such messages of an agent that share a flush, and the entities whose messages fail at the same time, a page of each.
const FAILED_AT_ONCE: usize = 128;
/// The contents of one receiver's messages that share a flush.
const FAILED_BYTES_MAX: usize = 256 << 10;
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

    /// Ends the messages, up to the sequence `last`, that wait for a receiver that is about to be removed, if their senders expect an
    /// answer and `is_answered` selects them. Each becomes a dead letter in the commit that stores its failure.
    ///
    /// # Errors
    /// The ledger has failed. A full disk is no error, because a removal must be possible then: it stores no answers.
    pub(crate) async fn fail_waiting(
        &self,
        home: &Arc<Home>,
        (receiver, last): (AgentId, u64),
        reason: &str,
        is_answered: impl Fn(&Principal) -> bool,
    ) -> Result<(), LedgerError> {
        let (mut failing, mut bytes, mut after) = (Vec::new(), 0, 0);
        let is_entity = receiver.uuid().as_bytes().first() == Some(&EntityRef::FIRST_BYTE);
        let at_once = if is_entity { 1 } else { FAILED_AT_ONCE };
        // Messages that cannot be read must not prevent the removal either.
        while after < last
            && let Ok(page) = home.ledger().pending(receiver, after, PENDING_PAGE)
            && let Some(end) = page.last()
        {
            after = end.sequence;
            for asked in page.into_iter().filter(|asked| asked.sequence <= last) {
                let answer = self.final_answer(
                    home,
                    &asked.envelope,
                    Performative::Failure,
                    REMOVED,
                    reason,
                );
                if let Some(answer) = answer.filter(|answer| is_answered(answer.receiver())) {
                    bytes += asked.envelope.content.len();
                    failing.push(self.fail_one(receiver, asked, answer, reason));
                }
            }
            if failing.len() >= at_once || bytes >= FAILED_BYTES_MAX {
                try_join_all(mem::take(&mut failing)).await?;
                bytes = 0;
            }
            // More than 65,536 messages can wait, and other tasks need this thread.
            tokio::task::yield_now().await;
        }
        try_join_all(failing).await.map(drop)
    }

    /// The same for an agent and all its entities.
    pub(crate) async fn fail_all_waiting(
        &self,
        home: &Arc<Home>,
        agent: AgentId,
    ) -> Result<(), LedgerError> {
        let fail = |receiver| {
            self.fail_waiting(home, (receiver, u64::MAX), "the agent was removed", |_| {
                true
            })
        };
        fail(agent).await?;
        let (ledger, mut after) = (home.ledger(), None);
        while let Ok(page) = ledger.find_entities(
            agent,
            EntityQuery::Pending,
            after.as_deref(),
            FAILED_AT_ONCE,
        ) {
            let keys = page.ids.into_iter().map(|id| EntityRef { agent, id }.key());
            try_join_all(keys.map(fail)).await?;
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    async fn fail_one(
        &self,
        receiver: AgentId,
        asked: Pending,
        answer: FinalAnswer,
        reason: &str,
    ) -> Result<(), LedgerError> {
        let letter = DeadLetter {
            envelope: asked.envelope,
            at_ms: unix_ms(self.now()),
            attempts: asked.attempts,
            kind: REMOVED.to_owned(),
            reason: format!("{reason} while the message waited for it"),
        };
        let settlement = Settlement {
            agent: receiver,
            entity: None,
            mark: Mark::Dead(letter),
            writes: Writes::new(),
            outgoing: Vec::from_iter(answer.outgoing()),
            replies: Vec::new(),
            refused: Vec::new(),
        };
        match answer.home.ledger().settle(settlement).await {
            Err(LedgerError::DiskFull) if answer.stored_under.is_some() => {}
            Ok(_) | Err(LedgerError::DiskFull) => self.deliver_final(&answer),
            Err(error) => return Err(error),
        }
        Ok(())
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
