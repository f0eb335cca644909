//! Durable messages of agents that wait only in the ledger, because their receiver's mailbox is full.
//!
//! An operator repeats a message that was refused, and another node does so too. The reaction of an agent is committed by
//! then, so its message must wait. The limit keeps agents that answer each message with two from filling the disk, and the
//! memory: messages behind one that is retried wait there.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::envelope::Envelope;

/// Bytes that may wait for one agent.
const BYTES_MAX: usize = 32 << 20;
/// What a message counts besides its content, which limits their number to 8,192.
const MESSAGE_BYTES: usize = 4_096;

/// The size of the messages that were stored for an agent without a place in its mailbox, since it has last caught up.
#[derive(Debug, Default)]
pub(crate) struct Backlog(AtomicUsize);

impl Backlog {
    /// Whether another message may wait.
    pub(super) fn has_room(&self) -> bool {
        self.0.load(Relaxed) < BYTES_MAX
    }

    pub(super) fn add(&self, envelope: &Envelope) {
        let handed_on = envelope.handed_on.as_ref().map_or(0, |bytes| bytes.len());
        let bytes = MESSAGE_BYTES + envelope.content.len() + handed_on;
        self.0.fetch_add(bytes, Relaxed);
    }

    /// The agent has handled all of them.
    pub(crate) fn clear(&self) {
        // Called after each message. A write would take the line from the caches of the senders.
        if self.0.load(Relaxed) > 0 {
            self.0.store(0, Relaxed);
        }
    }
}
