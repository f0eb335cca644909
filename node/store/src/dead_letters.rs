//! Dead letters, as operators search, replay and delete them. `letters` and `read_letters` do the work.

use std::sync::Arc;

use caxton_actors::{
    envelope::Envelope,
    ports::{Acceptance, DeadLetter, LedgerError},
};
use caxton_capabilities::{Address, AgentId, EntityId, MessageId, Name, TenantId};
use futures_util::future::BoxFuture;

use super::{
    handle::StoredLedger,
    queue::WAITING_MAX,
    store::SMALL_BYTES,
    tables::{agent_key, message_key},
};

/// Selects dead letters. `None` matches all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeadLetterFilter {
    /// The tenant of the receiver.
    pub tenant: Option<TenantId>,
    /// The receiver's name inside its tenant.
    pub agent: Option<Name>,
    /// The id of the receiving entity.
    pub entity: Option<EntityId>,
    /// The kind of failure.
    pub kind: Option<String>,
    /// The earliest time of the failure: milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// The latest time of the failure, included.
    pub until_ms: Option<u64>,
}

impl DeadLetterFilter {
    /// Whether `letter` matches.
    #[must_use]
    pub fn admits(&self, letter: &DeadLetter) -> bool {
        let receiver = letter.envelope.receiver.as_agent();
        let tenant = self
            .tenant
            .as_ref()
            .is_none_or(|wanted| receiver.is_some_and(|of| of.tenant == *wanted));
        let agent = self
            .agent
            .as_ref()
            .is_none_or(|wanted| receiver.is_some_and(|of| of.agent == *wanted));
        tenant
            && agent
            && (self.entity.is_none() || receiver.is_some_and(|of| of.entity == self.entity))
            && self.since_ms.is_none_or(|since| letter.at_ms >= since)
            && self.until_ms.is_none_or(|until| letter.at_ms <= until)
            && self
                .kind
                .as_ref()
                .is_none_or(|wanted| letter.kind == *wanted)
    }
}

/// A position in the list of dead letters, which is sorted from the newest to the oldest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadLetterCursor {
    /// When the message became a dead letter, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Its message.
    pub message: MessageId,
}

impl DeadLetterCursor {
    /// The position of `letter`.
    #[must_use]
    pub fn of(letter: &DeadLetter) -> Self {
        Self {
            at_ms: letter.at_ms,
            message: letter.envelope.id,
        }
    }
}

/// The place of a dead letter in the order in which they were stored. Ids do not have that order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ScanCursor {
    /// When the message became a dead letter, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The sequence of that change.
    pub sequence: u64,
}

/// A part of a search for dead letters, from the oldest to the newest. Its work is bounded, so it can contain no letter
/// although later parts do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeadLetterScan {
    /// The letters that match, without their messages.
    pub found: Vec<FoundLetter>,
    /// The position of the last letter that was examined; `None` if there are no more.
    pub next: Option<ScanCursor>,
}

/// A dead letter that matches a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundLetter {
    /// Its message.
    pub message: MessageId,
    /// The receiver, if it is an agent.
    pub receiver: Option<Address>,
    /// When it has failed, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The message of a dead letter that was queued again.
#[derive(Clone, PartialEq, Debug)]
pub struct Replayed {
    /// Its new position in the queue.
    pub acceptance: Acceptance,
    /// The message as it is stored, which is now durable.
    pub envelope: Arc<Envelope>,
}

impl StoredLedger {
    /// At most `limit` dead letters that match `filter`, the newest first, starting behind `after`. Content whose key this node
    /// lacks is empty, so that one tenant's key does not hide the letters of all.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<DeadLetterCursor>,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, LedgerError> {
        let mut found = self.read(|reader| reader.dead_letters(filter, after, limit))?;
        for letter in &mut found {
            if self.sealing.open_message(&mut letter.envelope).is_err() {
                Arc::make_mut(&mut letter.envelope).content = Arc::default();
            }
        }
        Ok(found)
    }

    /// Searches dead letters from the oldest to the newest, starting behind `after`: at most `limit` letters, and a
    /// bounded part of all. Blocks for up to some hundred milliseconds.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn scan_dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<ScanCursor>,
        limit: usize,
    ) -> Result<DeadLetterScan, LedgerError> {
        self.read(|reader| reader.scan_dead_letters(filter, after, limit))
    }

    /// Deletes the dead letters of these messages. Returns how many there were. Other writes wait meanwhile, about
    /// 10 µs for each.
    pub fn purge_dead_letters(
        &self,
        messages: &[MessageId],
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let ids: Vec<_> = messages.iter().copied().map(message_key).collect();
        let bytes = SMALL_BYTES.saturating_mul(ids.len().max(1));
        self.submit(bytes, WAITING_MAX, move |group| group.purge(&ids))
    }

    /// The dead letter of a message.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn dead_letter(&self, id: MessageId) -> Result<Option<DeadLetter>, LedgerError> {
        let mut found = self.read(|reader| reader.dead_letter(id))?;
        if let Some(letter) = &mut found {
            self.sealing.open_message(&mut letter.envelope)?;
        }
        Ok(found)
    }

    /// The number of dead letters.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn dead_letter_count(&self) -> Result<u64, LedgerError> {
        self.read(|reader| reader.dead_letter_count())
    }

    /// The number of durable messages that an agent has not handled yet, counted up to 100,000 or 512 MiB.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn waiting_count(&self, agent: AgentId) -> Result<u64, LedgerError> {
        self.read(|reader| reader.waiting_count(agent))
    }

    /// The same for the entities of a shard, counted up to a sixteenth of that.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn waiting_in_shard(&self, shard: AgentId) -> Result<u64, LedgerError> {
        self.read(|reader| reader.waiting_in_shard(shard))
    }

    /// Deletes the dead letter of a message and returns it as it was stored; `None` if the message has none.
    pub fn take_dead_letter(
        &self,
        id: MessageId,
    ) -> BoxFuture<'static, Result<Option<DeadLetter>, LedgerError>> {
        let id = message_key(id);
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.take_letter(&id)
        })
    }

    /// Queues the message of a dead letter for `agent` again, with its old id and as the newest. `None` if there
    /// is no dead letter of this message.
    pub fn replay(
        &self,
        id: MessageId,
        agent: AgentId,
    ) -> BoxFuture<'static, Result<Option<Replayed>, LedgerError>> {
        let (id, agent) = (message_key(id), agent_key(agent));
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.replay(&id, &agent)
        })
    }
}
