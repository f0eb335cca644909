//! The storage of the ledger whose only replica is on this node: writes each entry to the log with one flush, and makes it visible
//! to readers. It blocks, so the ledger's writer has a thread of its own.
//!
//! The database file follows later (`saving`). If the log refuses a
//! group, nothing of it remains, and the writer tries again with the next operations, after a longer pause each time. After
//! a failure of the database it is reopened (`recovery`), because redb refuses to continue after an I/O error, and completed
//! from the log; a damaged one stays closed.

mod recovery;
mod saver;
mod saving;
mod space;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_actors::ports::LedgerError;
use caxton_files::full_disk;
use redb::StorageError;
use tokio::time::Instant;

use super::{
    changes::ApplyError,
    file::storage,
    invariants::BrokenInvariant,
    log::{GroupId, Log, LogError, Record},
    medium::Medium,
    meter::MeteredLedger,
    queue::{Job, Queue},
    recent::{OpenDatabase, Tables},
    transaction::Counters,
    uncommitted::Sealed,
    writer::Storage,
};
use recovery::{refusal, unwritable};
pub(super) use saver::Saver;
pub(super) use saving::Unsaved;
pub(super) use space::FreePages;

/// One operation can fill this part of the reserve of a full disk with dead letters: a quarter.
const RESERVE_LETTER_SHARE: u64 = 4;

/// The state of the database for readers and the writer.
pub(super) enum Access {
    /// Open.
    Open(Box<OpenDatabase>),
    /// Failed, and not reopened yet.
    Failed(Arc<str>),
    /// Closed.
    Closed,
}

/// State shared by the writer and its callers.
pub(super) struct Shared {
    pub(super) access: RwLock<Access>,
    pub(super) queue: Arc<Queue>,
    /// Why the last group was not committed; `None` while writes succeed.
    pub(super) trouble: RwLock<Option<Arc<str>>>,
    pub(super) metered: MeteredLedger,
    /// Whether the writer must find out if the database still works.
    pub(super) has_failed_read: AtomicBool,
    /// Whether the last attempt to reopen the database has failed.
    pub(super) stays_closed: AtomicBool,
}

impl Shared {
    fn set_access(&self, access: Access) {
        let before = std::mem::replace(
            &mut *self.access.write().unwrap_or_else(PoisonError::into_inner),
            access,
        );
        // Dropping a database closes it, which takes a while, so do it without the lock.
        drop(before);
    }

    /// Uses the database beside its readers.
    fn with_open<T, E: From<StorageError>>(
        &self,
        work: impl FnOnce(&OpenDatabase) -> Result<T, E>,
    ) -> Result<T, E> {
        match &*self.access.read().unwrap_or_else(PoisonError::into_inner) {
            Access::Open(open) => work(open),
            Access::Failed(_) | Access::Closed => Err(StorageError::PreviousIo.into()),
        }
    }

    /// Changes the tables while readers wait. Only the writer closes the database, so it is still open.
    fn change_tables<T>(&self, change: impl FnOnce(&mut Tables) -> T) -> Option<T> {
        match &mut *self.access.write().unwrap_or_else(PoisonError::into_inner) {
            Access::Open(open) => Some(change(&mut open.tables)),
            Access::Failed(_) | Access::Closed => None,
        }
    }

    /// Whether the last attempts to write have succeeded.
    pub(super) fn is_writable(&self) -> bool {
        let trouble = self.trouble.read();
        trouble.unwrap_or_else(PoisonError::into_inner).is_none()
    }

    fn set_trouble(&self, trouble: Option<Arc<str>>) {
        *self.trouble.write().unwrap_or_else(PoisonError::into_inner) = trouble;
    }
}

/// The log and the database of this node.
pub(super) struct Local {
    pub(super) shared: Arc<Shared>,
    pub(super) medium: Arc<dyn Medium>,
    pub(super) saver: Saver,
    pub(super) log: Log,
    /// Groups that are in the log, but not in the database file.
    pub(super) unsaved: Unsaved,
    pub(super) path: PathBuf,
    /// The counters after the last committed entry.
    pub(super) counters: Counters,
    /// The end of the current pause, and the length of the next.
    pub(super) pause: Option<(Instant, Duration)>,
    /// The last damage that was logged.
    pub(super) damage: Option<Arc<str>>,
    /// Whether only the reserve of the disk is free, which is not for the data of agents.
    pub(super) is_from_reserve: bool,
    /// The free pages of the database while the disk is full.
    pub(super) free_pages: FreePages,
}

impl Storage for Local {
    /// Half of the smallest write cache of redb.
    const BYTES_MAX: usize = 8 << 20;

    async fn commit(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError> {
        self.save_many();
        self.look_at_disk();
        let committed = self.commit_once(jobs);
        if matches!(committed, Err(LedgerError::DiskFull))
            && !self.is_from_reserve
            && self.is_open()
        {
            // The log has no space for the whole group, but perhaps for the operations of the node and its operators.
            return self.commit_from_reserve(jobs);
        }
        committed
    }

    fn maintain(&mut self) -> Option<Instant> {
        self.save_if_due()
    }
}

impl Local {
    /// Saves and closes the database. The writer MUST have ended.
    pub(super) fn close(mut self) {
        self.finish();
        self.shared.set_access(Access::Closed);
    }

    /// Runs a transaction that may use the reserve of a full disk, in which operations of agents are refused. The store
    /// stays paused for those.
    fn commit_from_reserve(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError> {
        let pause = self.pause.take();
        self.is_from_reserve = true;
        let committed = self.commit_once(jobs);
        self.is_from_reserve = false;
        self.pause = self.pause.or(pause);
        committed
    }

    /// Runs one transaction. After an error it has no effect, and the database was reopened if necessary.
    fn commit_once(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError> {
        let committed = self.try_commit(jobs);
        let uncommitted = &self.shared.queue.uncommitted;
        match &committed {
            Ok(_) => uncommitted.commit(),
            Err(error) => uncommitted.lock().lose(error),
        }
        committed
    }

    fn try_commit(&mut self, jobs: &mut [Box<dyn Job>]) -> Result<bool, LedgerError> {
        if let Some(reason) = self.paused() {
            return Err(unwritable(reason));
        }
        // redb should not panic. If it does, this thread must continue, because no other can write.
        match catch_unwind(AssertUnwindSafe(|| self.transact(jobs))) {
            Ok(Ok(sealed)) => {
                self.note_committed(&sealed);
                Ok(!sealed.entry.is_empty())
            }
            Ok(Err(Refusal::Log(error))) => Err(self.refuse(refusal(&error))),
            Ok(Err(Refusal::Broken(broken))) => Err(self.refuse(broken.to_string().into())),
            Ok(Err(Refusal::Database(error))) => Err(self.recover(&error)),
            Err(_) => Err(self.fail("internal error")),
        }
    }

    fn note_committed(&mut self, Sealed { entry, counters }: &Sealed) {
        if !entry.is_empty() {
            self.counters = *counters;
            self.unsaved.add(entry.len());
            self.use_free_pages(entry.len());
            self.shared.metered.follow(entry);
        }
        if self.pause.take().is_some() {
            tracing::info!("the store accepts writes again");
            self.clear_trouble();
        }
    }

    fn is_open(&self) -> bool {
        let access = self.shared.access.read();
        matches!(
            &*access.unwrap_or_else(PoisonError::into_inner),
            Access::Open(_)
        )
    }

    /// Makes the early operations and these jobs durable, and visible. Without changes no flush is needed.
    fn transact(&self, jobs: &mut [Box<dyn Job>]) -> Result<Sealed, Refusal> {
        let shared = &self.shared;
        if shared.has_failed_read.swap(false, Ordering::AcqRel) {
            // A group may need no page of the database, but redb begins no transaction after an I/O error.
            shared.with_open(|open| open.database.begin_write().map_err(storage)?.abort())?;
        }
        let reserve = self.is_from_reserve.then(|| {
            usize::try_from(full_disk::reserve_bytes(&self.path) / RESERVE_LETTER_SHARE)
                .unwrap_or(0)
        });
        let mut uncommitted = shared.queue.uncommitted.lock();
        let sealed = shared.with_open(|open| uncommitted.seal(&open.tables, reserve, jobs))?;
        drop(uncommitted);
        let sealed = sealed.map_err(Refusal::Broken)?;
        if sealed.entry.is_empty() {
            return Ok(sealed);
        }
        let entry = Record::Entry {
            group: GroupId::LEDGER,
            index: sealed.counters.groups,
            bytes: sealed.entry.clone(),
        };
        self.log.commit(vec![entry]).map_err(Refusal::Log)?;
        let applied = shared.change_tables(|tables| tables.apply(&sealed.entry));
        applied.transpose().map_err(|error| match error {
            ApplyError::Database(error) => error,
            other => StorageError::Corrupted(other.to_string()),
        })?;
        Ok(sealed)
    }
}

/// Why a transaction has no effect.
enum Refusal {
    /// The log did not accept it.
    Log(LogError),
    /// The database failed before that.
    Database(StorageError),
    Broken(BrokenInvariant),
}

impl From<StorageError> for Refusal {
    fn from(error: StorageError) -> Self {
        Self::Database(error)
    }
}
