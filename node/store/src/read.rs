//! Reads the rows of a ledger, on the callers' threads.
//!
//! A read holds the lock of the tables only while it copies recent rows, so the writer never waits for a reader's disk access.

use std::{ops::Bound, sync::Arc};

use caxton_actors::{
    envelope::Envelope,
    ports::{AgentRecord, KeyedRequest, LedgerError, Pending},
};
use caxton_capabilities::{AgentId, MessageId};
use redb::StorageError;

use super::{
    file::damage,
    handle::StoredLedger,
    invariants::require,
    letters::REMOVED_KIND,
    recent::{Draft, Drafts, Excerpt, Keys, Lookup, Order, Table, TableKey, Tables},
    request_row::RequestRow,
    tables::{
        IdKey, MessageRow, NODE_PREFIX, PairKey, RowError, UsageRow, agent_key, decode,
        is_outbox_key, kv_key, message_key, pending_key, raw, split_pending_key, split_stamp,
    },
    usage::{COUNTED_KEYS_MAX, is_entity, keys_of},
};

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
pub(super) struct Reader<'store>(pub(super) &'store StoredLedger);

pub(super) fn lookup<K: TableKey>(table: &Table<K>, draft: Option<&Draft<K>>, key: K) -> Lookup<K> {
    match draft {
        Some(draft) => draft.lookup(table, key),
        None => table.lookup(key),
    }
}

pub(super) fn excerpt<K: TableKey>(
    table: &Table<K>,
    draft: Option<&Draft<K>>,
    keys: Keys<K>,
    order: Order,
    limit: usize,
) -> Excerpt<K> {
    match draft {
        Some(draft) => draft.excerpt(table, keys, order, limit),
        None => table.excerpt(keys, order, limit),
    }
}

impl Reader<'_> {
    /// Selects rows. `select` MUST NOT read the disk.
    pub(super) fn select<T>(&self, select: impl FnOnce(&Tables) -> T) -> Result<T, ReadError> {
        self.0.source.select(select)
    }

    /// [`Self::select`] for the messages of an agent, with those that are not committed.
    ///
    /// INVARIANT: not for an outbox, because nothing leaves a ledger before its commit.
    fn select_messages<T>(
        &self,
        agent: &IdKey,
        select: impl FnOnce(&Tables, Option<&Drafts>) -> T,
    ) -> Result<T, ReadError> {
        if is_outbox_key(agent) {
            return self.select(|tables| select(tables, None));
        }
        self.select_uncommitted(select)
    }

    /// [`Self::select`] with the rows that are not committed.
    pub(super) fn select_uncommitted<T>(
        &self,
        select: impl FnOnce(&Tables, Option<&Drafts>) -> T,
    ) -> Result<T, ReadError> {
        let locked = self.0.uncommitted().map(|uncommitted| uncommitted.lock());
        self.select(|tables| select(tables, locked.as_ref().and_then(|locked| locked.drafts())))
    }

    /// [`Self::select`] for the keys of an agent. Only an agent that waits for a commit of its own reads uncommitted ones: what
    /// another one sends is not held back.
    fn select_keys<T>(
        &self,
        agent: &IdKey,
        select: impl FnOnce(&Tables, Option<&Drafts>) -> T,
    ) -> Result<T, ReadError> {
        let uncommitted = (self.0.uncommitted()).filter(|uncommitted| uncommitted.has_writers());
        let locked = uncommitted.map(|uncommitted| uncommitted.lock());
        let locked = locked.filter(|locked| locked.is_writer(agent));
        self.select(|tables| select(tables, locked.as_ref().and_then(|locked| locked.drafts())))
    }

    fn select_pending(
        &self,
        agent: &IdKey,
        first: Bound<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Excerpt<PairKey>, ReadError> {
        let first = first.map(|sequence| pending_key(agent, sequence));
        let keys = (first, Bound::Included(pending_key(agent, u64::MAX)));
        self.select_messages(agent, |tables, drafts| {
            let draft = drafts.map(|drafts| &drafts.pending);
            excerpt(&tables.pending, draft, keys, order, limit)
        })
    }

    pub(super) fn message(&self, id: MessageId) -> Result<Option<MessageRow>, ReadError> {
        let found = self.select(|tables| tables.messages.lookup(message_key(id)))?;
        let row = found.row()?.map(|row| decode("messages", row.value()));
        Ok(row.transpose()?)
    }

    pub(super) fn committed_envelope(
        &self,
        agent: AgentId,
        sequence: u64,
    ) -> Result<Option<Arc<Envelope>>, ReadError> {
        let key = pending_key(&agent_key(agent), sequence);
        let found = self.select(|tables| tables.pending.lookup(key))?;
        let envelope = found.row()?.map(|row| decode("pending", row.value()));
        Ok(envelope.transpose()?.map(Arc::new))
    }

    /// Unsettled messages of `agent`.
    pub(super) fn pending(
        &self,
        agent: AgentId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<Pending>, ReadError> {
        let agent = agent_key(agent);
        let mut found = Vec::new();
        if after == u64::MAX {
            return Ok(found); // A range must not start after its end.
        }
        let waiting =
            self.select_pending(&agent, Bound::Excluded(after), Order::Ascending, limit)?;
        for row in waiting.rows()? {
            let (key, body) = row?;
            let (_, sequence) = split_pending_key(&key);
            let envelope: Arc<Envelope> = Arc::new(decode("pending", body.value())?);
            let state = self.select_messages(&agent, |tables, drafts| {
                let draft = drafts.map(|drafts| &drafts.messages);
                lookup(&tables.messages, draft, message_key(envelope.id))
            })?;
            let state = state.row()?.map(|row| decode("messages", row.value()));
            let attempts = match state.transpose()? {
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

    /// The sequence of the first or the last unsettled message of `agent` after `after`.
    pub(super) fn end_of_pending(
        &self,
        agent: AgentId,
        after: u64,
        order: Order,
    ) -> Result<Option<u64>, ReadError> {
        let Some(first) = after.checked_add(1) else {
            return Ok(None);
        };
        let waiting = self.select_pending(&agent_key(agent), Bound::Included(first), order, 1)?;
        let row = waiting.rows()?.next().transpose()?;
        Ok(row.map(|(key, _)| split_pending_key(&key).1))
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
        let mut found = RequestRow::decode(&message_key(request), row.value())?.request();
        let state = self.message(request)?;
        if let Some(settled) = state.filter(|state| !matches!(state, MessageRow::Pending { .. }))
            && self.is_void(&found.receiver, settled.sequence())?
        {
            return Ok(None);
        }
        if found.reply.is_none() {
            match state {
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

    /// A key of `agent`.
    pub(super) fn kv_get(&self, agent: AgentId, key: &str) -> Result<Option<Vec<u8>>, ReadError> {
        let agent = agent_key(agent);
        let key = kv_key(&agent, key);
        let found = self.select_keys(&agent, |tables, drafts| {
            lookup(&tables.kv, drafts.map(|drafts| &drafts.kv), key)
        })?;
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
        let found = self.select_keys(&agent, |tables, drafts| {
            let draft = drafts.map(|drafts| &drafts.kv);
            excerpt(&tables.kv, draft, keys, Order::Ascending, limit)
        })?;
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
                bytes: self.0.sealing.content_bytes(raw("kv", value.value())?),
            });
        }
        Ok(entries)
    }

    /// Number and size of the keys of `agent`.
    pub(super) fn usage(&self, agent: AgentId) -> Result<KvUsage, ReadError> {
        let agent = agent_key(agent);
        let (found, counted) = self.select_keys(&agent, |tables, drafts| {
            let (usage, kv) = drafts.map(|drafts| (&drafts.usage, &drafts.kv)).unzip();
            let keys = || {
                excerpt(
                    &tables.kv,
                    kv,
                    keys_of(&agent),
                    Order::Ascending,
                    COUNTED_KEYS_MAX,
                )
            };
            (
                lookup(&tables.usage, usage, agent),
                is_entity(&agent).then(keys),
            )
        })?;
        let UsageRow { keys, bytes, .. } = match (found.row()?, &counted) {
            (Some(row), _) => UsageRow::decode(row.value())?,
            (None, Some(keys)) => UsageRow::count(keys.rows()?)?,
            (None, None) => UsageRow::default(),
        };
        Ok(KvUsage { keys, bytes })
    }

    /// Every agent's record, by address.
    pub(super) fn agents(&self) -> Result<Vec<AgentRecord>, ReadError> {
        let mut agents: Vec<AgentRecord> = Vec::new();
        let keys = (Bound::Unbounded, Bound::Unbounded);
        let all =
            self.select(|tables| tables.agents.excerpt(keys, Order::Ascending, usize::MAX))?;
        for row in all.rows()? {
            let (key, row) = row?;
            let (sequence, row) = split_stamp("agents", row.value())?;
            let record = super::agent_row::decode_agent(row)?;
            require(
                key == agent_key(record.id),
                "the record of an agent is stored under its id",
            )
            .map_err(|broken| {
                ReadError::Ledger(LedgerError::Unreadable(broken.to_string().into()))
            })?;
            agents.push(AgentRecord { sequence, ..record });
        }
        agents.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(agents)
    }

    /// The number of unsettled messages.
    pub(super) fn pending_count(&self) -> Result<u64, ReadError> {
        self.select(|tables| tables.pending.len())
    }

    /// The number of dead letters.
    pub(super) fn dead_letter_count(&self) -> Result<u64, ReadError> {
        self.select(|tables| tables.dead.len())
    }

    /// The names of the node's own values that start with `prefix`.
    pub(super) fn fact_names(&self, prefix: &str) -> Result<Vec<String>, ReadError> {
        let first = format!("{NODE_PREFIX}{prefix}");
        let end = format!("{first}{}", char::MAX);
        let keys = (Bound::Included(first), Bound::Excluded(end));
        let found =
            self.select(|tables| tables.meta.excerpt(keys, Order::Ascending, usize::MAX))?;
        let names = found
            .rows()?
            .map(|row| Ok(row?.0.split_off(NODE_PREFIX.len())));
        names.collect()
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
