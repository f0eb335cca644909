//! The part of a ledger that is not committed yet. Each ledger has one, whether its entries go to the log of the node or to the
//! replicas of a partition.
//!
//! ```text
//!   early operations ──▶ open entry ──seal──▶ sealed entry ──commit──▶ tables ◀── API, outboxes
//!   (caller's thread)        ▲                                            ▲
//!   queued operations ───────┘ (by the writer, just before the seal)      └── agents read all three
//! ```
//!
//! An *early* operation is applied at once, and its caller continues with the result while the commit is still to come. That is
//! how a message reaches its agent before it is stored, and how an agent begins its next reaction before the last one is
//! committed. Whatever is unusual (a refusal, a duplicate, a full entry, a failing disk) is not early: the caller queues the same
//! operation and waits, so there is one way to report an error.
//!
//! INVARIANT: entries are committed in order, and a lost entry takes the next one with it. So a committed operation has read
//! only committed rows.
//!
//! INVARIANT: the settlements that write the keys of one agent are applied in the order of their calls, early or not.

use std::{
    collections::HashMap,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use caxton_actors::ports::{Clock, LedgerError, unix_ms};
use redb::StorageError;
use tokio::sync::oneshot;

use super::{
    invariants::BrokenInvariant,
    queue::Job,
    recent::{Drafts, Tables},
    removed::IdSet,
    tables::IdKey,
    transaction::{Applied, Bounds, Context, Counters, Failure, Group, Transaction},
};

/// Early operations in one entry. With more, each of them would wait longer.
const OPERATIONS_MAX: usize = 2_048;

/// Bytes of early operations in one entry. This bounds the memory of rows that wait for a slow disk or a lost majority.
const BYTES_MAX: usize = 2 << 20;

/// Why early operations are lost when a later one has failed halfway.
const INTERRUPTED: &str = "another operation could not read the store";

type Waiter = oneshot::Sender<Result<(), LedgerError>>;

/// An operation that was applied before its commit.
pub(super) struct Pending<T> {
    pub(super) result: T,
    pub(super) entry: u64,
    pub(super) committed: oneshot::Receiver<Result<(), LedgerError>>,
}

/// What an early operation needs besides its work.
#[derive(Clone, Copy, Default)]
pub(super) struct EarlyTerms {
    pub(super) bytes: usize,
    /// The entry of the operation on whose result this one depends; 0 for an independent operation.
    pub(super) follows: u64,
    /// The agent whose keys it writes.
    pub(super) writer: Option<IdKey>,
}

/// An entry that is ready to be committed.
pub(super) struct Sealed {
    /// Empty if nothing has changed.
    pub(super) entry: Vec<u8>,
    pub(super) counters: Counters,
}

#[derive(Default)]
struct State {
    /// `None` at first, and after a loss: it is made from the tables then.
    transaction: Option<Transaction>,
    /// The number of entries that were sealed or lost. The open one has the next number.
    ended: u64,
    /// The last entry that was lost.
    last_lost: u64,
    /// Agents may have seen the sequences of lost entries, so these are not used again.
    sequence_min: u64,
    removed: IdSet,
    /// Messages whose rows were lost. A mailbox may still have one of them.
    lost_messages: IdSet,
    /// The early operations of the open entry, and their size.
    waiters: Vec<Waiter>,
    bytes: usize,
    /// Those of the sealed entry.
    sealed_waiters: Vec<Waiter>,
    /// The agents whose keys early operations have written, each with the last such entry.
    writers: HashMap<IdKey, u64>,
    /// Whether an early operation has failed after its first write.
    is_interrupted: bool,
    is_closed: bool,
}

/// The uncommitted operations of a ledger.
pub(super) struct Uncommitted {
    state: Mutex<State>,
    /// Whether [`State::writers`] has any. Most reads of keys need no lock then.
    has_writers: AtomicBool,
    /// The last entry that the writer was asked to commit.
    requested: Mutex<u64>,
    /// Messages that wait in the queue. An early one would overtake them.
    queued_messages: Arc<AtomicUsize>,
    /// The same for writes of keys, by the last byte of their agent's id. Agents that share a count only lose some overlap.
    queued_writes: [Arc<AtomicUsize>; 64],
    clock: Arc<dyn Clock>,
    bounds: Bounds,
}

/// Counts an operation as queued until it is dropped.
pub(super) struct Queued(Arc<AtomicUsize>);

impl Queued {
    fn count(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(count))
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The locked state. Lock it before the tables.
pub(super) struct Locked<'a> {
    state: MutexGuard<'a, State>,
    owner: &'a Uncommitted,
}

impl Uncommitted {
    pub(super) fn new(clock: Arc<dyn Clock>, bounds: Bounds) -> Self {
        Self {
            state: Mutex::default(),
            has_writers: AtomicBool::new(false),
            requested: Mutex::new(0),
            queued_messages: Arc::default(),
            queued_writes: std::array::from_fn(|_| Arc::default()),
            clock,
            bounds,
        }
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        // After a panic the writer discards the open entry.
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        Locked { state, owner: self }
    }

    pub(super) fn has_writers(&self) -> bool {
        self.has_writers.load(Ordering::Acquire)
    }

    pub(super) fn queue_message(&self) -> Queued {
        Queued::count(&self.queued_messages)
    }

    pub(super) fn has_queued_messages(&self) -> bool {
        self.queued_messages.load(Ordering::Acquire) > 0
    }

    #[expect(clippy::indexing_slicing, reason = "a remainder is below the length")]
    fn writes_of(&self, [.., last]: &IdKey) -> &Arc<AtomicUsize> {
        &self.queued_writes[usize::from(*last) % self.queued_writes.len()]
    }

    pub(super) fn queue_writes(&self, agent: &IdKey) -> Queued {
        Queued::count(self.writes_of(agent))
    }

    pub(super) fn has_queued_writes(&self, agent: &IdKey) -> bool {
        self.writes_of(agent).load(Ordering::Acquire) > 0
    }

    /// Returns whether the caller is the first to need the commit of this entry, and so MUST wake the writer.
    pub(super) fn request(&self, entry: u64) -> bool {
        let mut requested = (self.requested.lock()).unwrap_or_else(PoisonError::into_inner);
        let is_first = entry > *requested;
        *requested = entry.max(*requested);
        is_first
    }

    /// Acknowledges the early operations of the sealed entry. The tables MUST have its rows.
    pub(super) fn commit(&self) {
        let mut locked = self.lock();
        let state = &mut *locked.state;
        if let Some(transaction) = &mut state.transaction {
            transaction.commit(state.ended, &mut state.removed);
        }
        state.writers.retain(|_, entry| *entry > state.ended);
        (self.has_writers).store(!state.writers.is_empty(), Ordering::Release);
        let waiters = mem::take(&mut state.sealed_waiters);
        drop(locked);
        for waiter in waiters {
            let _not_awaited = waiter.send(Ok(()));
        }
    }

    /// Fails all early operations, now and from now on. Their callers get the error of a ledger that has ended.
    pub(super) fn close(&self) {
        let mut locked = self.lock();
        locked.discard();
        locked.state.is_closed = true;
    }
}

impl Locked<'_> {
    /// The uncommitted rows.
    pub(super) fn drafts(&self) -> Option<&Drafts> {
        self.state.transaction.as_ref().map(Transaction::drafts)
    }

    /// See [`Transaction::is_counting`].
    pub(super) fn is_counting(&self) -> bool {
        (self.state.transaction.as_ref()).is_some_and(Transaction::is_counting)
    }

    /// Whether an early operation has written keys of this agent.
    pub(super) fn is_writer(&self, agent: &IdKey) -> bool {
        self.state.writers.contains_key(agent)
    }

    /// Whether the row of this message may differ from the committed one, or was lost.
    pub(super) fn is_in_doubt(&self, message: &IdKey) -> bool {
        self.state.lost_messages.contains(message)
            || (self.drafts()).is_some_and(|drafts| drafts.messages.has_changed(message))
    }

    fn with_transaction<T>(
        &mut self,
        tables: &Tables,
        reserve: Option<usize>,
        work: impl FnOnce(&mut Transaction, Context<'_>) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let state = &mut *self.state;
        let transaction = match &mut state.transaction {
            Some(transaction) => transaction,
            none => none.insert(Transaction::begin(tables, state.sequence_min)?),
        };
        let context = Context {
            tables,
            entry: state.ended + 1,
            removed: &state.removed,
            lost_messages: &state.lost_messages,
            bounds: self.owner.bounds,
            now_ms: unix_ms(self.owner.clock.now()),
            clock: &*self.owner.clock,
            reserve,
        };
        work(transaction, context)
    }

    /// Applies an operation to the open entry. `None` if it must be queued instead: it has had no effect then.
    pub(super) fn apply_early<T>(
        &mut self,
        tables: &Tables,
        terms: EarlyTerms,
        work: impl FnOnce(&mut Group<'_>) -> Applied<Option<T>>,
    ) -> Option<Pending<T>> {
        let state = &*self.state;
        let has_room =
            state.waiters.len() < OPERATIONS_MAX && state.bytes + terms.bytes <= BYTES_MAX;
        let may_follow_lost = (1..=state.last_lost).contains(&terms.follows);
        if !has_room || may_follow_lost || state.is_interrupted || state.is_closed {
            return None;
        }
        // redb should not panic. If it does, the writer finds out why.
        let applied = catch_unwind(AssertUnwindSafe(|| {
            self.with_transaction(tables, None, |transaction, context| {
                match transaction.run(context, work) {
                    Ok(result) => Ok(result),
                    Err(Failure::Operation(_)) => Ok(None),
                    Err(Failure::Group(error)) => Err(error),
                }
            })
        }));
        let state = &mut *self.state;
        let Ok(Ok(result)) = applied else {
            state.is_interrupted = true;
            return None;
        };
        let (result, entry, (waiter, committed)) = (result?, state.ended + 1, oneshot::channel());
        state.waiters.push(waiter);
        state.bytes += terms.bytes;
        if let Some(agent) = terms.writer {
            state.writers.insert(agent, entry);
            self.owner.has_writers.store(true, Ordering::Release);
        }
        Some(Pending {
            result,
            entry,
            committed,
        })
    }

    /// Applies the queued operations, and ends the open entry. The one before it MUST be committed or lost.
    /// [`Uncommitted::commit`] or [`Self::lose`] MUST follow, also after an error.
    pub(super) fn seal(
        &mut self,
        tables: &Tables,
        reserve: Option<usize>,
        jobs: &mut [Box<dyn Job>],
    ) -> Result<Result<Sealed, BrokenInvariant>, StorageError> {
        let bytes = jobs.iter().map(|job| job.bytes()).sum();
        let sealed = self.seal_with(tables, reserve, bytes, |group| {
            jobs.iter_mut().try_for_each(|job| job.apply(group))
        })?;
        let broken = self
            .state
            .transaction
            .as_ref()
            .and_then(Transaction::broken);
        Ok(broken.map_or(Ok(sealed), Err))
    }

    /// [`Self::seal`] for any `work` that writes about `bytes`.
    pub(super) fn seal_with(
        &mut self,
        tables: &Tables,
        reserve: Option<usize>,
        bytes: usize,
        work: impl FnOnce(&mut Group<'_>) -> Result<(), StorageError>,
    ) -> Result<Sealed, StorageError> {
        if self.state.is_interrupted {
            self.lose(&LedgerError::Unreadable(INTERRUPTED.into()));
        } else if reserve.is_some() && !self.state.waiters.is_empty() {
            // They were applied before the disk was found to be full.
            self.lose(&LedgerError::DiskFull);
        }
        let bytes = bytes + self.state.bytes;
        let sealed = self.with_transaction(tables, reserve, |transaction, context| {
            transaction.run(context, work)?;
            transaction.seal(context, bytes)
        })?;
        let state = &mut *self.state;
        state.sealed_waiters = mem::take(&mut state.waiters);
        (state.ended, state.bytes) = (state.ended + 1, 0);
        Ok(sealed)
    }

    /// Discards all uncommitted rows, and fails their early operations.
    pub(super) fn lose(&mut self, error: &LedgerError) {
        for waiter in self.discard() {
            let _not_awaited = waiter.send(Err(error.clone()));
        }
    }

    fn discard(&mut self) -> Vec<Waiter> {
        let state = &mut *self.state;
        if let Some(transaction) = state.transaction.take() {
            state.sequence_min = transaction.next_sequence();
            let messages = transaction.drafts().messages.keys();
            state.lost_messages.extend(messages.copied());
        }
        state.ended += 1;
        (state.last_lost, state.bytes, state.is_interrupted) = (state.ended, 0, false);
        state.writers.clear();
        self.owner.has_writers.store(false, Ordering::Release);
        let mut waiters = mem::take(&mut state.sealed_waiters);
        waiters.append(&mut state.waiters);
        waiters
    }
}
