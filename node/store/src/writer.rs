//! The writer of a ledger: takes the waiting operations, has them committed as one entry, and acknowledges them.
//!
//! Ledgers differ only in their [`Storage`]: the log of this node for its pinned agents (`local`), or the replicas of a partition
//! (`copies::leading`). The writer does not know what an operation does (`transaction`).
//!
//! Decision: one entry of a ledger is under way at a time, and the next one is gathered meanwhile (`uncommitted`). So entries
//! grow with the load. The price is that an operation can wait for two commits.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::LedgerError;
use tokio::{
    sync::mpsc,
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::queue::{Command, Job, Queue};

/// Queued operations in one entry. With more, each of them would wait longer.
const OPERATIONS_MAX: usize = 1_024;

/// How often an idle ledger deletes old rows of settled messages.
const SWEEP_EVERY: Duration = Duration::from_secs(600);

/// Where the entries of a ledger become durable.
pub(super) trait Storage {
    /// No more operations are added to an entry with this size.
    const BYTES_MAX: usize;

    /// Returns when the next entry may be made.
    async fn ready(&mut self) {}

    /// Seals an entry with the early operations and these jobs, and returns when it is durable and in the tables. `false` if it
    /// has changed nothing. After [`LedgerError::Deposed`] its outcome is unknown; after another error it has no effect.
    async fn commit(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError>;

    /// Does the work between entries that is due, and returns when more will be.
    fn maintain(&mut self) -> Option<Instant> {
        None
    }
}

/// The receiving end of a queue. The ledger ends when it is dropped.
pub(super) struct Writer {
    pub(super) queue: Arc<Queue>,
    pub(super) waiting: mpsc::Receiver<Command>,
}

impl Drop for Writer {
    fn drop(&mut self) {
        // In this order, so that no agent reads the keys from before its own writes.
        self.waiting.close();
        self.queue.uncommitted.close();
    }
}

impl Writer {
    /// Runs until the queue is closed, or this node no longer leads the ledger.
    pub(super) async fn run<S: Storage>(mut self, storage: &mut S) {
        let (mut jobs, mut next_sweep) = (Vec::new(), Instant::now() + SWEEP_EVERY);
        loop {
            let until = storage.maintain().unwrap_or(next_sweep).min(next_sweep);
            let first = match timeout_at(until, self.waiting.recv()).await {
                Ok(Some(Command::Job(job))) => Some(job),
                Ok(Some(Command::Close) | None) => return,
                Err(_idle) if Instant::now() >= next_sweep => None,
                Err(_idle) => continue,
            };
            storage.ready().await;
            let is_open = first.is_none_or(|first| self.take(first, &mut jobs, S::BYTES_MAX));
            let committed = storage.commit(&mut jobs).await;
            if matches!(committed, Err(LedgerError::Deposed)) {
                return;
            }
            // Each entry deletes a batch of old rows. No caller awaits a sweep, so the next operation reports its failure.
            if jobs.is_empty() && !matches!(committed, Ok(true)) {
                next_sweep = Instant::now() + SWEEP_EVERY;
            } else if matches!(committed, Ok(true)) && self.queue.uncommitted.lock().is_counting() {
                next_sweep = Instant::now();
            }
            for mut job in jobs.drain(..) {
                let committed = match &committed {
                    // Perhaps only some jobs need the unreadable pages.
                    Err(LedgerError::Unreadable(_)) => {
                        storage.commit(std::slice::from_mut(&mut job)).await
                    }
                    other => other.clone(),
                };
                job.acknowledge(committed.map(drop));
            }
            if !is_open {
                return;
            }
            // The agents that were just acknowledged react now, and their operations share the next entry.
            yield_now().await;
        }
    }

    /// Takes `job` and those that wait behind it. Returns whether more can follow.
    fn take(
        &mut self,
        mut job: Box<dyn Job>,
        jobs: &mut Vec<Box<dyn Job>>,
        bytes_max: usize,
    ) -> bool {
        let mut bytes = 0;
        loop {
            bytes += job.bytes();
            self.queue.gate.leave(job.bytes());
            jobs.push(job);
            if jobs.len() >= OPERATIONS_MAX || bytes >= bytes_max {
                return true;
            }
            job = match self.waiting.try_recv() {
                Ok(Command::Job(job)) => job,
                Ok(Command::Close) => return false,
                Err(_empty) => return true,
            };
        }
    }
}
