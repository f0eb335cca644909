//! The interface of the store: opens and closes it, sends writes to the writer, and reads on the caller's thread.

use std::{
    collections::HashSet,
    fmt, fs,
    ops::Deref,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, RwLock, atomic::AtomicBool},
    thread::{self, JoinHandle},
    time::{Duration, SystemTime},
};

use caxton_actors::ports::{Clock, Digest, LedgerError};
use tokio::runtime;

use super::{
    file::{self, OpenStoreError},
    handle::{Source, StoredLedger},
    local::{Access, FreePages, Local, Saver, Shared, Unsaved},
    log::Log,
    medium::{FileMedium, Medium},
    meter::{MeteredLedger, StorageMeter},
    opening::Watch,
    options::Options,
    programs::{ProgramError, ProgramFolder},
    queue::Queue,
    replay,
    uncommitted::Uncommitted,
    writer::Writer,
};

/// Longest name of a key in bytes: the highest value of the limit `kv_key_bytes`.
pub const KEY_BYTES_MAX: usize = 1_024;
/// The assumed size of an operation without content.
pub(super) const SMALL_BYTES: usize = 128;

/// How long a program is kept that no agent uses: it may have been uploaded for a deployment.
pub const UNUSED_KEPT: Duration = Duration::from_secs(60 * 60);

/// Unused programs could not be removed. No program in use was removed.
#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    /// The agents' programs cannot be read.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// The folder or a file in it cannot be accessed.
    #[error(transparent)]
    Program(#[from] ProgramError),
}

/// The durable state of a node, in a folder that only one process can open.
///
/// Reads run on the caller's thread and see all acknowledged writes. Writes are sent to the writer when they are
/// called, before their future is polled, and in the order of the calls.
pub struct Store {
    pub(super) shared: Arc<Shared>,
    ledger: StoredLedger,
    log: Log,
    thread: Mutex<Option<JoinHandle<()>>>,
    programs: ProgramFolder,
    path: PathBuf,
    clock: Arc<dyn Clock>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("programs", &self.programs)
            .finish_non_exhaustive()
    }
}

impl Store {
    /// Opens the store in `folder`, and creates both if they do not exist. Only verified pages are used: see
    /// [`Options::verified_bytes_max`].
    ///
    /// # Errors
    /// The folder is in use, or its store is damaged. Its files are unchanged.
    pub fn open(
        folder: &Path,
        options: Options,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenStoreError> {
        let path = file::prepare(folder)?;
        let medium = FileMedium::new(path.clone(), options.cache_bytes)
            .in_parts_above(options.verified_bytes_max);
        Self::open_file(medium, folder, path, options, clock)
    }

    /// [`Store::open`] for a store that may be large: `watch` follows the verification, and can stop it.
    ///
    /// # Errors
    /// As [`Store::open`], and if `watch` stopped it.
    pub fn open_watched(
        folder: &Path,
        options: Options,
        clock: Arc<dyn Clock>,
        watch: Arc<dyn Watch>,
    ) -> Result<Self, OpenStoreError> {
        let path = file::prepare(folder)?;
        let medium = FileMedium::new(path.clone(), options.cache_bytes)
            .in_parts_above(options.verified_bytes_max)
            .watched(watch);
        Self::open_file(medium, folder, path, options, clock)
    }

    fn open_file(
        medium: FileMedium,
        folder: &Path,
        path: PathBuf,
        options: Options,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenStoreError> {
        let store = Self::open_on(Arc::new(medium), folder, path, options, clock)?;
        remove_drafts(folder);
        Ok(store)
    }

    /// Opens a store on `medium`.
    pub(super) fn open_on(
        medium: Arc<dyn Medium>,
        folder: &Path,
        path: PathBuf,
        options: Options,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, OpenStoreError> {
        let saver = Saver::start(Arc::clone(&medium)).map_err(OpenStoreError::Thread)?;
        let (mut store, writer, storage) =
            Self::open_without_writer(medium, saver, folder, path, options, clock)?;
        let thread = thread::Builder::new()
            .name("caxton-store".into())
            .spawn(move || write(writer, storage))
            .map_err(OpenStoreError::Thread)?;
        store.thread = Mutex::new(Some(thread));
        Ok(store)
    }

    /// Opens a store, and returns its writer for the caller to run.
    pub(super) fn open_without_writer(
        medium: Arc<dyn Medium>,
        saver: Saver,
        folder: &Path,
        path: PathBuf,
        options: Options,
        clock: Arc<dyn Clock>,
    ) -> Result<(Self, Writer, Local), OpenStoreError> {
        let (complete, log) = replay::open(&path, medium.as_ref())?;
        let counters = complete.counters;
        let programs = ProgramFolder::open(folder).map_err(|source| OpenStoreError::Folder {
            path: folder.to_owned(),
            source,
        })?;
        let metered = MeteredLedger::new(Arc::new(StorageMeter::on_disk_of(folder.to_owned())));
        (metered.load(&complete.open.tables))
            .map_err(|error| file::explain(&path, error.into()))?;
        let (queue, writer) = Queue::new(Uncommitted::new(Arc::clone(&clock), options.bounds()));
        let shared = Arc::new(Shared {
            access: RwLock::new(Access::Open(complete.open)),
            queue,
            trouble: RwLock::new(None),
            has_failed_read: AtomicBool::new(false),
            stays_closed: AtomicBool::new(false),
            metered,
        });
        let storage = Local {
            shared: Arc::clone(&shared),
            saver,
            medium,
            log: log.clone(),
            unsaved: Unsaved::opened(complete.unsaved),
            path: path.clone(),
            counters,
            pause: None,
            damage: None,
            is_from_reserve: false,
            free_pages: FreePages::default(),
        };
        let store = Self {
            ledger: StoredLedger::new(Source::Node(Arc::clone(&shared))),
            shared,
            log,
            thread: Mutex::default(),
            programs,
            path,
            clock,
        };
        Ok((store, writer, storage))
    }

    /// Whether another process has the store in `folder` open.
    #[must_use]
    pub fn is_in_use(folder: &Path) -> bool {
        file::is_in_use(folder)
    }

    /// Finishes all writes sent before, closes the database and waits until the writer ends. Later calls
    /// return [`LedgerError::Closed`]. Blocks for a few flushes. Closing again does nothing.
    pub fn close(&self) {
        let thread = self
            .thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(thread) = thread {
            self.shared.queue.close();
            if thread.join().is_err() {
                tracing::error!("the writer of the store panicked");
            }
        }
    }

    /// The ledger of the agents that are pinned to this node, [as they use it](StoredLedger::for_agents).
    #[must_use]
    pub fn ledger(&self) -> Arc<StoredLedger> {
        Arc::new(self.ledger.for_agents())
    }

    /// What each tenant stores in this store, and in the [copies](super::copies::CopiesFile) that share its disk.
    #[must_use]
    pub fn meter(&self) -> Arc<StorageMeter> {
        Arc::clone(&self.shared.metered.meter)
    }

    /// The log of the node. Other groups than [`GroupId::LEDGER`](super::log::GroupId::LEDGER) can use it.
    #[must_use]
    pub fn log(&self) -> Log {
        self.log.clone()
    }

    /// Whether its file is still in its folder. Writes to a deleted file succeed, and are lost.
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        self.path.exists()
    }

    /// Why the store refuses writes, or cannot save them outside of its log; `None` while all is well.
    #[must_use]
    pub fn trouble(&self) -> Option<Arc<str>> {
        self.shared
            .trouble
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Stores a program. It is durable when this returns, and is kept for [`UNUSED_KEPT`] even if no agent uses
    /// it. Blocks.
    ///
    /// # Errors
    /// The program cannot be written; no file is left behind.
    pub fn put_program(&self, bytes: &[u8]) -> Result<Digest, ProgramError> {
        self.programs.put(bytes, self.clock.now())
    }

    /// Whether a program is stored. If so, it is kept for [`UNUSED_KEPT`] from now on. Blocks.
    ///
    /// # Errors
    /// Its file cannot be accessed.
    pub fn has_program(&self, digest: Digest) -> Result<bool, ProgramError> {
        self.programs.mark(digest, self.clock.now())
    }

    /// The size of a stored program. Blocks.
    ///
    /// # Errors
    /// The program is not stored, or its file cannot be read.
    pub fn program_bytes(&self, digest: Digest) -> Result<u64, ProgramError> {
        self.programs.bytes(digest)
    }

    /// The content of a stored program, whose hash is verified. Blocks.
    ///
    /// # Errors
    /// The program is not stored, or its file is damaged or cannot be read.
    pub fn program(&self, digest: Digest) -> Result<Vec<u8>, ProgramError> {
        self.programs.get(digest)
    }

    /// The digests of all stored programs, sorted. Blocks.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn programs(&self) -> Result<Vec<Digest>, ProgramError> {
        self.programs.list()
    }

    /// Removes the programs that no agent uses and that were not requested within [`UNUSED_KEPT`]. Returns their
    /// digests. Blocks.
    ///
    /// # Errors
    /// The agents or the folder cannot be read, or a file cannot be removed. The next call removes the rest.
    pub fn collect_programs(&self) -> Result<Vec<Digest>, CollectError> {
        self.collect_programs_except(HashSet::new())
    }

    /// [`Self::collect_programs`] on a node whose copies of partitions use further programs.
    ///
    /// # Errors
    /// As [`Self::collect_programs`].
    pub fn collect_programs_except(
        &self,
        mut used: HashSet<Digest>,
    ) -> Result<Vec<Digest>, CollectError> {
        let horizon = self.clock.now().checked_sub(UNUSED_KEPT);
        let horizon = horizon.unwrap_or(SystemTime::UNIX_EPOCH);
        // A deployer who uses a program after this read has requested it shortly before.
        used.extend(self.used_programs()?);
        let mut removed = Vec::new();
        for digest in self.programs.list()? {
            if !used.contains(&digest) && self.programs.remove_unused(digest, horizon)? {
                removed.push(digest);
            }
        }
        Ok(removed)
    }
}

impl Deref for Store {
    type Target = StoredLedger;

    /// The ledger of the agents that are pinned to this node.
    fn deref(&self) -> &StoredLedger {
        &self.ledger
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}

/// Runs the writer on this thread until the store is closed.
fn write(writer: Writer, mut storage: Local) {
    let runtime = runtime::Builder::new_current_thread().enable_time().build();
    match runtime {
        Ok(runtime) => runtime.block_on(writer.run(&mut storage)),
        Err(error) => tracing::error!(%error, "cannot start the writer of the store"),
    }
    storage.close();
}

/// Removes drafts of processes that were killed while they created a store here.
fn remove_drafts(folder: &Path) {
    let prefix = format!("{}.new-", file::DATABASE_FILE);
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(&prefix) {
            // The next start tries again.
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Noon;

    #[tokio::test]
    async fn read_waits_until_a_failed_database_is_reopened() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), Options::default(), Arc::new(Noon)).unwrap();
        store.meta_put("name", b"value".to_vec()).await.unwrap();
        *store.shared.access.write().unwrap() = Access::Failed("no space".into());
        assert_eq!(store.meta_get("name").unwrap().unwrap(), b"value");
    }
}
