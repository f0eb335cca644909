//! The parts in which an agent enters a ledger, and the rows that they become.

use std::{collections::BTreeMap, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, DeadLetter, LedgerError},
};
use caxton_capabilities::EntityId;
use serde::{Deserialize, Serialize};

use super::{
    agent_row::{decode_agent, encode_agent},
    entities::EntityPart,
    expiry::is_client_key,
    ledger::new_message,
    letters::letter_row,
    moving::{ROW_BYTES, staged_name},
    request_row::RequestRow,
    tables::{
        IdKey, MessageRow, agent_key, agent_of, dead_key, encode, is_outbox_key, message_key,
        pending_key, stamped,
    },
    transaction::{Applied, Group},
};

/// A part of an agent on its way into a ledger. `Begin` is the first, and `Record` the last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AgentPart {
    /// Stages the agent, and deletes what an earlier attempt has left.
    Begin,
    /// Keys with their values.
    Keys(Vec<(String, Vec<u8>)>),
    /// Messages that are not handled yet, in their order, each with its attempts so far.
    Messages(Vec<(Arc<Envelope>, u32)>),
    /// Rows of requests with an idempotency key, by their ids.
    Requests(Vec<([u8; 16], Vec<u8>)>),
    /// Dead letters.
    Letters(Vec<DeadLetter>),
    /// Names of the rows by which the last messages of outboxes are recognized.
    Arrivals(Vec<String>),
    /// The row of its record.
    Record(Vec<u8>),
    /// The next sequence of the ledger that it leaves, so that those of its messages never fall. It comes before the record.
    Sequence(u64),
    /// Records and keys of its entities.
    Entities(Vec<(EntityId, EntityPart)>),
}

impl AgentPart {
    /// The last part of an agent.
    ///
    /// # Errors
    /// The record cannot be encoded.
    pub fn record(record: &AgentRecord) -> Result<Self, LedgerError> {
        encode_agent(record).map(Self::Record)
    }

    /// The inverse of [`Self::record`].
    #[must_use]
    pub fn to_record(&self) -> Option<AgentRecord> {
        let Self::Record(row) = self else { return None };
        decode_agent(row).ok()
    }

    /// Its size, roughly.
    #[must_use]
    pub fn bytes(&self) -> usize {
        fn sum<T>(items: &[T], bytes: impl Fn(&T) -> usize) -> usize {
            items.iter().map(|item| ROW_BYTES + bytes(item)).sum()
        }
        match self {
            Self::Begin | Self::Sequence(_) => ROW_BYTES,
            Self::Keys(keys) => sum(keys, |(_, value)| value.len()),
            Self::Messages(messages) => sum(messages, |(message, _)| message.content.len()),
            Self::Requests(requests) => sum(requests, |(_, row)| row.len()),
            Self::Letters(letters) => sum(letters, |letter| letter.envelope.content.len()),
            Self::Arrivals(names) => sum(names, String::len),
            Self::Record(row) => row.len(),
            Self::Entities(parts) => sum(parts, |(id, part)| id.as_str().len() + part.bytes()),
        }
    }
}

impl Group<'_> {
    /// Writes a part of a staged agent. `added` receives the ids of new dead letters.
    pub(super) fn import_part(
        &mut self,
        agent: &IdKey,
        part: &AgentPart,
        added: &mut Vec<IdKey>,
    ) -> Applied<()> {
        match part {
            AgentPart::Begin => Ok(()),
            AgentPart::Entities(parts) => self.import_entities(agent, parts),
            AgentPart::Keys(keys) => {
                let keys = keys
                    .iter()
                    .map(|(key, value)| (key.clone(), Some(value.clone())));
                let writes: BTreeMap<_, _> = keys.collect();
                let usage = self.usage_after(agent, &writes)?;
                self.write_keys(agent, &writes, usage)
            }
            AgentPart::Messages(messages) => self.import_messages(agent, messages),
            AgentPart::Requests(requests) => self.import_requests(requests),
            AgentPart::Letters(letters) => {
                let rows = letters
                    .iter()
                    .map(|letter| letter_row(message_key(letter.envelope.id), letter));
                for letter in rows.collect::<Result<Vec<_>, _>>()? {
                    let known = self.message(&letter.id)?;
                    // This ledger may have passed the message on, or have handled it after the backup.
                    if !matches!(
                        known,
                        Some(MessageRow::Pending { .. } | MessageRow::Dead { .. })
                    ) {
                        self.put_letter(&letter)?;
                        added.push(letter.id);
                    }
                }
                Ok(())
            }
            AgentPart::Arrivals(names) => self.import_arrivals(agent, names),
            AgentPart::Sequence(next) => {
                // SECURITY: a wrong number must not make the counter overflow.
                self.counters.next_sequence =
                    self.counters.next_sequence.max(*next.min(&(1 << 53)));
                self.changed = true;
                Ok(())
            }
            AgentPart::Record(row) => {
                if agent_key(decode_agent(row)?.id) != *agent {
                    return Err(
                        LedgerError::Unwritable("the record is of another agent".into()).into(),
                    );
                }
                self.put_meta(&staged_name(agent), &stamped(self.now_ms, row))
            }
        }
    }

    /// A message that this ledger has settled before is stored again: the imported keys do not contain its effect.
    pub(super) fn import_messages(
        &mut self,
        agent: &IdKey,
        messages: &[(Arc<Envelope>, u32)],
    ) -> Applied<()> {
        let mut read = Vec::with_capacity(messages.len());
        for (envelope, attempts) in messages {
            let new = new_message(agent_of(agent), envelope)?;
            read.push((self.message(&new.id)?, new, *attempts));
        }
        for (known, new, attempts) in read {
            match known {
                Some(MessageRow::Pending { agent, .. }) if !is_outbox_key(&agent) => continue,
                Some(MessageRow::Pending {
                    agent, sequence, ..
                }) => {
                    self.remove_pending(&pending_key(&agent, sequence))?;
                }
                Some(MessageRow::Dead { at_ms, .. }) => {
                    self.remove_letter(&dead_key(at_ms, &new.id))?;
                }
                Some(MessageRow::Done { .. } | MessageRow::Dropped { .. }) | None => {}
            }
            self.messages.remove(&new.id)?;
            let sequence = self.take_in(&new)?.sequence;
            let row = MessageRow::Pending {
                agent: Self::mailbox_of(agent, new.entity.as_ref()),
                sequence,
                attempts,
            };
            self.messages.insert(&new.id, &encode(&row)?)?;
        }
        Ok(())
    }

    fn import_requests(&mut self, requests: &[(IdKey, Vec<u8>)]) -> Applied<()> {
        let rows = requests
            .iter()
            .map(|(id, row)| Ok((id, RequestRow::decode(id, row)?)));
        let rows = rows.collect::<Applied<Vec<(_, RequestRow)>>>()?;
        let sequence = self.take_sequence();
        for (id, row) in rows {
            if is_client_key(id) {
                self.renew_key(id, sequence)?;
            }
            self.remember(id, &row)?;
        }
        Ok(())
    }
}
