//! Where the parts of a store are: the database file with its checksums, the log, and the disk of both.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_files::{Access, DataFile};
use redb::{Builder, Database, DatabaseError, StorageBackend, StorageError};

use super::{
    backend::DataBackend,
    checksums::Checksums,
    file,
    flush::{FlushedBackend, Unflushed},
    log::{Log, OpenLogError},
    opening::{Progress, Watch},
    overlay::Overlay,
    reserve::FreeSpace,
    saved_checksums::SavedChecksums,
};

/// The name of the folder with the log in the data folder.
pub(super) const LOG_FOLDER: &str = "log";
/// Bytes of groups that may be only in the log before they are saved in the database: about the size of its cache, and a
/// fraction of a second to apply them again after a crash.
const UNSAVED_BYTES_MAX: u64 = 32 << 20;
/// Rows that wait in memory for the database. A reader of a range may have to copy the keys of all of them.
const RECENT_ROWS_MAX: usize = 4_096;
/// The suffix of the file with its checksums.
const SUMS_SUFFIX: &str = ".sums";

/// How much of a database is verified before it is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verify {
    /// Every page in use, because the file may have changed since it was written.
    Everything,
    /// Only pages that are read later, because this process had the file open before.
    Reads,
}

/// Where a store is: its database, which is opened again after a failure, and its log. Tests use a failing disk.
pub(super) trait Medium: Send + Sync + 'static {
    /// Opens the existing database.
    fn open(&self, verify: Verify) -> Result<Database, DatabaseError>;

    /// The pause after a first failure.
    fn pause(&self) -> Duration {
        Duration::from_millis(50)
    }

    /// Opens the log; `None` if it does not exist and must not be created.
    fn log(&self, may_create: bool) -> Result<Option<Log>, OpenLogError>;

    /// Whether only the reserve of the disk would be free after `unsaved` more bytes. Called for each group.
    fn is_full(&self, unsaved: u64) -> bool;

    /// The disk space of the database file.
    fn database_bytes(&self) -> u64;

    /// Makes all transactions durable in the database file.
    fn save(&self, database: &Database) -> Result<(), StorageError>;

    /// The groups in the log are saved in the database when they have this size.
    fn unsaved_bytes_max(&self) -> u64 {
        UNSAVED_BYTES_MAX
    }

    /// Recent rows are written to the database when there are so many.
    fn recent_rows_max(&self) -> usize {
        RECENT_ROWS_MAX
    }
}

/// A database in a file.
#[derive(Debug)]
pub(super) struct FileMedium {
    path: PathBuf,
    cache_bytes: usize,
    unflushed: Unflushed,
    checksums: Checksums,
    progress: Option<Progress>,
    /// Larger files are verified page by page, if an earlier process saved their checksums.
    whole_bytes_max: u64,
    free_space: FreeSpace,
    /// Whether changes of the database stay in memory.
    is_read_only: bool,
}

impl FileMedium {
    pub(super) fn new(path: PathBuf, cache_bytes: usize) -> Self {
        Self {
            whole_bytes_max: u64::MAX,
            free_space: FreeSpace::new(path.clone()),
            path,
            cache_bytes,
            unflushed: Unflushed::default(),
            checksums: Checksums::default(),
            progress: None,
            is_read_only: false,
        }
    }

    /// Leaves the database file as it is.
    pub(super) fn read_only(self) -> Self {
        Self {
            is_read_only: true,
            ..self
        }
    }

    /// Reports the progress of the first opening to `watch`.
    pub(super) fn watched(self, watch: Arc<dyn Watch>) -> Self {
        let progress = Some(Progress::new(watch));
        Self { progress, ..self }
    }

    /// Verifies larger files page by page, if possible.
    pub(super) fn in_parts_above(self, whole_bytes_max: u64) -> Self {
        Self {
            whole_bytes_max,
            ..self
        }
    }

    /// Loads the checksums that an earlier process saved. Returns what remains to be verified.
    fn load_checksums(&self, file: &DataFile) -> io::Result<Verify> {
        self.checksums.clear();
        if file.size()? > self.whole_bytes_max {
            match SavedChecksums::load(&self.sums_path(), file) {
                Ok(Some((saved, head, blocks))) => {
                    self.checksums.load(saved, head, blocks);
                    return Ok(Verify::Reads);
                }
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "the store has no saved checksums"),
            }
        }
        Ok(Verify::Everything)
    }

    /// Saves the checksums of a large file that was just verified.
    fn save_checksums(&self) -> io::Result<()> {
        if fs::metadata(&self.path)?.len() > self.whole_bytes_max {
            self.checksums
                .save_to(SavedChecksums::create(&self.sums_path())?);
            self.checksums.store(false);
        }
        Ok(())
    }

    fn open_on(
        &self,
        file: impl StorageBackend,
        verify: Verify,
    ) -> Result<Database, DatabaseError> {
        let backend = FlushedBackend::new(
            file,
            self.unflushed.clone(),
            self.checksums.clone(),
            self.progress.clone(),
        )
        .in_slices((!self.is_read_only).then(|| self.path.clone()));
        Builder::new()
            .set_cache_size(self.cache_bytes)
            .set_check_integrity_on_open(verify == Verify::Everything)
            .create_with_backend(backend)
    }

    fn sums_path(&self) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(SUMS_SUFFIX);
        path.into()
    }
}

impl Medium for FileMedium {
    fn open(&self, verify: Verify) -> Result<Database, DatabaseError> {
        let file = DataFile::open(&self.path, Access::Write)?;
        if file.size()? == 0 {
            // redb would create a new database in it and hide the loss.
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file is empty").into());
        }
        // The backend releases this lock when the database closes, also if readers keep the file open.
        match file.try_lock() {
            Ok(()) => {}
            Err(fs::TryLockError::WouldBlock) => return Err(DatabaseError::DatabaseAlreadyOpen),
            Err(fs::TryLockError::Error(error)) => return Err(error.into()),
        }
        let verify = match verify {
            Verify::Everything => self.load_checksums(&file)?,
            Verify::Reads => {
                self.checksums.refuse_damaged()?;
                verify
            }
        };
        let opened = if self.is_read_only {
            self.open_on(Overlay::new(file)?, verify)
        } else {
            self.open_on(DataBackend(file), verify)
        };
        if let Some(progress) = &self.progress {
            progress.finish();
        }
        if opened.is_ok()
            && verify == Verify::Everything
            && let Err(error) = self.save_checksums()
        {
            tracing::debug!(%error, "cannot save the checksums of the store");
        }
        opened
    }

    fn log(&self, may_create: bool) -> Result<Option<Log>, OpenLogError> {
        let folder = log_folder(&self.path);
        if !may_create && !folder.exists() {
            return Ok(None);
        }
        Log::open(&folder).map(Some)
    }

    fn is_full(&self, unsaved: u64) -> bool {
        self.free_space.is_short(unsaved)
    }

    fn save(&self, database: &Database) -> Result<(), StorageError> {
        file::save(database).inspect(|()| self.free_space.note_save())
    }

    fn database_bytes(&self) -> u64 {
        /// The unit of `st_blocks` on Linux.
        const BLOCK_BYTES: u64 = 512;
        fs::metadata(&self.path).map_or(0, |file| file.blocks().saturating_mul(BLOCK_BYTES))
    }
}

/// The folder of the log that belongs to a database.
pub(super) fn log_folder(database: &Path) -> PathBuf {
    database.with_file_name(LOG_FOLDER)
}
