//! The storage of a partition's ledger on its leader: passes its entries to the replicas.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::{Clock, LedgerError, PartitionId};
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use super::{
    CopyError, CopyRows,
    rounds::{Place, Rounds},
};
use crate::{
    handle::{Source, StoredLedger},
    invariants::{BrokenInvariant, require},
    meter::StorageMeter,
    options::Options,
    queue::{Job, Queue},
    recent::Tables,
    transaction::Counters,
    uncommitted::{Sealed, Uncommitted},
    writer::Storage,
};

/// The largest entry: a reaction with many large messages. Each copy has it in memory several times.
pub const ENTRY_BYTES_MAX: usize = 96 << 20;

/// Bytes of dead letters that one operation can write to the reserve of a full disk.
const RESERVE_LETTER_BYTES_MAX: usize = 1 << 20;

/// The time between a broken invariant and the next leadership, which may break it again.
const BROKEN_PAUSE: Duration = Duration::from_secs(1);

/// Commits the entries of one leadership.
pub trait Replication: Send + Sync + 'static {
    /// Returns `true` once the entry is committed and applied to this copy. After `false` its outcome is unknown, and the
    /// leadership is over.
    fn commit(&self, entry: Vec<u8>) -> BoxFuture<'_, bool>;

    /// Whether no other node can lead now.
    fn is_leased(&self) -> bool;

    /// Whether only the reserve of the disk is free.
    fn is_disk_short(&self) -> bool;
}

/// What the handles of a ledger share with its writer.
pub(crate) struct Leading {
    rows: Arc<CopyRows>,
    pub(crate) queue: Arc<Queue>,
    replication: Arc<dyn Replication>,
}

impl Leading {
    pub(crate) fn partition(&self) -> PartitionId {
        self.rows.partition()
    }

    pub(crate) fn meter(&self) -> &StorageMeter {
        &self.rows.shared.meter
    }

    pub(crate) fn is_leased(&self) -> bool {
        !self.queue.has_ended() && self.replication.is_leased()
    }

    pub(crate) fn is_disk_short(&self) -> bool {
        self.replication.is_disk_short()
    }

    pub(crate) fn fail(&self, reason: &str) {
        self.rows.shared.fail(reason);
    }

    pub(crate) fn select<T>(&self, select: impl FnOnce(&Tables) -> T) -> Result<T, LedgerError> {
        if self.queue.has_ended() {
            return Err(LedgerError::Deposed);
        }
        Ok(select(&self.rows.read().tables))
    }
}

impl CopyRows {
    /// The ledger of this partition for one leadership, and its writer. The ledger ends when that future ends or is dropped.
    /// All earlier entries MUST be applied.
    pub fn lead(
        self: &Arc<Self>,
        replication: Arc<dyn Replication>,
        options: &Options,
        clock: Arc<dyn Clock>,
    ) -> (StoredLedger, BoxFuture<'static, ()>) {
        let (queue, writer) = Queue::new(Uncommitted::new(clock, options.partition_bounds()));
        let leading = Arc::new(Leading {
            rows: Arc::clone(self),
            queue,
            replication,
        });
        let ledger = StoredLedger::new(Source::Partition(Arc::clone(&leading)));
        let writing = async move {
            let mut storage = Replicated {
                leading: &leading,
                rounds: &leading.rows.shared.rounds,
                place: None,
                is_broken: false,
            };
            writer.run(&mut storage).await;
            if storage.is_broken {
                sleep(BROKEN_PAUSE).await;
            }
        };
        (ledger, Box::pin(writing))
    }
}

struct Replicated<'a> {
    leading: &'a Leading,
    rounds: &'a Rounds,
    /// The place of the next entry.
    place: Option<Place<'a>>,
    is_broken: bool,
}

impl Storage for Replicated<'_> {
    /// A larger entry would delay those of other partitions.
    const BYTES_MAX: usize = 1 << 20;

    async fn ready(&mut self) {
        self.place = Some(self.rounds.join().await);
    }

    async fn commit(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError> {
        let _place = self.place.take();
        let leading = self.leading;
        let (queue, replication) = (&leading.queue, &leading.replication);
        // A failed database ends all copies of this node.
        let sealed = self.seal(jobs).map_err(|_failed| LedgerError::Deposed)?;
        let Sealed { entry, counters } = sealed.map_err(|broken| self.end(broken))?;
        if entry.len() > ENTRY_BYTES_MAX {
            let error = LedgerError::Quota {
                what: "bytes in one reaction",
                max: ENTRY_BYTES_MAX as u64,
            };
            queue.uncommitted.lock().lose(&error);
            return Err(error);
        }
        // Without changes the operations have only read, which needs no commit while the lease holds.
        let has_changes = !entry.is_empty();
        if (has_changes || !replication.is_leased()) && !replication.commit(entry).await {
            return Err(LedgerError::Deposed);
        }
        if has_changes && let Ok(applied) = Counters::of(&leading.rows.read().tables) {
            // A later leader may have added entries since.
            let is_applied = applied.groups >= counters.groups;
            let applied = require(
                is_applied,
                "the rows of a leader have the entries that it has committed",
            );
            applied.map_err(|broken| self.end(broken))?;
        }
        queue.uncommitted.commit();
        Ok(has_changes)
    }
}

impl Replicated<'_> {
    /// The error that ends the leadership.
    const fn end(&mut self, _broken: BrokenInvariant) -> LedgerError {
        self.is_broken = true;
        LedgerError::Deposed
    }

    /// The entry with the early operations and these jobs; empty if they change nothing.
    fn seal(
        &self,
        jobs: &mut [Box<dyn Job>],
    ) -> Result<Result<Sealed, BrokenInvariant>, CopyError> {
        let leading = self.leading;
        leading.rows.shared.guarded(|| {
            let reserve = leading.is_disk_short().then_some(RESERVE_LETTER_BYTES_MAX);
            let mut uncommitted = leading.queue.uncommitted.lock();
            let sealed = uncommitted.seal(&leading.rows.read().tables, reserve, jobs);
            Ok(sealed?)
        })
    }
}
