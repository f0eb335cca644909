//! Requests that a client repeats with the same idempotency key: nothing is sent again, and the client receives the
//! reply to the first one, stored or still to come.

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{MessageId, Principal};
use tokio::time::Instant;

use super::{
    handle::Gateway,
    order::{Accepted, Refusal},
};
use crate::{
    envelope::{Envelope, Performative},
    ports::{has_idempotency_key, label_id},
};

/// How long the receiver's node may take to confirm or replace a failure that this node has stored.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// Whether a message ends the wait of an operator. After `agree` the result is still to come.
fn is_reply(answer: &Envelope) -> bool {
    matches!(answer.receiver, Principal::Operator(_)) && answer.performative != Performative::Agree
}

/// The request with an idempotency key that `answer` replies to, if any. `cause` is the message whose handling sent it.
pub(crate) fn replied(cause: &Envelope, answer: &Envelope) -> Option<MessageId> {
    if !is_reply(answer) {
        return None;
    }
    let is_direct = cause.sender == answer.receiver
        && cause.conversation == answer.conversation
        && (answer.in_reply_to.is_none() || cause.is_answered_by(answer));
    let request = if is_direct {
        Some(cause.id)
    } else {
        // The reply to an earlier message, which it names.
        answer
            .in_reply_to
            .as_deref()
            .and_then(|label| label.parse().ok())
    };
    request.filter(|id| has_idempotency_key(*id))
}

/// The id of the label by which `answer` names a request that an earlier reaction has handled.
pub(crate) fn labelled(cause: &Envelope, answer: &Envelope) -> Option<MessageId> {
    let label = answer.in_reply_to.as_deref().filter(|_| is_reply(answer))?;
    let is_direct = cause.sender == answer.receiver && cause.is_answered_by(answer);
    (!is_direct).then(|| label_id(&answer.receiver, answer.conversation, label))
}

impl Gateway {
    /// The request that `unsent` repeats, if it was refused only because the agent is busy now or was removed since.
    ///
    /// # Errors
    /// The refusal, if no such request was accepted before or the refusal has another reason.
    pub(super) fn accepted_before(
        &self,
        unsent: &Envelope,
        refusal: Refusal,
    ) -> Result<Accepted, Refusal> {
        let is_about_receiver = matches!(
            refusal,
            Refusal::Busy { .. } | Refusal::UnknownReceiver(_) | Refusal::NotKnownYet(_)
        );
        if !is_about_receiver || !has_idempotency_key(unsent.id) {
            return Err(refusal);
        }
        let first = self.parts().ledger.keyed_request(unsent.id);
        let Some(first) = first.map_err(Refusal::NotDurable)? else {
            return Err(refusal);
        };
        Ok(Accepted {
            id: unsent.id,
            conversation: first.conversation,
            trace: first.trace,
            sequence: None,
            partition: None,
            duplicate: true,
        })
    }

    /// The request that `unsent` repeats, although its receiver is unknown now, and its reply if there is one.
    ///
    /// # Errors
    /// The refusal, if no such request was accepted before; or the receiver may exist again.
    pub(super) async fn sent_to_removed(
        &self,
        unsent: &Arc<Envelope>,
        refusal: Refusal,
    ) -> Result<(Accepted, Option<Arc<Envelope>>), Refusal> {
        let earlier = match self.accepted_before(unsent, refusal) {
            Ok(accepted) => {
                let first = self.parts().ledger.keyed_request(accepted.id);
                let first = first.map_err(Refusal::NotDurable)?;
                (accepted, first.and_then(|first| first.reply))
            }
            Err(refusal) => self.request_of_removed(unsent).await.ok_or(refusal)?,
        };
        // INVARIANT: a restored agent or a successor lacks the effect of that request, and voids its key only in its own ledger.
        match unsent.receiver.as_agent() {
            Some(agent) if !self.is_certainly_absent(agent).await => {
                Err(Refusal::NotKnownYet(unsent.receiver.clone()))
            }
            Some(_) | None => Ok(earlier),
        }
    }

    /// Whether another node may have a later reply than the stored one: the request has failed there, and may have been
    /// replayed since.
    #[must_use]
    pub fn may_be_replaced(&self, reply: &Envelope, receiver: &Principal) -> bool {
        let is_remote =
            |agent| self.0.routes.get(agent).is_none() && self.is_on_running_node(agent);
        reply.sender == Principal::Node && receiver.as_agent().is_some_and(is_remote)
    }

    /// Waits for the reply to a request that was accepted before. `None`: no reply arrived by the deadline.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub(super) async fn reply_to_repeated(
        &self,
        accepted: &Accepted,
        asked: &Envelope,
        mut deadline: Instant,
    ) -> Result<Option<Arc<Envelope>>, Refusal> {
        let first = Arc::new(Envelope {
            conversation: accepted.conversation,
            ..asked.clone()
        });
        // A reply is stored before it is delivered, so one that arrives after this line reaches the ticket, the ledger or
        // both.
        let ticket = self.ticket(&first);
        let request = self.parts().ledger.keyed_request(accepted.id);
        let request = request.map_err(Refusal::NotDurable)?;
        let stored = request.and_then(|request| request.reply);
        if let Some(reply) = &stored {
            if !self.may_be_replaced(reply, &asked.receiver) {
                return Ok(stored);
            }
            deadline = deadline.min(Instant::now() + CONFIRMATION);
        }
        let Some(mut ticket) = ticket else {
            return Ok(stored);
        };
        self.ask_again(&first);
        let answer = tokio::time::timeout_at(deadline, ticket.answer()).await;
        Ok(answer.ok().flatten().or(stored))
    }
}

#[cfg(test)]
mod tests {
    use uuid::{Builder, Uuid};

    use super::*;
    use crate::testing::envelope;

    #[test]
    fn reply_belongs_to_the_request_that_it_answers_or_names() {
        let keyed = Builder::from_custom_bytes([7; 16]).into_uuid();
        let asked = envelope(keyed, "operator:ann", "acme/one");
        let to_ann = |performative| Envelope {
            performative,
            ..envelope(Uuid::from_u128(2), "acme/one", "operator:ann")
        };
        let reply = to_ann(Performative::Inform);
        assert_eq!(replied(&asked, &reply), Some(asked.id));
        assert_eq!(replied(&asked, &to_ann(Performative::Agree)), None);
        let other = envelope(Uuid::from_u128(3), "acme/two", "acme/one");
        assert_eq!(
            replied(&other, &reply),
            None,
            "the cause is another message"
        );
        let named = Envelope {
            in_reply_to: Some(asked.id.to_string().into()),
            ..reply.clone()
        };
        assert_eq!(replied(&other, &named), Some(asked.id));
        let plain = envelope(Uuid::from_u128(4), "operator:ann", "acme/one");
        assert_eq!(replied(&plain, &reply), None, "it has no idempotency key");
    }
}
