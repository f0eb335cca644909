//! One write transaction: its tables, counters and limits, and the rows that operations pass to it.
//!
//! The operations are in `messages`, `agent_keys`, `letters`, `removed` and `requests`, and the deletion of old rows is in
//! `expiry`. Threads, channels and commits are in `writer`.
//!
//! INVARIANT: an operation returns [`Failure::Operation`] only before its first write, so that a failed operation has
//! no effect on the transaction that it shares with others.

use std::{collections::BTreeMap, mem};

use caxton_actors::ports::LedgerError;
use redb::StorageError;

use super::{
    changes::{Changes, TableNumber},
    keys::KvExpected,
    recent::{LoggedTable, Tables, Written},
    removed::Removed,
    requests::{RequestRow, StoredReply},
    tables::{
        IdKey, META_DROPPED, META_GROUPS, META_NEXT_SEQUENCE, META_REQUEST_BYTES, NODE_PREFIX,
        PairKey, RowError, encode, value_row,
    },
};

/// Why an operation was not applied.
#[derive(Debug)]
pub(super) enum Failure {
    /// Only this operation failed, and wrote nothing.
    Operation(LedgerError),
    /// The store failed, and with it the whole group.
    Group(StorageError),
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Group(error)
    }
}

impl From<RowError> for Failure {
    fn from(error: RowError) -> Self {
        Self::Operation(error.into())
    }
}

impl From<LedgerError> for Failure {
    fn from(error: LedgerError) -> Self {
        Self::Operation(error)
    }
}

/// The result of an operation.
pub(super) type Applied<T> = Result<T, Failure>;

/// An encoded message to store.
#[derive(Debug)]
pub(super) struct StoredMessage {
    pub(super) agent: IdKey,
    pub(super) id: IdKey,
    pub(super) envelope: Vec<u8>,
    /// Its row in `requests`, if it has an idempotency key.
    pub(super) request: Option<RequestRow>,
}

/// The encoded mark of a settlement.
#[derive(Debug)]
pub(super) enum MarkRow {
    None,
    Done(IdKey),
    Retry { id: IdKey, attempts: u32 },
    Dead(LetterRow),
}

/// An encoded dead letter.
#[derive(Debug)]
pub(super) struct LetterRow {
    pub(super) id: IdKey,
    pub(super) at_ms: u64,
    pub(super) letter: Vec<u8>,
}

/// An encoded settlement.
#[derive(Debug)]
pub(super) struct SettlementRow {
    pub(super) agent: IdKey,
    pub(super) mark: MarkRow,
    pub(super) writes: BTreeMap<String, Option<Vec<u8>>>,
    pub(super) outgoing: Vec<StoredMessage>,
    pub(super) replies: Vec<StoredReply>,
}

/// A write of a single key.
#[derive(Debug)]
pub(super) struct KeyRow {
    pub(super) key: String,
    /// `None` deletes the key.
    pub(super) value: Option<Vec<u8>>,
    pub(super) expected: KvExpected,
}

/// Counters that the writer keeps between groups. A group works on a copy, which is adopted after the commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Counters {
    pub(super) next_sequence: u64,
    pub(super) dropped: u64,
    /// Committed groups. After a failed flush this shows whether the last group was committed.
    pub(super) groups: u64,
    /// Size of the rows of remembered requests.
    pub(super) request_bytes: u64,
}

/// The result of a group.
pub(super) struct GroupResult {
    pub(super) written: Written,
    pub(super) counters: Counters,
    /// Agents that were removed.
    pub(super) removed: Vec<IdKey>,
    /// Agents that were removed earlier, and have returned.
    pub(super) returned: Vec<IdKey>,
    /// Whether there is anything to commit.
    pub(super) changed: bool,
}

/// Limits that operations must keep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(super) kv_bytes_max: u64,
    pub(super) dead_letters_max: u64,
    pub(super) tombstones_max: u64,
    pub(super) tombstone_window_ms: u64,
    /// Idempotency keys of settled messages.
    pub(super) keys_max: u64,
    pub(super) request_bytes_max: u64,
    /// The last messages of each outbox that are recognized after any time.
    pub(super) arrivals_max: u64,
}

impl Bounds {
    /// For transactions without operations.
    pub(super) const NONE: Self = Self {
        kv_bytes_max: 0,
        dead_letters_max: 0,
        tombstones_max: 0,
        tombstone_window_ms: 0,
        keys_max: 0,
        request_bytes_max: 0,
        arrivals_max: 1,
    };
}

/// The open tables of one write transaction, and the counters of its group.
pub(super) struct Group<'txn> {
    pub(super) messages: LoggedTable<'txn, IdKey>,
    pub(super) pending: LoggedTable<'txn, PairKey>,
    pub(super) kv: LoggedTable<'txn, Vec<u8>>,
    pub(super) usage: LoggedTable<'txn, IdKey>,
    pub(super) agents: LoggedTable<'txn, IdKey>,
    pub(super) dead: LoggedTable<'txn, PairKey>,
    pub(super) requests: LoggedTable<'txn, IdKey>,
    pub(super) request_times: LoggedTable<'txn, PairKey>,
    pub(super) meta: LoggedTable<'txn, String>,
    /// Agents removed before this group, and by it.
    pub(super) removed: &'txn Removed,
    pub(super) removed_now: Vec<IdKey>,
    /// Agents that have returned to the ledger in this group.
    pub(super) returned_now: Vec<IdKey>,
    /// Messages that this group has settled.
    pub(super) settled_now: Vec<IdKey>,
    /// The sequence of this group's first change.
    pub(super) first_sequence: u64,
    pub(super) counters: Counters,
    pub(super) bounds: Bounds,
    pub(super) now_ms: u64,
    /// Whether there is anything to commit.
    pub(super) changed: bool,
    /// Bytes that new dead letters may take if the group uses the reserve of a full disk.
    pub(super) reserve: Option<usize>,
}

impl<'txn> Group<'txn> {
    /// A group on these tables. What it writes is added to `changes`.
    pub(super) fn new(
        tables: &'txn Tables,
        changes: &'txn Changes,
        removed: &'txn Removed,
        counters: Counters,
        bounds: Bounds,
        now_ms: u64,
    ) -> Self {
        Self {
            messages: LoggedTable::new(&tables.messages, TableNumber::MESSAGES, changes),
            pending: LoggedTable::new(&tables.pending, TableNumber::PENDING, changes),
            kv: LoggedTable::new(&tables.kv, TableNumber::KV, changes),
            usage: LoggedTable::new(&tables.usage, TableNumber::USAGE, changes),
            agents: LoggedTable::new(&tables.agents, TableNumber::AGENTS, changes),
            dead: LoggedTable::new(&tables.dead, TableNumber::DEAD, changes),
            requests: LoggedTable::new(&tables.requests, TableNumber::REQUESTS, changes),
            request_times: LoggedTable::new(
                &tables.request_times,
                TableNumber::REQUEST_TIMES,
                changes,
            ),
            meta: LoggedTable::new(&tables.meta, TableNumber::META, changes),
            removed,
            removed_now: Vec::new(),
            returned_now: Vec::new(),
            settled_now: Vec::new(),
            first_sequence: counters.next_sequence,
            counters,
            bounds,
            now_ms,
            changed: false,
            reserve: None,
        }
    }

    /// Returns an error on a full disk, whose reserve is not for the data of agents.
    pub(super) fn refuse_on_full_disk(&self) -> Applied<()> {
        if self.reserve.is_some() {
            return Err(LedgerError::DiskFull.into());
        }
        Ok(())
    }

    /// Writes the counters of the group, and returns its result, which is valid after the commit.
    pub(super) fn finish(mut self, before: Counters) -> Applied<GroupResult> {
        if self.counters.next_sequence != before.next_sequence {
            self.put_meta(META_NEXT_SEQUENCE, &encode(&self.counters.next_sequence)?)?;
        }
        if self.counters.dropped != before.dropped {
            self.put_meta(META_DROPPED, &encode(&self.counters.dropped)?)?;
        }
        if self.counters.request_bytes != before.request_bytes {
            self.put_meta(META_REQUEST_BYTES, &encode(&self.counters.request_bytes)?)?;
        }
        if self.changed {
            self.counters.groups += 1;
            self.put_meta(META_GROUPS, &encode(&self.counters.groups)?)?;
        }
        Ok(GroupResult {
            counters: self.counters,
            removed: mem::take(&mut self.removed_now),
            returned: mem::take(&mut self.returned_now),
            changed: self.changed,
            written: self.into_written(),
        })
    }

    /// The rows that the group has written.
    pub(super) fn into_written(self) -> Written {
        Written {
            messages: self.messages.into_written(),
            pending: self.pending.into_written(),
            kv: self.kv.into_written(),
            usage: self.usage.into_written(),
            agents: self.agents.into_written(),
            dead: self.dead.into_written(),
            requests: self.requests.into_written(),
            request_times: self.request_times.into_written(),
            meta: self.meta.into_written(),
        }
    }

    /// Takes the sequence number of the next change.
    pub(super) const fn take_sequence(&mut self) -> u64 {
        let sequence = self.counters.next_sequence;
        self.counters.next_sequence += 1;
        self.changed = true;
        sequence
    }

    /// Writes a value of the node itself.
    pub(super) fn put_fact(&mut self, name: &str, value: &[u8]) -> Applied<()> {
        self.put_meta(&format!("{NODE_PREFIX}{name}"), &value_row(value))
    }

    /// Writes a row of `meta`.
    pub(super) fn put_meta(&mut self, name: &str, row: &[u8]) -> Applied<()> {
        self.meta.insert(&name.to_owned(), row)?;
        self.changed = true;
        Ok(())
    }
}
