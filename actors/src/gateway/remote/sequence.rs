//! Keeps the order of a conversation whose messages have both delivery modes.
//!
//! A durable message goes through an outbox, any other directly, which is faster. So a message that follows a durable one
//! goes through the outbox too, while that one has not been offered to the other node.

use caxton_capabilities::{ConversationId, MessageId, Principal, Recent};

use super::hash;
use crate::envelope::{Delivery, Envelope};

/// Conversations with durable messages on their way: some 4 MiB.
const CONVERSATIONS_MAX: usize = 32_768;

/// The last durable message to each receiver, by conversation. A node that restarts forgets them.
pub(super) struct Unsent(Recent<ConversationId, Vec<(Principal, MessageId)>>);

impl Unsent {
    pub(super) fn new() -> Self {
        Self(Recent::new(CONVERSATIONS_MAX))
    }

    /// Whether a durable message of this conversation is on its way to the same receiver.
    pub(super) fn precedes(&self, envelope: &Envelope) -> bool {
        let conversation = envelope.conversation;
        let last = self.0.get(hash(conversation), |key| *key == conversation);
        last.is_some_and(|last| last.iter().any(|(to, _)| *to == envelope.receiver))
    }

    /// Remembers a message, if it is durable.
    pub(super) fn add(&self, envelope: &Envelope) {
        if envelope.delivery == Delivery::AtLeastOnce {
            self.change(envelope, |last| {
                last.retain(|(to, _)| *to != envelope.receiver);
                last.push((envelope.receiver.clone(), envelope.id));
            });
        }
    }

    /// Forgets a message that has left its outbox.
    pub(super) fn remove(&self, envelope: &Envelope) {
        self.change(envelope, |last| last.retain(|(_, id)| *id != envelope.id));
    }

    /// Forgets all messages to a receiver that accepts none now. Later ones are refused and do not fill the outbox.
    pub(super) fn remove_all(&self, envelope: &Envelope) {
        self.change(envelope, |last| {
            last.retain(|(to, _)| *to != envelope.receiver);
        });
    }

    fn change(&self, envelope: &Envelope, change: impl FnOnce(&mut Vec<(Principal, MessageId)>)) {
        let conversation = envelope.conversation;
        self.0.update(hash(conversation), conversation, |last| {
            let mut last = last.unwrap_or_default();
            change(&mut last);
            last
        });
    }
}
