//! Keeps the order of a conversation whose messages have both delivery modes.
//!
//! A durable message goes through an outbox, any other directly, which is faster. So a message that follows a durable one
//! goes through the outbox too, while that one has not been offered to the other node. The other way round, the outbox waits
//! for the answers to earlier messages that are not durable: see `unanswered`.

use std::sync::atomic::{AtomicBool, Ordering};

use caxton_capabilities::{AgentId, ConversationId, MessageId, Name, Principal, Recent};

use super::hash;
use crate::{
    envelope::{Delivery, Envelope},
    ports::{COMMON_OUTBOX, remote::outbox_of},
};

/// Conversations with durable messages on their way: some 4 MiB.
const CONVERSATIONS_MAX: usize = 32_768;

/// The last durable message to a receiver.
#[derive(Clone)]
struct Last {
    receiver: Principal,
    id: MessageId,
    /// The node whose outbox has it, unless that is a common one.
    node: Option<Name>,
    /// Whether this node's ledger has it, and not that of a partition.
    is_on_node: bool,
}

/// The last durable message to each receiver, by conversation. A node that restarts forgets those of its pinned agents.
pub(super) struct Unsent {
    last: Recent<ConversationId, Vec<Last>>,
    /// A node that has never used an outbox looks nothing up.
    is_used: AtomicBool,
}

impl Unsent {
    pub(super) fn new() -> Self {
        Self {
            last: Recent::new(CONVERSATIONS_MAX),
            is_used: AtomicBool::new(false),
        }
    }

    /// Whether a durable message of this conversation is on its way to the same receiver.
    pub(super) fn precedes(&self, envelope: &Envelope) -> bool {
        self.last(envelope).is_some()
    }

    /// The node in whose outbox that message waits. Its receiver may have been unpinned since.
    pub(super) fn node_of(&self, envelope: &Envelope) -> Option<Name> {
        self.last(envelope)?.node
    }

    /// The outbox in which that message was to be stored, if it is one of this node's ledger.
    pub(super) fn outbox_on_node(&self, envelope: &Envelope) -> Option<AgentId> {
        let last = self.last(envelope).filter(|last| last.is_on_node)?;
        Some(last.node.as_ref().map_or(COMMON_OUTBOX, outbox_of))
    }

    fn last(&self, envelope: &Envelope) -> Option<Last> {
        if !self.is_used.load(Ordering::Acquire) {
            return None;
        }
        let conversation = envelope.conversation;
        let all = self
            .last
            .get(hash(conversation), |key| *key == conversation)?;
        all.iter()
            .find(|last| last.receiver == envelope.receiver)
            .cloned()
    }

    /// Remembers a message, if it is durable.
    pub(super) fn add(&self, envelope: &Envelope, node: Option<&Name>, is_on_node: bool) {
        if envelope.delivery == Delivery::AtLeastOnce {
            self.is_used.store(true, Ordering::Release);
            self.change(envelope, |all| {
                let before = all
                    .extract_if(.., |last| last.receiver == envelope.receiver)
                    .next();
                let node = node.cloned().or_else(|| before?.node);
                all.push(Last {
                    receiver: envelope.receiver.clone(),
                    id: envelope.id,
                    node,
                    is_on_node,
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
        self.last.update(hash(conversation), conversation, |last| {
            let mut last = last.unwrap_or_default();
            change(&mut last);
            last
        });
    }
}
