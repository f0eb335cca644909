//! Invalidates the deduplication records of an agent or entity that is restored from a backup, and those of a deleted agent whose
//! name is reused.
//!
//! The ids of handled messages belong to the ledger, and outlive their receiver. A restored run sends its messages again under the same
//! ids, and a client repeats its idempotency key. The restored keys do not contain the effects of these messages, so they are not
//! duplicates.
//!
//! The rows of ids do not name their receiver, and cannot be found for it. So a restore leaves a *mark* with its sequence. For that
//! receiver, a settled id with an earlier sequence is void. The ids that the backup contains get a later one. Marks are read only when
//! an id is known already, so usual messages pay nothing.
//!
//! A mark is a row of `messages` under a hash of the address. It expires like an idempotency key, and so after the ids that it voids.
//!
//! A deleted agent's ids stay valid, so that a client which repeats its key learns the outcome. The deletion leaves a mark of another
//! kind, and only the creation of a successor voids them.

use caxton_actors::ports::LedgerError;
use caxton_capabilities::{Address, Digest, MessageId, Principal};
use redb::StorageError;
use uuid::Builder;

use super::{
    handle::StoredLedger,
    outboxes::head,
    read::{ReadError, Reader},
    tables::{IdKey, MessageRow, agent_of, decode, encode, is_outbox_key},
    transaction::{Applied, Group, StoredMessage},
};

fn mark_id(name: impl std::fmt::Display) -> IdKey {
    let digest = Digest::of(format!("caxton/restored/v1\0{name}").as_bytes());
    let bytes = digest.0.first_chunk().copied().unwrap_or_default();
    Builder::from_custom_bytes(bytes).into_uuid().into_bytes()
}

fn removal_id(address: &Address) -> IdKey {
    mark_id(format_args!("removed\0{address}"))
}

/// The marks that apply to an agent, or to an entity and its shard.
fn marks_of(party: &Principal) -> impl Iterator<Item = IdKey> {
    party.as_agent().into_iter().flat_map(|address| {
        let entity = address.entity.is_some().then(|| mark_id(address));
        entity.into_iter().chain([mark_id(address.unit())])
    })
}

fn sequence_in(row: &[u8]) -> u64 {
    decode("messages", row).map_or(0, MessageRow::sequence)
}

impl Group<'_> {
    fn put_mark(&mut self, id: &IdKey, sequence: u64) -> Applied<()> {
        let at_ms = self.now_ms;
        self.put_settled(id, MessageRow::Done { at_ms, sequence })
    }

    /// Notes that the restore of an agent begins. Its address comes with its last part.
    pub(super) fn begin_restore(&mut self, agent: &IdKey) -> Applied<()> {
        let sequence = self.take_sequence();
        self.put_mark(&mark_id(agent_of(agent)), sequence)
    }

    /// Voids the ids from before [`Self::begin_restore`].
    pub(super) fn end_restore(&mut self, agent: &IdKey, address: &Address) -> Applied<()> {
        let begun = self.messages.get(&mark_id(agent_of(agent)))?;
        let sequence = begun.map_or(0, |row| sequence_in(row.value()));
        self.put_mark(&mark_id(address), sequence)
    }

    /// Voids the ids so far for one agent or entity.
    pub(super) fn void_ids_of(&mut self, receiver: &Address) -> Applied<()> {
        let sequence = self.take_sequence();
        self.put_mark(&mark_id(receiver), sequence)
    }

    /// Notes that the agent with this address is deleted.
    pub(super) fn mark_removed(&mut self, address: &Address) -> Applied<()> {
        let sequence = self.take_sequence();
        self.put_mark(&removal_id(address), sequence)
    }

    /// Voids the ids of a deleted agent that had the address of a new one.
    pub(super) fn forget_predecessor(&mut self, address: &Address) -> Applied<()> {
        if self.messages.remove(&removal_id(address))?.is_some() {
            self.void_ids_of(address)?;
        }
        Ok(())
    }

    /// Keeps an idempotency key valid whose effect is in the imported keys. `sequence` MUST be a new one.
    pub(super) fn renew_key(&mut self, id: &IdKey, sequence: u64) -> Applied<()> {
        let known = self.messages.get(id)?;
        match known.and_then(|row| decode("messages", row.value()).ok()) {
            Some(MessageRow::Pending { .. }) => {}
            Some(MessageRow::Dead { at_ms, .. }) => {
                (self.messages).insert(id, &encode(&MessageRow::Dead { at_ms, sequence })?)?;
            }
            // A waiting message or a dead letter that is imported later replaces this row.
            Some(MessageRow::Done { .. } | MessageRow::Dropped { .. }) | None => {
                let at_ms = self.now_ms;
                self.put_settled(id, MessageRow::Done { at_ms, sequence })?;
            }
        }
        Ok(())
    }

    /// Whether what this ledger has noted of a message at this `sequence` is from before a restore: of its receiver, or for an outbox
    /// of its sender.
    pub(super) fn is_void(&self, new: &StoredMessage, sequence: u64) -> Result<bool, StorageError> {
        let Some((_, _, sender, receiver, _)) = head(&new.envelope) else {
            return Ok(false);
        };
        let party = if is_outbox_key(&new.agent) {
            sender
        } else {
            receiver
        };
        for mark in marks_of(&party) {
            if (self.messages.get(&mark)?).is_some_and(|row| sequence < sequence_in(row.value())) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl StoredLedger {
    /// Whether a message with this id has ended, so that `receiver` would not get it again.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn is_settled_for(&self, receiver: &Principal, id: MessageId) -> Result<bool, LedgerError> {
        self.read(|reader| match reader.message(id)? {
            Some(MessageRow::Pending { .. }) | None => Ok(false),
            Some(settled) => Ok(!reader.is_void(receiver, settled.sequence())?),
        })
    }
}

impl Reader<'_> {
    /// Whether a request that was settled at this `sequence` is from before a restore of its receiver.
    pub(super) fn is_void(&self, receiver: &Principal, sequence: u64) -> Result<bool, ReadError> {
        for mark in marks_of(receiver) {
            let found = self.select(|tables| tables.messages.lookup(mark))?;
            if (found.row()?).is_some_and(|row| sequence < sequence_in(row.value())) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
