//! One write transaction: its tables, counters and limits, and the rows that operations pass to it.
//!
//! The operations are in `messages`, `agent_keys`, `letters`, `removed` and `requests`, and the deletion of old rows is in
//! `expiry`. Commits are in `uncommitted`.
//!
//! INVARIANT: an operation returns [`Failure::Operation`] only before its first write, so that a failed operation has
//! no effect on the transaction that it shares with others.

use std::{collections::BTreeMap, mem};

use caxton_actors::ports::{Clock, Digest, EntityEvent, EntityRef, LedgerError};
use caxton_capabilities::EntityId;
use redb::StorageError;

use super::{
    file::{damaged, read_counters},
    invariants::{self, BrokenInvariant},
    keys::KvExpected,
    recent::{Drafts, LoggedTable, Tables},
    removed::IdSet,
    request_row::RequestRow,
    requests::StoredReply,
    tables::{
        IdKey, META_GROUPS, META_NEXT_SEQUENCE, NODE_PREFIX, PairKey, RowError, decode, encode,
        value_row,
    },
    totals::Totals,
    uncommitted::Sealed,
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
#[derive(Clone, Debug)]
pub(super) struct StoredMessage {
    pub(super) agent: IdKey,
    /// The entity that it is addressed to.
    pub(super) entity: Option<EntityId>,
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
    Retry {
        id: IdKey,
        attempts: u32,
    },
    Dead(LetterRow),
    If {
        id: IdKey,
        key: String,
        value: Option<Digest>,
    },
    IfKept(Vec<String>),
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
    pub(super) entity: Option<(EntityRef, EntityEvent)>,
    pub(super) mark: MarkRow,
    pub(super) writes: BTreeMap<String, Option<Vec<u8>>>,
    pub(super) outgoing: Vec<StoredMessage>,
    pub(super) replies: Vec<StoredReply>,
    pub(super) refused: Vec<LetterRow>,
}

/// A write of a single key.
#[derive(Debug)]
pub(super) struct KeyRow {
    /// Set if the key is that of an entity.
    pub(super) entity: Option<EntityRef>,
    pub(super) key: String,
    /// `None` deletes the key.
    pub(super) value: Option<Vec<u8>>,
    pub(super) expected: KvExpected,
}

/// The counters of a ledger, which are rows of `meta`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Counters {
    pub(super) next_sequence: u64,
    /// Committed groups. After a failed flush this shows whether the last group was committed.
    pub(super) groups: u64,
}

impl Counters {
    /// The counters in these tables.
    pub(super) fn of(tables: &Tables) -> Result<Self, StorageError> {
        read_counters(|name| {
            let row = tables.meta.get(&name.to_owned())?;
            let number = row.map(|row| decode("meta", row.value()));
            number.transpose().map_err(damaged)
        })
    }
}

/// Limits that operations must keep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(super) kv_bytes_max: u64,
    pub(super) tombstones_max: u64,
    pub(super) tombstone_window_ms: u64,
    /// The last messages of each outbox that are recognized after any time.
    pub(super) arrivals_max: u64,
}

/// What operations read besides their transaction.
#[derive(Clone, Copy)]
pub(super) struct Context<'txn> {
    pub(super) tables: &'txn Tables,
    /// The number of the open entry.
    pub(super) entry: u64,
    pub(super) removed: &'txn IdSet,
    pub(super) lost_messages: &'txn IdSet,
    pub(super) bounds: Bounds,
    pub(super) now_ms: u64,
    pub(super) clock: &'txn dyn Clock,
    pub(super) reserve: Option<usize>,
}

/// What operations have changed since the last commit. It lasts until an entry is lost.
pub(super) struct Transaction {
    drafts: Drafts,
    counters: Counters,
    /// The counters before the open entry.
    before: Counters,
    removed_now: Vec<IdKey>,
    returned_now: Vec<IdKey>,
    settled_now: Vec<IdKey>,
    totals: Totals,
    changed: bool,
    broken: Option<BrokenInvariant>,
}

impl Transaction {
    /// Begins on the committed rows, with no sequence below `sequence_min`.
    pub(super) fn begin(tables: &Tables, sequence_min: u64) -> Result<Self, StorageError> {
        let mut counters = Counters::of(tables)?;
        counters.next_sequence = counters.next_sequence.max(sequence_min);
        Ok(Self {
            drafts: Drafts::of(tables),
            counters,
            before: counters,
            removed_now: Vec::new(),
            returned_now: Vec::new(),
            settled_now: Vec::new(),
            totals: Totals::of(tables)?,
            changed: false,
            broken: None,
        })
    }

    pub(super) const fn drafts(&self) -> &Drafts {
        &self.drafts
    }

    pub(super) const fn next_sequence(&self) -> u64 {
        self.counters.next_sequence
    }

    /// The first invariant that an operation has broken. Its entry MUST NOT be committed then.
    pub(super) const fn broken(&self) -> Option<BrokenInvariant> {
        self.broken
    }

    /// Whether further entries are needed to count the rows of an earlier release.
    pub(super) const fn is_counting(&self) -> bool {
        self.totals.is_counting()
    }

    /// Applies operations to the open entry.
    pub(super) fn run<T>(
        &mut self,
        context: Context<'_>,
        work: impl FnOnce(&mut Group<'_>) -> T,
    ) -> T {
        let (Context { tables, entry, .. }, drafts) = (context, &mut self.drafts);
        let mut group = Group {
            messages: LoggedTable::new(&tables.messages, &mut drafts.messages, entry),
            pending: LoggedTable::new(&tables.pending, &mut drafts.pending, entry),
            kv: LoggedTable::new(&tables.kv, &mut drafts.kv, entry),
            usage: LoggedTable::new(&tables.usage, &mut drafts.usage, entry),
            agents: LoggedTable::new(&tables.agents, &mut drafts.agents, entry),
            dead: LoggedTable::new(&tables.dead, &mut drafts.dead, entry),
            requests: LoggedTable::new(&tables.requests, &mut drafts.requests, entry),
            request_times: LoggedTable::new(
                &tables.request_times,
                &mut drafts.request_times,
                entry,
            ),
            meta: LoggedTable::new(&tables.meta, &mut drafts.meta, entry),
            removed: context.removed,
            lost_messages: context.lost_messages,
            removed_now: &mut self.removed_now,
            returned_now: &mut self.returned_now,
            settled_now: &mut self.settled_now,
            totals: &mut self.totals,
            first_sequence: self.before.next_sequence,
            counters: &mut self.counters,
            bounds: context.bounds,
            now_ms: context.now_ms,
            clock: context.clock,
            changed: self.changed,
            broken: &mut self.broken,
            reserve: context.reserve,
        };
        let result = work(&mut group);
        self.changed = group.changed;
        result
    }

    /// Ends the open entry, which has about `bytes`.
    pub(super) fn seal(
        &mut self,
        context: Context<'_>,
        bytes: usize,
    ) -> Result<Sealed, StorageError> {
        let before = self.before;
        let finished = self.run(context, |group| {
            group.expire()?;
            group.put_totals()?;
            group.put_counters(before)
        });
        finished.map_err(|failure| match failure {
            Failure::Group(error) => error,
            Failure::Operation(error) => StorageError::Corrupted(error.to_string()),
        })?;
        self.before = self.counters;
        let has_changed = mem::take(&mut self.changed);
        let entry = has_changed.then(|| self.drafts.entry(bytes));
        Ok(Sealed {
            entry: entry.unwrap_or_default(),
            counters: self.counters,
        })
    }

    /// Forgets the sealed `entry`, which the tables have now.
    pub(super) fn commit(&mut self, entry: u64, removed: &mut IdSet) {
        self.drafts.forget(entry);
        // Only queued operations remove agents, so none of these is of the open entry.
        removed.forget(&mem::take(&mut self.returned_now));
        removed.extend(self.removed_now.drain(..));
    }
}

/// The tables and counters that the operations of an entry change.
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
    pub(super) removed: &'txn IdSet,
    pub(super) removed_now: &'txn mut Vec<IdKey>,
    /// Messages whose rows were in a lost entry.
    pub(super) lost_messages: &'txn IdSet,
    /// Agents that have returned to the ledger in this group.
    pub(super) returned_now: &'txn mut Vec<IdKey>,
    /// Messages that this group has settled.
    pub(super) settled_now: &'txn mut Vec<IdKey>,
    pub(super) totals: &'txn mut Totals,
    /// The sequence of this group's first change.
    pub(super) first_sequence: u64,
    pub(super) counters: &'txn mut Counters,
    pub(super) bounds: Bounds,
    pub(super) now_ms: u64,
    pub(super) clock: &'txn dyn Clock,
    /// Whether there is anything to commit.
    pub(super) changed: bool,
    broken: &'txn mut Option<BrokenInvariant>,
    /// Set if the group uses the reserve of a full disk: the bytes of messages that one operation may turn into dead letters.
    pub(super) reserve: Option<usize>,
}

impl Group<'_> {
    /// Asserts an invariant. The operation goes on, but its entry is not committed unless that holds.
    pub(super) fn require(&mut self, holds: bool, invariant: &'static str) {
        if let Err(broken) = invariants::require(holds, invariant) {
            self.broken.get_or_insert(broken);
        }
    }

    /// Returns an error on a full disk, whose reserve is not for the data of agents.
    pub(super) fn refuse_on_full_disk(&self) -> Applied<()> {
        if self.reserve.is_some() {
            return Err(LedgerError::DiskFull.into());
        }
        Ok(())
    }

    /// Writes the counters that have changed.
    fn put_counters(&mut self, before: Counters) -> Applied<()> {
        if self.counters.next_sequence != before.next_sequence {
            self.put_meta(META_NEXT_SEQUENCE, &encode(&self.counters.next_sequence)?)?;
        }
        if self.changed {
            self.counters.groups += 1;
            self.put_meta(META_GROUPS, &encode(&self.counters.groups)?)?;
        }
        Ok(())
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
