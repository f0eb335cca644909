//! The thread that writes rows to the database, so that the ledger's writer can commit further groups meanwhile.

use std::{
    io, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, sync_channel},
    },
    thread,
};

use redb::{Database, StorageError};

use crate::{medium::Medium, recent::Tables};

/// The groups that a write makes durable.
#[derive(Clone, Copy)]
pub(super) struct SavedGroups {
    /// The index of the last.
    pub(super) last: u64,
    /// Their size in the log.
    pub(super) bytes: u64,
}

/// One write to the database.
pub(super) struct Batch {
    /// A copy from [`Tables::for_saving`].
    pub(super) tables: Tables,
    /// `None` for a write without a flush.
    pub(super) groups: Option<SavedGroups>,
}

/// Passes a write to the thread, or does it.
type Begin = Box<dyn Fn(Batch, Arc<Database>) + Send>;

/// Has at most one write under way. Its thread ends when it is dropped.
pub(crate) struct Saver {
    begin: Begin,
    results: Receiver<Result<Batch, StorageError>>,
    is_busy: bool,
}

impl Saver {
    /// A saver that writes on the thread of its caller.
    pub(crate) fn without_thread(medium: Arc<dyn Medium>) -> Self {
        let (finished, results) = sync_channel(1);
        let write = move |batch: Batch, database: Arc<Database>| {
            let result = without_panic(|| {
                batch.tables.write_unflushed(&database)?;
                if batch.groups.is_some() {
                    medium.save(&database)?;
                }
                Ok(batch)
            });
            // INVARIANT: before the result, whose receiver may reopen the file. redb locks it.
            drop(database);
            let _store_is_closed = finished.send(result);
        };
        Self {
            begin: Box::new(write),
            results,
            is_busy: false,
        }
    }

    pub(crate) fn start(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (batches, waiting) = sync_channel(1);
        let mut saver = Self::without_thread(medium);
        let pass = move |batch, database| drop(batches.send((batch, database)));
        let write = mem::replace(&mut saver.begin, Box::new(pass));
        let work = move || {
            for (batch, database) in waiting {
                write(batch, database);
            }
        };
        thread::Builder::new()
            .name("caxton-save".into())
            .spawn(work)?;
        Ok(saver)
    }

    /// Whether the result of a write has not been taken yet.
    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Begins a write. The saver MUST NOT be busy.
    pub(super) fn begin(&mut self, batch: Batch, database: Arc<Database>) {
        (self.begin)(batch, database);
        self.is_busy = true;
    }

    /// The result of the write under way, if it has ended.
    pub(super) fn poll(&mut self) -> Option<Result<Batch, StorageError>> {
        match self.results.try_recv() {
            Ok(result) => {
                self.is_busy = false;
                Some(result)
            }
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => self.wait(),
        }
    }

    /// Waits for the result of the write under way, if there is one.
    pub(super) fn wait(&mut self) -> Option<Result<Batch, StorageError>> {
        mem::take(&mut self.is_busy).then(|| {
            self.results
                .recv()
                .unwrap_or_else(|_| Err(internal_error()))
        })
    }
}

/// redb should not panic. If it does, the database is reopened as after any failure.
pub(super) fn without_panic<T>(
    work: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(internal_error()))
}

fn internal_error() -> StorageError {
    io::Error::other("internal error").into()
}
