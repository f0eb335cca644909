//! A store, or the replicas of partitions, on a disk that is not in the file system: that of the simulation. No thread is started.

use std::{
    fmt,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use caxton_actors::ports::Clock;
use futures_util::future::BoxFuture;
use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend, StorageError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    checksums::Checksums,
    copies::Copies,
    file::{self, DATABASE_FILE, OpenStoreError, explain},
    flush::{FlushedBackend, Unflushed},
    local::Saver,
    log::{Disk, Log, OpenLogError},
    medium::{Medium, Verify},
    meter::StorageMeter,
    options::Options,
    store::Store,
};

/// The segments of a log, and the file of a database.
pub trait Volume: Disk + StorageBackend {
    /// Whether only the reserve is free.
    fn is_short(&self) -> bool;
}

/// The database on a volume, with its lock until it is closed.
#[derive(Debug)]
struct Backend(Arc<dyn Volume>, Mutex<Option<OwnedSemaphorePermit>>);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        StorageBackend::read(&*self.0, offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        StorageBackend::write(&*self.0, offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner) = None;
        Ok(())
    }
}

/// A volume, as one process uses it. It MUST be kept while that runs: it remembers what a failed flush may have lost.
pub struct OpenVolume {
    volume: Arc<dyn Volume>,
    /// As the lock of a file, it lets only one database be open.
    lock: Arc<Semaphore>,
    unflushed: Unflushed,
    checksums: Checksums,
}

impl fmt::Debug for OpenVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenVolume").finish_non_exhaustive()
    }
}

impl OpenVolume {
    /// Writes an empty database. In a folder a rename makes that atomic, so the caller MUST inject no fault meanwhile.
    ///
    /// # Errors
    /// The volume fails.
    pub fn format(volume: Arc<dyn Volume>) -> Result<(), DatabaseError> {
        let database = Builder::new().create_with_backend(Backend(volume, Mutex::default()))?;
        Ok(file::initialize(&database)?)
    }

    /// A volume that was [formatted](Self::format).
    #[must_use]
    pub fn new(volume: Arc<dyn Volume>) -> Self {
        Self {
            volume,
            lock: Arc::new(Semaphore::new(1)),
            unflushed: Unflushed::default(),
            checksums: Checksums::default(),
        }
    }

    /// As [`Store::open`], with only the programs in `folder`. The caller runs the writer, and [steps](Log::step) the log.
    ///
    /// # Errors
    /// The volume fails, or its content is damaged.
    pub fn store(
        self,
        folder: &Path,
        options: Options,
        clock: Arc<dyn Clock>,
    ) -> Result<(Store, BoxFuture<'static, ()>), OpenStoreError> {
        let medium: Arc<dyn Medium> = Arc::new(self);
        let (saver, path) = (Saver::without_thread(Arc::clone(&medium)), DATABASE_FILE);
        let (store, writer, mut storage) =
            Store::open_without_writer(medium, saver, folder, path.into(), options, clock)?;
        Ok((
            store,
            Box::pin(async move { writer.run(&mut storage).await }),
        ))
    }

    /// Opens the log. It has no threads: the caller [steps](Log::step) it.
    ///
    /// # Errors
    /// The volume fails, or its content is damaged.
    pub fn log(&self) -> Result<Log, OpenLogError> {
        Log::stepped(Arc::clone(&self.volume) as Arc<dyn Disk>)
    }

    /// As [`CopiesFile::open`](crate::copies::CopiesFile::open).
    ///
    /// # Errors
    /// The volume fails, or its content is damaged.
    pub fn copies(&self, meter: Arc<StorageMeter>) -> Result<Copies, OpenStoreError> {
        let opened = || Ok(Copies::new(self.open(Verify::Everything)?, meter)?);
        opened().map_err(|error| explain(Path::new(DATABASE_FILE), error))
    }
}

impl Medium for OpenVolume {
    fn open(&self, verify: Verify) -> Result<Database, DatabaseError> {
        let lock = Arc::clone(&self.lock).try_acquire_owned();
        let lock = lock.map_err(|_held| DatabaseError::DatabaseAlreadyOpen)?;
        match verify {
            Verify::Everything => self.checksums.clear(),
            Verify::Reads => self.checksums.refuse_damaged()?,
        }
        let backend = FlushedBackend::new(
            Backend(Arc::clone(&self.volume), Some(lock).into()),
            self.unflushed.clone(),
            self.checksums.clone(),
            None,
        );
        Builder::new()
            .set_check_integrity_on_open(verify == Verify::Everything)
            .create_with_backend(backend)
    }

    fn log(&self, _may_create: bool) -> Result<Option<Log>, OpenLogError> {
        self.log().map(Some)
    }

    fn is_full(&self, _unsaved: u64) -> bool {
        self.volume.is_short()
    }

    fn database_bytes(&self) -> u64 {
        self.volume.len().unwrap_or(0)
    }

    fn save(&self, database: &Database) -> Result<(), StorageError> {
        file::save(database)
    }
}
