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
    tables::{
        IdKey, MessageRow, PairKey, dead_key, decode, encode, is_outbox_key, pending_key,
        split_dead_key,
    },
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

    /// Writes a dead letter and its message's row, and deletes the oldest letters if there are too many.
    pub(super) fn put_letter(&mut self, letter: &LetterRow) -> Applied<()> {
        let row = encode(&MessageRow::Dead {
            at_ms: letter.at_ms,
            sequence: self.take_sequence(),
        })?;
        self.messages.insert(&letter.id, row.as_slice())?;
        self.dead.insert(
            &dead_key(letter.at_ms, &letter.id),
            letter.letter.as_slice(),
        )?;
        self.drop_oldest_letters()
    }

    fn drop_oldest_letters(&mut self) -> Applied<()> {
        while self.dead.len() > self.bounds.dead_letters_max {
            let Some(oldest) = self.dead.pop_first()? else {
                break;
            };
            let (_, id) = split_dead_key(&oldest);
            self.drop_message(&id)?;
        }
        Ok(())
    }

    /// Records that there is no space for the dead letter of a message.
    fn drop_message(&mut self, id: &IdKey) -> Applied<()> {
        self.mark_dropped(id)?;
        self.counters.dropped += 1;
        Ok(())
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
        self.dead.remove(&key)?;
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
            if self.dead.remove(&dead_key(at_ms, &id))?.is_some() {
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
        self.dead.remove(&key)?;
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
        let Some(body) = self.pending.remove(key)? else {
            return Ok(());
        };
        let envelope: Envelope = decode("pending", body.value())?;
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
        let row = letter_row(id, &letter)?;
        if let Some(reserve) = &mut self.reserve {
            match reserve.checked_sub(row.letter.len()) {
                Some(rest) => *reserve = rest,
                None => return self.drop_message(&id),
            }
        }
        self.put_letter(&row)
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
