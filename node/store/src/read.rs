//! Reads the durable rows, on the callers' threads.
//!
//! A read holds the lock of the tables only while it copies recent rows, so the writer never waits for a reader's disk access.

use std::{ops::Bound, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, DeadLetter, KeyedRequest, LedgerError, Pending},
};
use caxton_capabilities::{AgentId, MessageId};
use redb::StorageError;

use super::{
    dead_letters::{DeadLetterCursor, DeadLetterFilter, DeadLetterScan, FoundLetter},
    expiry::{KEYS, Queue},
    file::damage,
    handle::Source,
    letters::REMOVED_KIND,
    recent::{Order, Tables},
    requests::RequestRow,
    tables::{
        META_DROPPED, MessageRow, NODE_PREFIX, RowError, UsageRow, agent_key, dead_key, decode,
        kv_key, message_key, pending_key, raw, split_pending_key, split_stamp,
    },
};

/// Most dead letters that one search examines: about 20 ms with small messages.
const SCAN_ROWS_MAX: usize = 10_000;
/// Bytes of dead letters after which a search stops; it reads the messages, too.
const SCAN_BYTES_MAX: usize = 64 << 20;

/// The state of a message in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageState {
    /// Durable, not settled.
    Pending {
        /// Delivery attempts so far.
        attempts: u32,
    },
    /// Settled.
    Done,
    /// Undeliverable.
    Dead,
    /// Never stored here, or no longer remembered.
    Unknown,
}

/// Number and size of an agent's keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KvUsage {
    /// Number of keys.
    pub keys: u64,
    /// Size of names and values.
    pub bytes: u64,
}

/// A key of an agent, and the size of its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvEntry {
    /// The key.
    pub key: String,
    /// Bytes of the value.
    pub bytes: usize,
}

/// A read failed. Nothing was changed.
pub(super) enum ReadError {
    Store(String),
    /// The database had failed before, and the writer reopens it.
    Reopening(Arc<str>),
    Ledger(LedgerError),
}

impl From<ReadError> for LedgerError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Store(reason) => Self::Unreadable(reason.into()),
            ReadError::Reopening(reason) => Self::Unreadable(reason),
            ReadError::Ledger(error) => error,
        }
    }
}

impl From<RowError> for ReadError {
    fn from(error: RowError) -> Self {
        Self::Ledger(error.into())
    }
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> Self {
        if matches!(
            error,
            StorageError::PreviousIo | StorageError::DatabaseClosed
        ) {
            return Self::Reopening(error.to_string().into());
        }
        Self::Store(damage(&error).unwrap_or_else(|| error.to_string()))
    }
}

/// Reads a store. Each row and each range is read as it was at one moment.
pub(super) struct Reader<'store>(pub(super) &'store Source);

impl Reader<'_> {
    /// Selects rows. `select` MUST NOT read the disk.
    fn select<T>(&self, select: impl FnOnce(&Tables) -> T) -> Result<T, ReadError> {
        self.0.select(select)
    }

    pub(super) fn message(&self, id: MessageId) -> Result<Option<MessageRow>, ReadError> {
        let found = self.select(|tables| tables.messages.lookup(message_key(id)))?;
        let row = found.row()?.map(|row| decode("messages", row.value()));
        Ok(row.transpose()?)
    }

    /// Unsettled messages of `agent`.
    pub(super) fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, ReadError> {
        let agent = agent_key(agent);
        let (first, last) = (pending_key(&agent, after), pending_key(&agent, u64::MAX));
        let keys = (Bound::Excluded(first), Bound::Included(last));
        let mut found = Vec::new();
        if first == last {
            return Ok(found); // A range must not start after its end.
        }
        let waiting =
            self.select(|tables| tables.pending.excerpt(keys, Order::Ascending, limit))?;
        for row in waiting.rows()? {
            let (key, body) = row?;
            let (_, sequence) = split_pending_key(&key);
            let envelope: Arc<Envelope> = Arc::new(decode("pending", body.value())?);
            let attempts = match self.message(envelope.id)? {
                Some(MessageRow::Pending { attempts, .. }) => attempts,
                Some(_) | None => 0,
            };
            found.push(Pending {
                sequence,
                attempts,
                envelope,
            });
        }
        Ok(found)
    }

    /// The number of unsettled messages of `agent`, up to a limit that bounds the time.
    pub(super) fn waiting_count(&self, agent: AgentId) -> Result<u64, ReadError> {
        const ROWS_MAX: usize = 100_000;
        const BYTES_MAX: usize = 512 << 20;
        let agent = agent_key(agent);
        let keys = (
            Bound::Included(pending_key(&agent, 0)),
            Bound::Included(pending_key(&agent, u64::MAX)),
        );
        let waiting =
            self.select(|tables| tables.pending.excerpt(keys, Order::Ascending, ROWS_MAX))?;
        let (mut count, mut bytes) = (0, 0);
        for row in waiting.rows()? {
            (count, bytes) = (count + 1, bytes + row?.1.value().len());
            if bytes > BYTES_MAX {
                break;
            }
        }
        Ok(count)
    }

    /// The sequence of the last unsettled message of `agent`; 0 if it has none.
    pub(super) fn last_pending(&self, agent: AgentId) -> Result<u64, ReadError> {
        let agent = agent_key(agent);
        let (first, last) = (pending_key(&agent, 0), pending_key(&agent, u64::MAX));
        let keys = (Bound::Included(first), Bound::Included(last));
        let waiting = self.select(|tables| tables.pending.excerpt(keys, Order::Descending, 1))?;
        let row = waiting.rows()?.next().transpose()?;
        Ok(row.map_or(0, |(key, _)| split_pending_key(&key).1))
    }

    /// The state of a message.
    pub(super) fn message_state(&self, id: MessageId) -> Result<MessageState, ReadError> {
        let Some(row) = self.message(id)? else {
            return Ok(MessageState::Unknown);
        };
        Ok(match row {
            MessageRow::Pending { attempts, .. } => MessageState::Pending { attempts },
            MessageRow::Done { .. } => MessageState::Done,
            MessageRow::Dead { .. } | MessageRow::Dropped { .. } => MessageState::Dead,
        })
    }

    /// A request with an idempotency key.
    pub(super) fn keyed_request(
        &self,
        request: MessageId,
    ) -> Result<Option<KeyedRequest>, ReadError> {
        let found = self.select(|tables| tables.requests.lookup(message_key(request)))?;
        let Some(row) = found.row()? else {
            return Ok(None);
        };
        let row: RequestRow = decode("requests", row.value())?;
        let mut found = row.request()?;
        if found.reply.is_none() {
            match self.message(request)? {
                // No reaction has ended it, so no answer was stored.
                Some(MessageRow::Dead { .. }) => {
                    let letter = self.dead_letter(request)?;
                    let letter = letter.filter(|letter| &*letter.kind == REMOVED_KIND);
                    found.reply = letter.map(|letter| Arc::new(letter.failure(REMOVED_KIND)));
                    found.is_reply_lost &= found.reply.is_none();
                }
                Some(MessageRow::Dropped { .. }) => found.is_reply_lost = true,
                Some(MessageRow::Pending { .. } | MessageRow::Done { .. }) | None => {}
            }
        }
        Ok(Some(found))
    }

    /// The number of idempotency keys of settled messages.
    pub(super) fn key_count(&self) -> Result<u64, ReadError> {
        let found = self.select(|tables| tables.meta.lookup(KEYS.to_owned()))?;
        let queue = found.row()?.map(|row| decode::<Queue>("meta", row.value()));
        Ok(queue.transpose()?.unwrap_or_default().len)
    }

    /// A key of `agent`.
    pub(super) fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, ReadError> {
        let key = kv_key(&agent_key(agent), key);
        let found = self.select(|tables| tables.kv.lookup(key))?;
        let Some(row) = found.row()? else {
            return Ok(None);
        };
        Ok(Some(raw("kv", row.value())?.to_vec()))
    }

    /// Keys of `agent`.
    pub(super) fn kv_keys(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, ReadError> {
        let entries = self.kv_entries(agent, prefix, after, limit)?;
        Ok(entries.into_iter().map(|entry| entry.key).collect())
    }

    /// Keys of `agent`, with the sizes of their values.
    pub(super) fn kv_entries(
        &self,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<KvEntry>, ReadError> {
        let agent = agent_key(agent);
        let head = kv_key(&agent, prefix);
        let after = after
            .map(|after| kv_key(&agent, after))
            .filter(|after| *after >= head);
        // No text contains this byte.
        let end = [head.as_slice(), &[0xff]].concat();
        let start = match after {
            Some(after) if after >= end => return Ok(Vec::new()),
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(head.clone()),
        };
        let keys = (start, Bound::Excluded(end));
        let found = self.select(|tables| tables.kv.excerpt(keys, Order::Ascending, limit))?;
        let mut entries = Vec::new();
        for row in found.rows()? {
            let (key, value) = row?;
            let Some(tail) = key.strip_prefix(head.as_slice()) else {
                break;
            };
            let Ok(tail) = std::str::from_utf8(tail) else {
                return Err(RowError::Damaged { table: "kv" }.into());
            };
            entries.push(KvEntry {
                key: format!("{prefix}{tail}"),
                // Nothing is copied, but a page contains its keys with their values: redb reads whole pages.
                bytes: raw("kv", value.value())?.len(),
            });
        }
        Ok(entries)
    }

    /// Number and size of the keys of `agent`.
    pub(super) fn usage(&self, agent: AgentId) -> Result<KvUsage, ReadError> {
        let found = self.select(|tables| tables.usage.lookup(agent_key(agent)))?;
        let Some(row) = found.row()? else {
            return Ok(KvUsage::default());
        };
        let UsageRow { keys, bytes, .. } = decode("usage", row.value())?;
        Ok(KvUsage { keys, bytes })
    }

    /// Every agent's record, by address.
    pub(super) fn agents(&self) -> Result<Vec<AgentRecord>, ReadError> {
        let mut agents: Vec<AgentRecord> = Vec::new();
        let keys = (Bound::Unbounded, Bound::Unbounded);
        let all =
            self.select(|tables| tables.agents.excerpt(keys, Order::Ascending, usize::MAX))?;
        for row in all.rows()? {
            let (_, row) = row?;
            let (sequence, row) = split_stamp("agents", row.value())?;
            let record = super::agent_row::decode_agent(row)?;
            agents.push(AgentRecord { sequence, ..record });
        }
        agents.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(agents)
    }

    /// Dead letters, the newest first.
    pub(super) fn dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<DeadLetterCursor>,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, ReadError> {
        let end = after.map(|place| dead_key(place.at_ms, &message_key(place.message)));
        let keys = (
            Bound::Unbounded,
            end.map_or(Bound::Unbounded, Bound::Excluded),
        );
        let letters =
            self.select(|tables| tables.dead.excerpt(keys, Order::Descending, usize::MAX))?;
        let since_ms = filter.since_ms.unwrap_or(0);
        let mut found = Vec::new();
        for row in letters.rows()? {
            if found.len() >= limit {
                break;
            }
            let letter: DeadLetter = decode("dead-letters", row?.1.value())?;
            if letter.at_ms < since_ms {
                break;
            }
            if filter.admits(&letter) {
                found.push(letter);
            }
        }
        Ok(found)
    }

    /// Searches dead letters from the oldest to the newest, starting behind `after`: at most `limit` letters, and a
    /// bounded part of the table.
    pub(super) fn scan_dead_letters(
        &self,
        filter: &DeadLetterFilter,
        after: Option<DeadLetterCursor>,
        limit: usize,
    ) -> Result<DeadLetterScan, ReadError> {
        let behind = after.map(|place| dead_key(place.at_ms, &message_key(place.message)));
        let first = dead_key(filter.since_ms.unwrap_or(0), &[0; 16]);
        let start = match behind {
            Some(behind) if behind >= first => Bound::Excluded(behind),
            Some(_) | None => Bound::Included(first),
        };
        let (mut scan, mut rows, mut bytes) = (DeadLetterScan::default(), 0, 0);
        let keys = (start, Bound::Unbounded);
        let letters =
            self.select(|tables| tables.dead.excerpt(keys, Order::Ascending, SCAN_ROWS_MAX))?;
        for row in letters.rows()? {
            let (_, row) = row?;
            let letter: DeadLetter = decode("dead-letters", row.value())?;
            if filter.until_ms.is_some_and(|until| letter.at_ms > until) {
                scan.next = None;
                return Ok(scan);
            }
            (rows, bytes) = (rows + 1, bytes + row.value().len());
            if filter.admits(&letter) {
                scan.found.push(FoundLetter {
                    message: letter.envelope.id,
                    receiver: letter.envelope.receiver.as_agent().cloned(),
                });
            }
            scan.next = Some(DeadLetterCursor::of(&letter));
            if scan.found.len() >= limit || rows >= SCAN_ROWS_MAX || bytes >= SCAN_BYTES_MAX {
                return Ok(scan);
            }
        }
        scan.next = None;
        Ok(scan)
    }

    /// The dead letter of a message.
    pub(super) fn dead_letter(&self, id: MessageId) -> Result<Option<DeadLetter>, ReadError> {
        let Some(MessageRow::Dead { at_ms, .. }) = self.message(id)? else {
            return Ok(None);
        };
        let key = dead_key(at_ms, &message_key(id));
        let found = self.select(|tables| tables.dead.lookup(key))?;
        let letter = found.row()?.map(|row| decode("dead-letters", row.value()));
        Ok(letter.transpose()?)
    }

    /// The number of unsettled messages.
    pub(super) fn pending_count(&self) -> Result<u64, ReadError> {
        self.select(|tables| tables.pending.len())
    }

    /// The number of dead letters.
    pub(super) fn dead_letter_count(&self) -> Result<u64, ReadError> {
        self.select(|tables| tables.dead.len())
    }

    /// The number of dead letters that were deleted because there were too many.
    pub(super) fn dropped_count(&self) -> Result<u64, ReadError> {
        let found = self.select(|tables| tables.meta.lookup(META_DROPPED.to_owned()))?;
        let count = found.row()?.map(|row| decode("meta", row.value()));
        Ok(count.transpose()?.unwrap_or(0))
    }

    /// A value of the node itself.
    pub(super) fn fact(&self, name: &str) -> Result<Option<Vec<u8>>, ReadError> {
        let key = format!("{NODE_PREFIX}{name}");
        let found = self.select(|tables| tables.meta.lookup(key))?;
        let Some(row) = found.row()? else {
            return Ok(None);
        };
        Ok(Some(raw("meta", row.value())?.to_vec()))
    }
}
