//! Keeps the order of a conversation whose messages have both delivery modes.
//!
//! A durable message goes through an outbox, any other directly, which is faster. So a message that follows a durable one
//! goes through the outbox too, while that one has not been offered to the other node.

use caxton_capabilities::{ConversationId, MessageId, Name, Principal, Recent};

use super::hash;
use crate::envelope::{Delivery, Envelope};

/// Conversations with durable messages on their way: some 4 MiB.
const CONVERSATIONS_MAX: usize = 32_768;

/// The last durable message to a receiver.
#[derive(Clone)]
struct Last {
    receiver: Principal,
    id: MessageId,
    /// The node whose outbox has it, unless that is a common one.
    node: Option<Name>,
}

/// The last durable message to each receiver, by conversation. A node that restarts forgets them.
pub(super) struct Unsent(Recent<ConversationId, Vec<Last>>);

impl Unsent {
    pub(super) fn new() -> Self {
        Self(Recent::new(CONVERSATIONS_MAX))
    }

    /// Whether a durable message of this conversation is on its way to the same receiver.
    pub(super) fn precedes(&self, envelope: &Envelope) -> bool {
        self.last(envelope).is_some()
    }

    /// The node in whose outbox that message waits. Its receiver may have been unpinned since.
    pub(super) fn node_of(&self, envelope: &Envelope) -> Option<Name> {
        self.last(envelope)?.node
    }

    fn last(&self, envelope: &Envelope) -> Option<Last> {
        let conversation = envelope.conversation;
        let all = self.0.get(hash(conversation), |key| *key == conversation)?;
        all.iter()
            .find(|last| last.receiver == envelope.receiver)
            .cloned()
    }

    /// Remembers a message, if it is durable.
    pub(super) fn add(&self, envelope: &Envelope, node: Option<&Name>) {
        if envelope.delivery == Delivery::AtLeastOnce {
            self.change(envelope, |all| {
                let before = all
                    .extract_if(.., |last| last.receiver == envelope.receiver)
                    .next();
                let node = node.cloned().or_else(|| before?.node);
                all.push(Last {
                    receiver: envelope.receiver.clone(),
                    id: envelope.id,
                    node,
                });
            });
        }
    }

    /// Forgets a message that has left its outbox.
    pub(super) fn remove(&self, envelope: &Envelope) {
        self.change(envelope, |last| last.retain(|last| last.id != envelope.id));
    }

    /// Forgets all messages to a receiver that accepts none now. Later ones are refused and do not fill the outbox.
    pub(super) fn remove_all(&self, envelope: &Envelope) {
        self.change(envelope, |last| {
            last.retain(|last| last.receiver != envelope.receiver);
        });
    }

    fn change(&self, envelope: &Envelope, change: impl FnOnce(&mut Vec<Last>)) {
        let conversation = envelope.conversation;
        self.0.update(hash(conversation), conversation, |last| {
            let mut last = last.unwrap_or_default();
            change(&mut last);
            last
        });
    }
}
