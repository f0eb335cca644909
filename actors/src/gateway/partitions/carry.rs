//! Messages that are not durable and wait in mailboxes when their partition gets another leader.
//!
//! SECURITY: the next leader does not verify their tokens again. The former one has a copy of the partition, and could have
//! written their effects itself. Policies and revocations are checked before each is handled.

use std::sync::Arc;

use caxton_capabilities::{ConversationId, MessageId};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    agent::Job,
    entities::Activation,
    envelope::{Delivery, Envelope, Performative, Step},
    gateway::{
        Gateway, Home,
        remote::{in_transit, on_arrival},
    },
    ports::{Carried, CarriedMessage},
};

impl Gateway {
    /// Leaves a message to the next leader of its receiver's partition.
    pub(crate) fn carry(&self, home: &Home, job: &Job, follows: u64) {
        home.carry(Carried::Message(CarriedMessage {
            envelope: in_transit(&job.envelope, || self.now()),
            was_begun: job.attempts > 0,
            follows,
            waiting: self.waiting_in(job.envelope.conversation),
        }));
    }

    /// Tells the next leader where an operator waits in an open conversation.
    pub(crate) fn carry_waiting(&self, home: &Home, conversation: ConversationId) {
        if let Some((operator, node)) = self.waiting_in(conversation) {
            home.carry(Carried::Waiting {
                conversation,
                operator,
                node,
            });
        }
    }

    /// Gives the loaded agents of a partition what its former leader has left. They handle it when the home is opened.
    pub fn deliver_carried(&self, home: &Arc<Home>, carried: Vec<Carried>) {
        for one in carried {
            let message = match one {
                Carried::Message(message) => message,
                Carried::Waiting {
                    conversation,
                    operator,
                    node,
                } => {
                    let unknown = MessageId::from_uuid(Uuid::nil());
                    self.remember_waiting(conversation, unknown, &operator, &node);
                    continue;
                }
            };
            let mut envelope = Arc::unwrap_or_clone(message.envelope);
            on_arrival(&mut envelope, self.now());
            envelope.delivery = Delivery::AtMostOnce;
            let envelope = Arc::new(envelope);
            let port = (envelope.receiver.as_agent()).and_then(|agent| self.0.routes.get(agent));
            let Some(port) = port.filter(|port| Arc::ptr_eq(&port.home, home)) else {
                self.refuse_carried(&envelope, "the agent was removed");
                continue;
            };
            // No entity is evicted before its home is open.
            let entity =
                (envelope.entity()).map(|id| port.with_entity(id, Activation::Urgent, Arc::clone));
            let Ok(port) = entity.unwrap_or(Ok(port)) else {
                self.refuse_carried(&envelope, "the entity cannot be activated");
                continue;
            };
            if let Some((operator, node)) = &message.waiting {
                self.remember_waiting(envelope.conversation, envelope.id, operator, node);
            }
            let Ok(bytes) = port.budget.enter(envelope.content.len()) else {
                self.refuse_carried(&envelope, "too many bytes are in flight to its tenant");
                continue;
            };
            self.record_taken_over(&envelope);
            let mut job = Job::new(envelope, None, Some(bytes), Instant::now());
            job.attempts = u32::from(message.was_begun);
            job.follows = Some(message.follows);
            port.carried().push_back(job);
        }
    }

    /// Answers the sender of a message that was left to the next leader, and is not handled.
    pub fn refuse_carried(&self, envelope: &Envelope, reason: &str) {
        let (kind, reason) = (
            "unreachable",
            format!("the agent's partition has another leader: {reason}"),
        );
        self.answer_for(envelope, Performative::Refuse, kind, &reason);
        self.record(envelope, Step::Refused { kind, reason });
    }
}
