//! Changes of the tables for dead letters, replays and removed agents.

use std::sync::Arc;

use caxton_actors::{
    envelope::{Delivery, Envelope},
    ports::{Acceptance, DeadLetter, LedgerError},
};
use caxton_capabilities::MessageId;
use sha2::{Digest as _, Sha256};
use uuid::Builder;

use super::{
    dead_letters::Replayed,
    tables::{IdKey, MessageRow, PairKey, dead_key, decode, encode, is_outbox_key, pending_key},
    totals::CountedTable,
    transaction::{Applied, Group, LetterRow},
};

/// The kind of dead letters whose agent was removed.
pub(super) const REMOVED_KIND: &str = "agent-removed";

impl Group<'_> {
    /// Adds a dead letter. Its message no longer waits. Settled and dead messages are not changed.
    pub(super) fn put_dead_letter(&mut self, letter: &LetterRow) -> Applied<()> {
        self.refuse_on_full_disk()?;
        match self.message(&letter.id)? {
            Some(MessageRow::Pending {
                agent, sequence, ..
            }) => {
                self.remove_pending(&pending_key(&agent, sequence))?;
                self.put_letter(letter)
            }
            Some(MessageRow::Done { .. } | MessageRow::Dead { .. }) => Ok(()),
            Some(MessageRow::Dropped { .. }) | None => self.put_letter(letter),
        }
    }

    /// Writes a dead letter and its message's row. It stays until it is replayed or purged.
    pub(super) fn put_letter(&mut self, letter: &LetterRow) -> Applied<()> {
        let row = encode(&MessageRow::Dead {
            at_ms: letter.at_ms,
            sequence: self.take_sequence(),
        })?;
        self.messages.insert(&letter.id, row.as_slice())?;
        let key = dead_key(letter.at_ms, &letter.id);
        let before = self.dead.insert(&key, &letter.letter)?;
        let before = before.as_ref().map(|before| before.value());
        (self.totals).replace(CountedTable::Dead, &key, before, Some(&letter.letter));
        Ok(())
    }

    /// Deletes a row of `dead-letters`, and returns whether it existed. Only this and [`Self::put_letter`] may change that table.
    pub(super) fn remove_letter(&mut self, key: &PairKey) -> Applied<bool> {
        let before = self.dead.remove(key)?;
        let before = before.as_ref().map(|before| before.value());
        self.totals.replace(CountedTable::Dead, key, before, None);
        Ok(before.is_some())
    }

    fn mark_dropped(&mut self, id: &IdKey) -> Applied<()> {
        let (at_ms, sequence) = (self.now_ms, self.take_sequence());
        self.put_settled(id, MessageRow::Dropped { at_ms, sequence })
    }

    fn letter(&self, id: &IdKey) -> Applied<Option<(PairKey, DeadLetter)>> {
        let Some(MessageRow::Dead { at_ms, .. }) = self.message(id)? else {
            return Ok(None);
        };
        let key = dead_key(at_ms, id);
        let Some(row) = self.dead.get(&key)? else {
            return Ok(None);
        };
        Ok(Some((key, decode("dead-letters", row.value())?)))
    }

    /// Deletes a dead letter and returns it. Its id is remembered for a while.
    pub(super) fn take_letter(&mut self, id: &IdKey) -> Applied<Option<DeadLetter>> {
        let Some((key, letter)) = self.letter(id)? else {
            return Ok(None);
        };
        self.remove_letter(&key)?;
        self.mark_dropped(id)?;
        Ok(Some(letter))
    }

    /// Deletes dead letters, and returns how many there were. Their ids are remembered for a while.
    pub(super) fn purge(&mut self, ids: &[IdKey]) -> Applied<u64> {
        // Everything that can fail is read before the first write.
        let mut found = Vec::new();
        for id in ids {
            if let Some(MessageRow::Dead { at_ms, .. }) = self.message(id)? {
                found.push((*id, at_ms));
            }
        }
        let mut purged = 0;
        for (id, at_ms) in found {
            self.mark_dropped(&id)?;
            if self.remove_letter(&dead_key(at_ms, &id))? {
                purged += 1;
            }
        }
        Ok(purged)
    }

    /// Deletes a dead letter and queues its message for `agent`, like a message that has failed once. In an outbox it has a new id, and
    /// answers still name the old one.
    pub(super) fn replay(&mut self, id: &IdKey, agent: &IdKey) -> Applied<Option<Replayed>> {
        self.refuse_on_full_disk()?;
        self.refuse_removed(agent)?;
        let Some((key, letter)) = self.letter(id)? else {
            return Ok(None);
        };
        let mut envelope = Envelope {
            delivery: Delivery::AtLeastOnce,
            // It has passed, and the message would become a dead letter again.
            reply_by: None,
            ..Envelope::clone(&letter.envelope)
        };
        if is_outbox_key(agent) {
            // The other node accepts each id once, and may have sent this message itself.
            envelope.reply_with = Some(envelope.label());
            envelope.id = self.id_after(id);
        }
        let new_id = *envelope.id.uuid().as_bytes();
        let passed_on = MessageRow::Done {
            at_ms: self.now_ms,
            sequence: self.counters.next_sequence,
        };
        let is_renamed = new_id != *id;
        let sequence = self.counters.next_sequence + u64::from(is_renamed);
        let mailbox = Self::mailbox_of(agent, envelope.entity());
        let row = encode(&MessageRow::Pending {
            agent: mailbox,
            sequence,
            // Not the first attempt: its conversation has ended, and its protocol would refuse it.
            attempts: 1,
        })?;
        let body = encode(&envelope)?;
        self.remove_letter(&key)?;
        if is_renamed {
            self.put_settled(id, passed_on)?;
            self.take_sequence();
        }
        self.messages.insert(&new_id, row.as_slice())?;
        self.put_pending(&pending_key(&mailbox, sequence), body.as_slice())?;
        self.create_receiver(agent, envelope.entity())?;
        self.take_sequence();
        self.forget_reply(id)?;
        let acceptance = Acceptance {
            sequence,
            duplicate: false,
        };
        Ok(Some(Replayed {
            acceptance,
            envelope: Arc::new(envelope),
        }))
    }

    /// The id under which a message is sent to another node again.
    fn id_after(&self, id: &IdKey) -> MessageId {
        let sequence = self.counters.next_sequence.to_be_bytes();
        let hash = Sha256::digest([id.as_slice(), &sequence].concat());
        let mut random = [0; 10];
        for (byte, hashed) in random.iter_mut().zip(hash) {
            *byte = hashed;
        }
        let id = Builder::from_unix_timestamp_millis(self.now_ms, &random);
        MessageId::from_uuid(id.into_uuid())
    }

    pub(super) fn dead_letter_removed(
        &mut self,
        key: &PairKey,
        at_ms: u64,
        attempts: u32,
    ) -> Applied<()> {
        let Some(body) = self.pending.get(key)? else {
            return Ok(());
        };
        let envelope: Envelope = decode("pending", body.value())?;
        self.remove_pending(key)?;
        let id = *envelope.id.uuid().as_bytes();
        let cause = envelope
            .entity()
            .map_or("agent was removed", |_| "entity was deleted");
        let reason = format!("the {cause} while the message waited for it");
        let letter = DeadLetter {
            envelope: Arc::new(envelope),
            at_ms,
            attempts,
            kind: REMOVED_KIND.into(),
            reason,
        };
        self.put_letter(&letter_row(id, &letter)?)
    }
}

/// Encodes a dead letter.
pub(super) fn letter_row(id: IdKey, letter: &DeadLetter) -> Result<LetterRow, LedgerError> {
    Ok(LetterRow {
        id,
        at_ms: letter.at_ms,
        letter: encode(letter)?,
    })
}
