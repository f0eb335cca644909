//! Keeps the order of durable messages that are sent without waiting for each other: after one was not stored, later ones of
//! its page are refused too. A page has one receiver, and the pages on a lane do not overlap.

use caxton_capabilities::{MessageId, Name};

use super::Storing;
use crate::{
    gateway::Gateway,
    ports::remote::{NotDelivered, RemoteMessage},
};

#[derive(Clone, Copy, Debug)]
enum Last {
    /// The ledger has it, and may still refuse it.
    Submitted(MessageId),
    Refused,
}

/// The last durable message of the page that a node is sending.
#[derive(Debug, Default)]
pub struct InboundOrder(Option<Last>);

impl InboundOrder {
    /// The next message begins a page: it is the oldest that its sender has for its receiver.
    pub const fn begin(&mut self) {
        self.0 = None;
    }

    /// Refuses the next message for `reason`. Returns the refusal, as its sender receives it.
    pub fn refuse(&mut self, reason: NotDelivered) -> NotDelivered {
        match self.0.replace(Last::Refused) {
            Some(Last::Refused) => NotDelivered::overtaking(),
            Some(Last::Submitted(_)) | None => reason,
        }
    }

    /// Admits the next message of the node `from`, and begins to store it.
    ///
    /// # Errors
    /// The message was refused, as its sender receives it.
    pub fn store(
        &mut self,
        gateway: &Gateway,
        from: &Name,
        message: RemoteMessage,
    ) -> Result<Storing, NotDelivered> {
        // A caller waits for this reply before it handles any of the others.
        if message.envelope.answered_call().is_some() {
            return gateway.store(from, message, None);
        }
        let id = message.envelope.id;
        let follows = match self.0 {
            Some(Last::Refused) => return Err(NotDelivered::overtaking()),
            Some(Last::Submitted(before)) => Some(before),
            None => None,
        };
        let storing = gateway.store(from, message, follows);
        let last = storing
            .as_ref()
            .map_or(Last::Refused, |_| Last::Submitted(id));
        self.0 = Some(last);
        storing
    }
}
