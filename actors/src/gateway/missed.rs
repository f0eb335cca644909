//! Durable messages that did not reach the mailbox of their receiver: it was full, or the actor did not run. The agent reads them from
//! the ledger.
//!
//! INVARIANT: whoever puts something into the mailbox adds the sequence of the last missed message, and the agent reads the ledger
//! only up to that one. So a missed message neither overtakes an earlier one in the mailbox, nor is it overtaken by a later one.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use super::AgentPort;
use crate::{agent::AgentMessage, ports::LedgerError, supervision::TrySendError};
use caxton_capabilities::EntityId;

/// The missed messages of one agent.
#[derive(Debug, Default)]
pub(crate) struct Missed {
    last: AtomicU64,
    /// Whether the agent may not have been told of all of them.
    is_untold: AtomicBool,
}

impl Missed {
    /// The sequence of the last one.
    pub(crate) fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// Notes a message without waking the agent, which MUST be handling another one: it looks for missed messages after each.
    pub(crate) fn note(&self, sequence: u64) {
        self.last.fetch_max(sequence, Ordering::AcqRel);
    }

    fn tell_later(&self) {
        self.is_untold.store(true, Ordering::Release);
    }
}

impl AgentPort {
    /// Makes the agent read its messages up to `sequence` from the ledger.
    pub(crate) fn miss(&self, sequence: u64) {
        self.missed.note(sequence);
        let message = AgentMessage::CatchUp(self.missed.last());
        // A full mailbox is harmless: the agent looks for missed messages after each one.
        if let Err(TrySendError::Gone(_)) = self.mailbox.try_send_control(message) {
            self.missed.tell_later();
        }
    }

    /// The same for a message to this agent or one of its entities, which may have been evicted since the message was admitted.
    pub(super) fn miss_message(self: &Arc<Self>, entity: Option<&EntityId>, sequence: u64) {
        let agent = self.entity.as_ref().map_or(self, |entity| &entity.shard);
        match entity {
            Some(id) => agent.notify_entity(id, |port| {
                // The entity may have been activated again, and repeat the call that this message answers.
                port.awaiting.wake();
                port.miss(sequence);
            }),
            None => self.miss(sequence),
        }
    }

    /// Makes the agent read all messages that are stored for it now.
    pub(super) fn wake(&self) {
        self.awaiting.wake();
        match self.home.ledger().last_pending(self.id) {
            Ok(sequence) => self.miss(sequence),
            Err(_) => self.missed.tell_later(),
        }
    }

    /// Nudges an agent that runs, if that was not possible before.
    pub(super) fn wake_if_untold(&self) {
        let is_untold = &self.missed.is_untold;
        if is_untold.load(Ordering::Acquire)
            && self.is_up()
            && is_untold.swap(false, Ordering::AcqRel)
        {
            self.wake();
        }
    }

    /// Notes that the actor that starts has missed all pending messages. Returns the sequence of the last one.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn miss_all(&self) -> Result<u64, LedgerError> {
        let sequence = self.home.ledger().last_pending(self.id)?;
        self.missed.last.fetch_max(sequence, Ordering::AcqRel);
        self.missed.tell_later();
        self.pressure.set_called(sequence > 0);
        Ok(sequence)
    }
}
