//! The size at which a queue of durable messages is full, and the count of those that wait for an offline device or behind a run.
//!
//! A full queue refuses the senders that can repeat their message: clients, devices, callers and outboxes. The reaction of an agent is
//! committed by then, so its messages are still added, and the agent is paused (`pressure`).

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use crate::{
    envelope::Envelope,
    ports::{Pending, QueueSize},
};

/// Bytes that may wait for one agent.
const BYTES_MAX: usize = 32 << 20;
/// What a message counts besides its content, which limits their number to 8,192.
const MESSAGE_BYTES: usize = 4_096;
/// The [`queue_max`](super::AdmissionLimits::queue_max) of a node.
pub const QUEUE_MAX: u64 = (BYTES_MAX / MESSAGE_BYTES) as u64;

fn size(envelope: &Envelope) -> usize {
    let delegated_token = envelope
        .delegated_token
        .as_ref()
        .map_or(0, |bytes| bytes.len());
    MESSAGE_BYTES + envelope.content.len() + delegated_token
}

pub(super) const fn is_full(queue: QueueSize, messages_max: u64) -> bool {
    queue.messages >= messages_max || queue.bytes >= BYTES_MAX as u64
}

/// The durable messages that an actor has found in the ledger since it has stopped reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Tally {
    /// The sequence of the last one.
    #[serde(skip)]
    pub(crate) last: u64,
    messages: usize,
    bytes: usize,
    /// The number of messages that were subtracted.
    removed: usize,
}

impl Tally {
    pub(crate) fn remove(&mut self, envelope: &Envelope) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(size(envelope));
        self.removed += 1;
    }

    /// Whether more messages have left than remain, so that a new count costs less than one read for each that has left.
    pub(crate) const fn is_due_for_recount(&self) -> bool {
        self.removed > self.messages
    }

    pub(crate) fn add(&mut self, pending: &Pending) {
        self.last = pending.sequence;
        self.messages += 1;
        self.bytes += size(&pending.envelope);
    }
}

/// What waits for the device of a remote agent, or behind a waiting run. Only its actor writes this.
#[derive(Debug, Default)]
pub(crate) struct OfflineBacklog {
    messages: AtomicUsize,
    /// It stays set until the agent has caught up. Otherwise each short connection would admit another mailbox of messages.
    is_full: AtomicBool,
}

impl OfflineBacklog {
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub(super) fn messages(&self) -> usize {
        self.messages.load(Relaxed)
    }

    pub(crate) fn set(&self, tally: Tally) {
        self.is_full.store(tally.bytes >= BYTES_MAX, Relaxed);
        self.messages.store(tally.messages, Relaxed);
    }

    /// The device receives them now.
    pub(crate) fn release(&self) {
        self.messages.store(0, Relaxed);
    }

    /// The agent has handled all of them.
    pub(crate) fn clear(&self) {
        if self.is_full() || self.messages() > 0 {
            self.set(Tally::default());
        }
    }
}
