//! Agents that move into a ledger or out of it, in many transactions: the parts of one agent can have hundreds of MiB.
//!
//! While it moves, an agent is *staged*: a row of `meta` stands in for its record, so that it is neither started nor taken for
//! the remains of a removed one. Each step can be repeated.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, DeadLetter, LedgerError},
};
use caxton_capabilities::AgentId;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    agent_row::{decode_agent, encode_agent},
    arrivals::ARRIVED,
    expiry::is_client_key,
    handle::StoredLedger,
    ledger::{new_message, refused},
    letters::letter_row,
    queue::WAITING_MAX,
    recent::Order,
    requests::RequestRow,
    store::SMALL_BYTES,
    tables::{
        IdKey, MessageRow, after_agent, agent_key, agent_of, dead_key, decode, encode,
        is_outbox_key, message_key, pending_key, split_stamp, stamped,
    },
    transaction::{Applied, Group, StoredMessage},
};

/// The rows of staged agents start with this.
const STAGED: &str = "staged/";

/// The sequence of a message that another ledger has settled, and whose idempotency key was imported.
const IMPORTED: u64 = 0;

/// Bytes of rows that one transaction deletes or turns into dead letters.
const PART_BYTES: usize = 4 << 20;

/// What a row counts besides its content, which limits their number to 16,384.
const ROW_BYTES: usize = 256;

/// A part of an agent on its way into a ledger. The parts are imported in this order.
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
}

impl AgentPart {
    /// The last part of an agent.
    ///
    /// # Errors
    /// The record cannot be encoded.
    pub fn record(record: &AgentRecord) -> Result<Self, LedgerError> {
        encode_agent(record).map(Self::Record)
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
        }
    }
}

/// An agent that moves.
#[derive(Clone, Debug)]
pub struct StagedAgent {
    /// Its id.
    pub id: AgentId,
    /// When it was staged, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Its record; `None` before all its parts were imported.
    pub record: Option<AgentRecord>,
}

/// What becomes of the waiting messages of an agent that leaves a ledger.
#[derive(Clone, Copy, Debug)]
pub(super) enum Remains {
    /// They become dead letters.
    DeadLettered { at_ms: u64 },
    /// They are deleted: another ledger has them, or this one is about to receive them again.
    Deleted,
}

fn staged_name(agent: &IdKey) -> String {
    format!("{STAGED}{}", agent_of(agent).uuid())
}

const NOT_STAGED: &str = "the agent is not being moved into this ledger";
const EXISTS: &str = "the ledger contains the agent already";

fn conflict(reason: &str) -> LedgerError {
    LedgerError::Unwritable(reason.into())
}

impl StoredLedger {
    /// Imports a part of an agent.
    pub fn import(
        &self,
        agent: AgentId,
        part: AgentPart,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let (key, bytes) = (agent_key(agent), SMALL_BYTES + part.bytes());
        let is_first = matches!(part, AgentPart::Begin);
        let imported = self.submit(bytes, WAITING_MAX, move |group| group.import(&key, &part));
        let ledger = self.clone();
        Box::pin(async move {
            imported.await?;
            while is_first && !ledger.delete_part(key, Remains::Deleted).await? {}
            Ok(())
        })
    }

    /// Stages an agent of this ledger, which accepts no messages for it from then on.
    pub fn stage(&self, agent: AgentId) -> BoxFuture<'static, Result<(), LedgerError>> {
        let agent = agent_key(agent);
        self.submit(SMALL_BYTES, WAITING_MAX, move |group| group.stage(&agent))
    }

    /// Makes a staged agent a regular one, with this record. Returns the sequence of this change.
    pub fn promote(&self, record: &AgentRecord) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let agent = agent_key(record.id);
        match encode_agent(record) {
            Ok(row) => self.submit(SMALL_BYTES + row.len(), WAITING_MAX, move |group| {
                group.promote(&agent, &row)
            }),
            Err(error) => refused(error),
        }
    }

    /// Deletes a staged agent with its keys and messages.
    ///
    /// # Errors
    /// It is still staged, and a part of it may be deleted.
    pub async fn discard(&self, agent: AgentId) -> Result<(), LedgerError> {
        let agent = agent_key(agent);
        // Without its record it cannot be promoted while it is incomplete.
        let begin = move |group: &mut Group<'_>| group.restage(&agent, &[]);
        self.submit(SMALL_BYTES, WAITING_MAX, begin).await?;
        while !self.delete_part(agent, Remains::Deleted).await? {}
        let end = move |group: &mut Group<'_>| group.unstage(&agent);
        self.submit(SMALL_BYTES, WAITING_MAX, end).await
    }

    /// The agents that move into this ledger or out of it.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn staged(&self) -> Result<Vec<StagedAgent>, LedgerError> {
        self.read(|reader| {
            let names = (
                Bound::Included(STAGED.to_owned()),
                Bound::Excluded(format!("{STAGED}~")),
            );
            let rows =
                reader.select(|tables| tables.meta.excerpt(names, Order::Ascending, usize::MAX))?;
            let mut staged = Vec::new();
            for row in rows.rows()? {
                let (name, row) = row?;
                let (since_ms, row) = split_stamp("meta", row.value())?;
                let id = name.strip_prefix(STAGED).and_then(|id| id.parse().ok());
                let record = (!row.is_empty()).then(|| decode_agent(row)).transpose()?;
                staged.extend(id.map(AgentId::from_uuid).map(|id| StagedAgent {
                    id,
                    since_ms,
                    record,
                }));
            }
            Ok(staged)
        })
    }

    /// Finishes the removals that a crash or the loss of a partition's leader has interrupted: the messages of agents without a
    /// record become dead letters, and their keys are deleted. Returns the number of these agents.
    ///
    /// # Errors
    /// The ledger has failed.
    pub async fn finish_removals(&self, at_ms: u64) -> Result<usize, LedgerError> {
        let orphans = self.submit(SMALL_BYTES, WAITING_MAX, |group| group.orphans());
        let orphans = orphans.await?;
        for orphan in &orphans {
            self.remove_in_parts(agent_of(orphan), Remains::DeadLettered { at_ms })
                .await?;
        }
        Ok(orphans.len())
    }

    /// Removes the record of an agent, and then its keys and messages. Returns the sequence of the first change.
    pub(super) fn remove_in_parts(
        &self,
        agent: AgentId,
        remains: Remains,
    ) -> BoxFuture<'static, Result<u64, LedgerError>> {
        let (agent, ledger) = (agent_key(agent), self.clone());
        let removed = self.submit(SMALL_BYTES, WAITING_MAX, move |group| {
            group.agents.remove(&agent)?;
            group.removed_now.push(agent);
            let is_done = group.delete_part(&agent, remains)?;
            Ok((group.take_sequence(), is_done))
        });
        Box::pin(async move {
            let (sequence, mut is_done) = removed.await?;
            while !is_done {
                // The agent is removed. After a failure the next leader or the next start deletes the rest.
                is_done = ledger.delete_part(agent, remains).await.unwrap_or(true);
            }
            Ok(sequence)
        })
    }

    fn delete_part(
        &self,
        agent: IdKey,
        remains: Remains,
    ) -> BoxFuture<'static, Result<bool, LedgerError>> {
        self.submit(PART_BYTES, WAITING_MAX, move |group| {
            group.delete_part(&agent, remains)
        })
    }
}

impl Group<'_> {
    pub(super) fn is_staged(&self, agent: &IdKey) -> Applied<bool> {
        Ok(self.meta.get(&staged_name(agent))?.is_some())
    }

    fn require_staged(&self, agent: &IdKey) -> Applied<()> {
        if self.is_staged(agent)? {
            return Ok(());
        }
        Err(conflict(NOT_STAGED).into())
    }

    fn stage(&mut self, agent: &IdKey) -> Applied<()> {
        let row = self.agents.get(agent)?.ok_or(LedgerError::AgentRemoved)?;
        let (_, record) = split_stamp("agents", row.value())?;
        self.put_meta(&staged_name(agent), &stamped(self.now_ms, record))?;
        self.agents.remove(agent)?;
        self.removed_now.push(*agent);
        Ok(())
    }

    /// Replaces the record of a staged agent.
    fn restage(&mut self, agent: &IdKey, record: &[u8]) -> Applied<()> {
        self.require_staged(agent)?;
        self.put_meta(&staged_name(agent), &stamped(self.now_ms, record))
    }

    fn unstage(&mut self, agent: &IdKey) -> Applied<()> {
        self.changed |= self.meta.remove(&staged_name(agent))?.is_some();
        Ok(())
    }

    fn promote(&mut self, agent: &IdKey, record: &[u8]) -> Applied<u64> {
        self.require_staged(agent)?;
        self.unstage(agent)?;
        self.removed_now.retain(|removed| removed != agent);
        self.returned_now.push(*agent);
        let sequence = self.take_sequence();
        self.agents.insert(agent, &stamped(sequence, record))?;
        Ok(sequence)
    }

    /// Deletes some of the messages and keys of an agent without a record. Returns whether none are left.
    fn delete_part(&mut self, agent: &IdKey, remains: Remains) -> Applied<bool> {
        if self.agents.get(agent)?.is_some() {
            return Ok(true);
        }
        let (mut waiting, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
        for row in self
            .pending
            .range(pending_key(agent, 0)..=pending_key(agent, u64::MAX))?
        {
            let (key, body) = row?;
            let envelope: Envelope = decode("pending", body.value())?;
            let attempts = match self.message(&message_key(envelope.id))? {
                Some(MessageRow::Pending { attempts, .. }) => attempts,
                Some(_) | None => 0,
            };
            waiting.push((key, message_key(envelope.id), attempts));
            bytes += ROW_BYTES + body.value().len();
            if bytes >= PART_BYTES {
                break;
            }
        }
        let end = after_agent(agent).map_or(Bound::Unbounded, |end| Bound::Excluded(end.to_vec()));
        for row in self.kv.range((Bound::Included(agent.to_vec()), end))? {
            if bytes >= PART_BYTES {
                break;
            }
            keys.push(row?.0);
            bytes += ROW_BYTES;
        }
        self.changed |= bytes > 0;
        for (key, id, attempts) in waiting {
            if let Remains::DeadLettered { at_ms } = remains {
                self.dead_letter_removed(&key, at_ms, attempts)?;
            } else {
                self.pending.remove(&key)?;
                self.messages.remove(&id)?;
            }
        }
        for key in keys {
            self.kv.remove(&key)?;
        }
        let is_done = bytes < PART_BYTES;
        // INVARIANT: last, because an agent with keys is found by it.
        if is_done {
            self.changed |= self.usage.remove(agent)?.is_some();
        }
        Ok(is_done)
    }

    fn import(&mut self, agent: &IdKey, part: &AgentPart) -> Applied<()> {
        self.refuse_on_full_disk()?;
        if self.agents.get(agent)?.is_some() || is_outbox_key(agent) {
            return Err(conflict(EXISTS).into());
        }
        if !matches!(part, AgentPart::Begin) {
            self.require_staged(agent)?;
        }
        match part {
            AgentPart::Begin => self.put_meta(&staged_name(agent), &stamped(self.now_ms, &[])),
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
                    if matches!(
                        known,
                        None | Some(MessageRow::Done {
                            sequence: IMPORTED,
                            ..
                        })
                    ) {
                        self.put_letter(&letter)?;
                    }
                }
                Ok(())
            }
            AgentPart::Arrivals(names) => {
                let sequence = encode(&0_u64)?;
                let mut names = names.iter().filter(|name| name.starts_with(ARRIVED));
                names.try_for_each(|name| self.put_meta(name, &sequence))
            }
            AgentPart::Sequence(next) => {
                // SECURITY: a wrong number must not make the counter overflow.
                self.counters.next_sequence =
                    self.counters.next_sequence.max(*next.min(&(1 << 53)));
                self.changed = true;
                Ok(())
            }
            AgentPart::Record(row) => {
                if agent_key(decode_agent(row)?.id) != *agent {
                    return Err(conflict(NOT_STAGED).into());
                }
                self.restage(agent, row)
            }
        }
    }

    /// A message that this ledger has settled before is stored again: the imported keys do not contain its effect.
    fn import_messages(&mut self, agent: &IdKey, messages: &[(Arc<Envelope>, u32)]) -> Applied<()> {
        let mut read = Vec::with_capacity(messages.len());
        for (envelope, attempts) in messages {
            let new = StoredMessage {
                request: None,
                ..new_message(agent_of(agent), envelope)?
            };
            read.push((self.message(&new.id)?, new, *attempts));
        }
        for (known, new, attempts) in read {
            match known {
                Some(MessageRow::Pending { agent, .. }) if !is_outbox_key(&agent) => continue,
                Some(MessageRow::Pending {
                    agent, sequence, ..
                }) => {
                    self.pending.remove(&pending_key(&agent, sequence))?;
                }
                Some(MessageRow::Dead { at_ms, .. }) => {
                    self.dead.remove(&dead_key(at_ms, &new.id))?;
                }
                Some(MessageRow::Done { .. } | MessageRow::Dropped { .. }) | None => {}
            }
            self.messages.remove(&new.id)?;
            let sequence = self.take_in(&new)?.sequence;
            let row = MessageRow::Pending {
                agent: *agent,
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
            .map(|(id, row)| Ok((id, decode("requests", row)?)));
        for (id, row) in rows.collect::<Applied<Vec<(_, RequestRow)>>>()? {
            // Messages that are not settled yet, and dead letters, replace this row.
            if is_client_key(id) && self.messages.get(id)?.is_none() {
                let (at_ms, sequence) = (self.now_ms, IMPORTED);
                self.put_settled(id, MessageRow::Done { at_ms, sequence })?;
            }
            self.remember(id, &row)?;
        }
        Ok(())
    }
}
