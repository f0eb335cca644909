//! Changes of the tables for messages: accepting one, and settling it with everything that its agent did.

use caxton_actors::ports::{Acceptance, LedgerError};

use super::{
    removed::Diversion,
    tables::{IdKey, MessageRow, agent_key, dead_key, decode, encode, pending_key},
    transaction::{Applied, Group, MarkRow, SettlementRow, StoredMessage},
};

const MESSAGES_NAME: &str = "messages";

const LOST: &str = "the message was not stored, because an earlier write has failed";

impl Group<'_> {
    /// Stores a message, once for each id.
    pub(super) fn accept(&mut self, new: &StoredMessage) -> Applied<Acceptance> {
        self.refuse_on_full_disk()?;
        self.refuse_removed(&new.agent)?;
        self.take_in(new)
    }

    pub(super) fn take_in(&mut self, new: &StoredMessage) -> Applied<Acceptance> {
        let sequence = self.counters.next_sequence;
        let mailbox = Self::mailbox_of(&new.agent, new.entity.as_ref());
        let row = encode(&MessageRow::Pending {
            agent: mailbox,
            sequence,
            attempts: 0,
        })?;
        // One operation instead of a lookup and an insert, because duplicates are rare.
        if let Some(known) = self.messages.insert(&new.id, &row)? {
            let state = decode(MESSAGES_NAME, known.value()).ok();
            let sequence = state.map_or(0, MessageRow::sequence);
            let is_settled = !matches!(state, Some(MessageRow::Pending { .. }) | None);
            if !is_settled || !self.is_void(new, sequence)? {
                self.messages.insert(&new.id, known.value())?;
                return Ok(Acceptance {
                    sequence,
                    duplicate: true,
                });
            }
            if let Some(MessageRow::Dead { at_ms, .. }) = state {
                self.remove_letter(&dead_key(at_ms, &new.id))?;
            }
        }
        self.put_pending(&pending_key(&mailbox, sequence), new.envelope.as_slice())?;
        self.create_receiver(&new.agent, new.entity.as_ref())?;
        self.take_sequence();
        if let Some(request) = &new.request {
            self.remember(&new.id, request)?;
        }
        Ok(Acceptance {
            sequence,
            duplicate: false,
        })
    }

    /// Applies the result of handling a message. If the message is already settled, nothing is applied again, and
    /// the outgoing messages are reported as duplicates.
    pub(super) fn settle(&mut self, settlement: &SettlementRow) -> Applied<Vec<Acceptance>> {
        self.refuse_on_full_disk()?;
        let entity = settlement.entity.as_ref();
        self.refuse_removed(
            &entity.map_or(settlement.agent, |(entity, _)| agent_key(entity.agent)),
        )?;
        match &settlement.mark {
            MarkRow::None => {}
            MarkRow::Done(id) | MarkRow::Retry { id, .. } => self.refuse_lost(id)?,
            MarkRow::Dead(letter) => self.refuse_lost(&letter.id)?,
            MarkRow::IfKept(keys) => {
                for key in keys {
                    if self.digest_of(&settlement.agent, key)?.is_none() {
                        return Err(LedgerError::Changed.into());
                    }
                }
            }
            MarkRow::If { id, key, value } => {
                let is_pending = matches!(self.message(id)?, Some(MessageRow::Pending { agent, .. }) if agent == settlement.agent);
                if !is_pending || self.digest_of(&settlement.agent, key)? != *value {
                    return Err(LedgerError::Changed.into());
                }
            }
        }
        let diversions = self.diversions(&settlement.outgoing)?;
        let usage = match &settlement.mark {
            // Its journal gains a last entry. Without the journal, a replay would repeat the calls of the message.
            MarkRow::Dead(_) => self.usage_change(&settlement.agent, &settlement.writes)?,
            _ => self.usage_after(&settlement.agent, &settlement.writes)?,
        };
        let before = Acceptance {
            sequence: 0,
            duplicate: true,
        };
        if !self.mark(&settlement.agent, &settlement.mark)? {
            return Ok(vec![before; settlement.outgoing.len()]);
        }
        match entity {
            Some((entity, event)) => {
                self.update_entity(entity, &settlement.agent, *event, &settlement.writes, usage)?
            }
            None => self.write_keys(&settlement.agent, &settlement.writes, usage)?,
        }
        for reply in &settlement.replies {
            self.put_reply(reply)?;
        }
        for letter in &settlement.refused {
            if self.messages.get(&letter.id)?.is_none() {
                self.put_letter(letter)?;
            }
        }
        settlement
            .outgoing
            .iter()
            .zip(diversions)
            .map(|(new, diversion)| match diversion {
                // Not `message`, which fails on a damaged row: the settlement is already written.
                Some(Diversion::Letter(letter)) if self.messages.get(&new.id)?.is_none() => {
                    self.put_letter(&letter)?;
                    Ok(Acceptance::DEAD)
                }
                Some(Diversion::Letter(_)) => Ok(before),
                Some(Diversion::Outbox(agent)) => self.take_in(&StoredMessage {
                    agent,
                    ..new.clone()
                }),
                None => self.take_in(new),
            })
            .collect()
    }

    /// Returns an error if the message was in a lost entry, and was not accepted again. Its sender was told that it has no
    /// effect, but it may have reached its agent.
    pub(super) fn refuse_lost(&self, id: &IdKey) -> Applied<()> {
        if self.lost_messages.contains(id) && self.messages.get(id)?.is_none() {
            return Err(LedgerError::Unwritable(LOST.into()).into());
        }
        Ok(())
    }

    /// Writes the mark. Returns `false`, and writes nothing, if the message is already settled.
    fn mark(&mut self, agent: &IdKey, mark: &MarkRow) -> Applied<bool> {
        match mark {
            MarkRow::None | MarkRow::If { .. } | MarkRow::IfKept(_) => Ok(true),
            MarkRow::Done(id) => self.mark_done(agent, id),
            MarkRow::Retry { id, attempts } => self.mark_retry(agent, id, *attempts),
            MarkRow::Dead(letter) => match self.message(&letter.id)? {
                Some(MessageRow::Pending {
                    agent: of,
                    sequence,
                    ..
                }) if of == *agent => {
                    self.take_out(agent, sequence)?;
                    self.put_letter(letter)?;
                    Ok(true)
                }
                Some(_) => Ok(false),
                None => {
                    self.put_letter(letter)?;
                    Ok(true)
                }
            },
        }
    }

    /// Removes a message from the queue that its row names.
    fn take_out(&mut self, queue: &IdKey, sequence: u64) -> Applied<()> {
        let was_there = self.remove_pending(&pending_key(queue, sequence))?;
        self.require(was_there, "a pending message is in its queue");
        Ok(())
    }

    fn mark_done(&mut self, agent: &IdKey, id: &IdKey) -> Applied<bool> {
        let done = encode(&MessageRow::Done {
            at_ms: self.now_ms,
            sequence: self.counters.next_sequence,
        })?;
        let Some(known) = self.messages.insert(id, &done)? else {
            // The message was never accepted here. This row prevents that from now on.
            self.settled_now.push(*id);
            self.take_sequence();
            return Ok(true);
        };
        match decode(MESSAGES_NAME, known.value()) {
            Ok(MessageRow::Pending {
                agent: of,
                sequence,
                ..
            }) if of == *agent => {
                self.take_out(agent, sequence)?;
                self.settled_now.push(*id);
                self.take_sequence();
                Ok(true)
            }
            other => {
                self.messages.insert(id, known.value())?;
                other?;
                Ok(false)
            }
        }
    }

    fn mark_retry(&mut self, agent: &IdKey, id: &IdKey, attempts: u32) -> Applied<bool> {
        match self.message(id)? {
            Some(MessageRow::Pending {
                agent: of,
                sequence,
                ..
            }) if of == *agent => {
                let row = encode(&MessageRow::Pending {
                    agent: of,
                    sequence,
                    attempts,
                })?;
                self.messages.insert(id, row.as_slice())?;
                self.changed = true;
                Ok(true)
            }
            Some(_) => Ok(false),
            None => Ok(true),
        }
    }

    /// The row of a message.
    pub(super) fn message(&self, id: &IdKey) -> Applied<Option<MessageRow>> {
        let Some(row) = self.messages.get(id)? else {
            return Ok(None);
        };
        Ok(Some(decode(MESSAGES_NAME, row.value())?))
    }
}
