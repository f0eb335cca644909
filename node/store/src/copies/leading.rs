//! The ledger of a partition on its leader: passes its entries to the replicas, and acknowledges their operations when they are
//! committed.
//!
//! Decision: one entry of a partition is under way at a time, and the next one is gathered meanwhile (`uncommitted`). So entries
//! grow with the load. The price is that an operation can wait for two commits.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::{Clock, LedgerError, PartitionId};
use futures_util::future::BoxFuture;
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::{CopyError, CopyRows};
use crate::{
    handle::{Source, StoredLedger},
    options::Options,
    queue::{Gate, Job, WAITING_MAX},
    recent::Tables,
    uncommitted::Uncommitted,
};

/// The largest entry: a reaction with many large messages. Each copy has it in memory several times.
pub const ENTRY_BYTES_MAX: usize = 96 << 20;

/// Operations in one entry. With more, each of them would wait longer.
const OPERATIONS_MAX: usize = 1_024;

/// No more operations are added to an entry with this size: it delays the entries of other partitions.
const BYTES_MAX: usize = 1 << 20;

/// Bytes of dead letters that one entry can write to the reserve of a full disk.
const RESERVE_LETTER_BYTES_MAX: usize = 1 << 20;

/// How often an idle ledger deletes old rows of settled messages.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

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
    jobs: mpsc::Sender<Box<dyn Job>>,
    gate: Gate,
    uncommitted: Uncommitted,
    replication: Arc<dyn Replication>,
}

impl Leading {
    pub(crate) fn partition(&self) -> PartitionId {
        self.rows.partition()
    }

    pub(crate) fn is_leased(&self) -> bool {
        !self.jobs.is_closed() && self.replication.is_leased()
    }

    pub(crate) const fn uncommitted(&self) -> &Uncommitted {
        &self.uncommitted
    }

    pub(crate) fn is_disk_short(&self) -> bool {
        self.replication.is_disk_short()
    }

    pub(crate) fn fail(&self, reason: &str) {
        self.rows.shared.fail(reason);
    }

    pub(crate) fn select<T>(&self, select: impl FnOnce(&Tables) -> T) -> Result<T, LedgerError> {
        if self.jobs.is_closed() {
            return Err(LedgerError::Deposed);
        }
        Ok(select(&self.rows.read().tables))
    }

    pub(crate) fn send(
        &self,
        bytes: usize,
        waiting_max: usize,
        job: Box<dyn Job>,
    ) -> Result<(), LedgerError> {
        if self.jobs.is_closed() {
            return Err(LedgerError::Deposed);
        }
        self.gate.enter(bytes, waiting_max)?;
        self.jobs.try_send(job).map_err(|refused| {
            self.gate.leave(bytes);
            match refused {
                TrySendError::Full(_) => LedgerError::Busy,
                TrySendError::Closed(_) => LedgerError::Deposed,
            }
        })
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
        let (jobs, waiting) = mpsc::channel(WAITING_MAX + 1);
        let leading = Arc::new(Leading {
            rows: Arc::clone(self),
            jobs,
            gate: Gate::default(),
            uncommitted: Uncommitted::new(clock, options.partition_bounds()),
            replication,
        });
        let writer = Writer {
            leading: Arc::clone(&leading),
            waiting,
        };
        (
            StoredLedger::new(Source::Partition(leading)),
            Box::pin(writer.run()),
        )
    }
}

struct Writer {
    leading: Arc<Leading>,
    waiting: mpsc::Receiver<Box<dyn Job>>,
}

impl Drop for Writer {
    fn drop(&mut self) {
        // In this order, so that no agent reads the keys from before its own writes.
        self.waiting.close();
        self.leading.uncommitted.close();
    }
}

impl Writer {
    async fn run(mut self) {
        let (mut jobs, mut next_sweep) = (Vec::new(), Instant::now() + SWEEP_EVERY);
        let shared = Arc::clone(&self.leading.rows.shared);
        loop {
            let first = match timeout_at(next_sweep, self.waiting.recv()).await {
                Ok(None) => return,
                Ok(first) => first,
                Err(_idle) => None,
            };
            let (place, is_sweep) = (shared.rounds.join().await, first.is_none());
            self.take(first, &mut jobs);
            let Ok(entry) = self.seal(&mut jobs) else {
                return;
            };
            if is_sweep && entry.is_empty() {
                next_sweep = Instant::now() + SWEEP_EVERY;
            }
            let replication = &self.leading.replication;
            let committed = if entry.len() > ENTRY_BYTES_MAX {
                let error = LedgerError::Quota {
                    what: "bytes in one reaction",
                    max: ENTRY_BYTES_MAX as u64,
                };
                self.leading.uncommitted.lock().lose(&error);
                Err(error)
            } else {
                // Without changes the operations have only read, which needs no commit while the lease holds.
                let is_needed = !entry.is_empty() || !replication.is_leased();
                if is_needed && !replication.commit(entry).await {
                    return;
                }
                self.leading.uncommitted.commit();
                Ok(())
            };
            drop(place);
            for job in jobs.drain(..) {
                job.acknowledge(committed.clone());
            }
            // The agents that were just acknowledged react now, and their operations share the next entry.
            yield_now().await;
        }
    }

    /// Takes the jobs that wait behind `first`.
    fn take(&mut self, first: Option<Box<dyn Job>>, jobs: &mut Vec<Box<dyn Job>>) {
        let (mut next, mut bytes) = (first, 0);
        while let Some(job) = next.take() {
            bytes += job.bytes();
            self.leading.gate.leave(job.bytes());
            jobs.push(job);
            if jobs.len() < OPERATIONS_MAX && bytes < BYTES_MAX {
                next = self.waiting.try_recv().ok();
            }
        }
    }

    /// The entry with the early operations and these jobs; empty if they change nothing.
    fn seal(&self, jobs: &mut [Box<dyn Job>]) -> Result<Vec<u8>, CopyError> {
        let leading = &self.leading;
        leading.rows.shared.guarded(|| {
            let bytes = jobs.iter().map(|job| job.bytes()).sum();
            let reserve = leading.is_disk_short().then_some(RESERVE_LETTER_BYTES_MAX);
            let mut uncommitted = leading.uncommitted.lock();
            let sealed = uncommitted.seal(&leading.rows.read().tables, reserve, bytes, |group| {
                jobs.iter_mut().try_for_each(|job| job.apply(group))
            });
            Ok(sealed?.entry)
        })
    }
}
