//! The file `node.redb`: creates it atomically, opens it, and explains errors. `replay` adds what is only in the log.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use caxton_actors::ports::LedgerError;
use caxton_files::{Access, DataFile, durable};
use redb::{
    Builder, Database, DatabaseError, ReadableDatabase as _, ReadableTable as _, StorageError,
};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    backend::DataBackend,
    medium::{LOG_FOLDER, Medium, Verify},
    recent::create_tables,
    tables::{
        FORMAT, FORMAT_WITHOUT_LOG, FORMAT_WITHOUT_QUEUES, FORMAT_WITHOUT_TOTALS, META,
        META_FORMAT, META_GROUPS, META_ID, META_NEXT_SEQUENCE, RowError, StoreId, decode, encode,
    },
    transaction::Counters,
};

/// The name of the database in the data folder.
pub const DATABASE_FILE: &str = "node.redb";
/// Access only for the owner: the file contains messages and keys of all tenants.
pub(super) const FILE_MODE: u32 = 0o600;
/// Access only for the owner.
pub(super) const FOLDER_MODE: u32 = 0o700;

/// The store cannot be opened. The data folder is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The folder cannot be created or opened.
    #[error("cannot access data folder `{path}`")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another process has it open.
    #[error(
        "data folder `{folder}` is in use by another process: stop that process, or choose another folder"
    )]
    InUse {
        /// The folder.
        folder: PathBuf,
    },
    /// The file cannot be read or written.
    #[error("cannot open `{path}`")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file is not a complete store.
    #[error(
        "`{path}` is damaged ({reason}): restore the data folder from a backup, or move the file and the folder `{LOG_FOLDER}` away to start with an empty store"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// Another version of Caxton wrote the file.
    #[error(
        "`{path}` has store format {found}, but this version of Caxton needs format {FORMAT}: use the version that wrote it"
    )]
    Format {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: String,
    },
    /// The log cannot be opened or read.
    #[error("cannot open the log of the store")]
    Log(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A file of the log is damaged or missing.
    #[error("{0}")]
    DamagedLog(String),
    /// The log does not belong to the database, or a part of it is missing.
    #[error(
        "`{path}` does not match `{DATABASE_FILE}` ({reason}): restore the whole data folder from one backup"
    )]
    OtherLog {
        /// The folder of the log.
        path: PathBuf,
        /// What does not match.
        reason: String,
    },
    /// The [`Watch`](super::Watch) stopped the verification.
    #[error("the start was stopped while `{path}` was verified")]
    Stopped {
        /// The file.
        path: PathBuf,
    },
    /// The writer's thread cannot be started.
    #[error("cannot start a thread for the store")]
    Thread(#[source] io::Error),
}

/// Creates the folder, and an empty store in it if there is none.
pub(super) fn prepare(folder: &Path) -> Result<PathBuf, OpenStoreError> {
    let wrong_folder = |source| OpenStoreError::Folder {
        path: folder.to_owned(),
        source,
    };
    fs::DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(folder)
        .map_err(wrong_folder)?;
    let path = folder.join(DATABASE_FILE);
    match fs::metadata(&path) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => create(folder, &path)?,
        Err(source) => return Err(OpenStoreError::Io { path, source }),
    }
    Ok(path)
}

/// Whether another process has the store in `folder` open. A folder without a store is free.
pub(super) fn is_in_use(folder: &Path) -> bool {
    File::open(folder.join(DATABASE_FILE))
        .is_ok_and(|file| matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)))
}

/// Creates an empty store under a temporary name and renames it when it is complete. So a crash leaves either
/// no store or an empty one, and an incomplete file is never mistaken for a new one.
pub(super) fn create(folder: &Path, path: &Path) -> Result<(), OpenStoreError> {
    let draft = folder.join(format!("{DATABASE_FILE}.new-{}", std::process::id()));
    let wrong = |source| OpenStoreError::Io {
        path: draft.clone(),
        source,
    };
    let file = DataFile::open(&draft, Access::Truncate(FILE_MODE)).map_err(wrong)?;
    let database = Builder::new()
        .create_with_backend(DataBackend(file))
        .map_err(|error| explain(&draft, error))?;
    initialize(&database).map_err(|error| explain(&draft, DatabaseError::Storage(error)))?;
    drop(database);
    File::open(&draft)
        .and_then(|file| file.sync_all())
        .map_err(wrong)?;
    match renameat_with(CWD, &draft, CWD, path, RenameFlags::NOREPLACE) {
        Ok(()) => durable::sync_folder(folder).map_err(|error| wrong(error.source)),
        // Another process was faster. Opening its file will report that it is in use.
        Err(rustix::io::Errno::EXIST) => fs::remove_file(&draft).map_err(wrong),
        Err(error) => Err(wrong(error.into())),
    }
}

/// Creates all tables, so that reads always find their table. The store has no log yet.
pub(super) fn initialize(database: &Database) -> Result<(), StorageError> {
    write_meta(database, &[(META_FORMAT, encode(&FORMAT_WITHOUT_LOG))])
}

/// Records that the store has a log with this id from now on.
pub(super) fn adopt_log(database: &Database, id: &StoreId) -> Result<(), StorageError> {
    let rows = [(META_FORMAT, encode(&FORMAT)), (META_ID, encode(id))];
    write_meta(database, &rows)
}

/// Closes a store of an earlier format to the versions that wrote it.
pub(super) fn raise_format(database: &Database) -> Result<(), StorageError> {
    let txn = database.begin_read().map_err(storage)?;
    let meta = txn.open_table(META).map_err(storage)?;
    if (meta.get(META_FORMAT)?).is_some_and(|row| decode("meta", row.value()) == Ok(FORMAT)) {
        return Ok(());
    }
    drop((meta, txn));
    write_meta(database, &[(META_FORMAT, encode(&FORMAT))])
}

/// Creates missing tables and writes rows of [`META`], in one durable transaction.
fn write_meta(
    database: &Database,
    rows: &[(&str, Result<Vec<u8>, LedgerError>)],
) -> Result<(), StorageError> {
    let txn = database.begin_write().map_err(storage)?;
    create_tables(&txn).map_err(storage)?;
    let mut meta = txn.open_table(META).map_err(storage)?;
    for (name, row) in rows {
        let row = row.as_ref();
        let row = row.map_err(|error| StorageError::Corrupted(error.to_string()))?;
        meta.insert(name, row.as_slice())?;
    }
    drop(meta);
    txn.commit().map_err(storage)
}

/// Makes all earlier transactions durable. After a crash the database can then be opened without reading all of it.
pub(super) fn save(database: &Database) -> Result<(), StorageError> {
    let mut txn = database.begin_write().map_err(storage)?;
    txn.set_quick_repair(true);
    txn.commit().map_err(storage)
}

/// The size of all pages in use. Reads the whole database.
pub(super) fn used_bytes(database: &Database) -> Result<u64, StorageError> {
    // The pages that a transaction frees can be used after the next ones.
    save(database)?;
    save(database)?;
    let txn = database.begin_write().map_err(storage)?;
    let stats = txn.stats()?;
    txn.abort()?;
    Ok(stats
        .allocated_pages()
        .saturating_mul(stats.page_size() as u64))
}

/// An open database. Groups that are only in the log are missing.
pub(super) struct Found {
    pub(super) database: Database,
    pub(super) counters: Counters,
    /// The id in its log; `None` if it has no log yet.
    pub(super) id: Option<StoreId>,
}

/// Opens the database and reads the counters for the writer.
pub(super) fn open(
    path: &Path,
    medium: &dyn Medium,
    verify: Verify,
) -> Result<Found, OpenStoreError> {
    // SECURITY: the content of the file is untrusted. If redb panics because of it, report a damaged file.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        let database = medium.open(verify)?;
        let state = read_state(&database)?;
        Ok((database, state))
    }));
    match opened {
        Ok(Ok((database, Ok((counters, id))))) => Ok(Found {
            database,
            counters,
            id,
        }),
        Ok(Ok((_, Err(format)))) => Err(OpenStoreError::Format {
            path: path.to_owned(),
            found: format,
        }),
        Ok(Err(error)) => Err(explain(path, error)),
        Err(_) => Err(invalid(path)),
    }
}

/// The error after a panic of redb.
pub(super) fn invalid(path: &Path) -> OpenStoreError {
    OpenStoreError::Damaged {
        path: path.to_owned(),
        reason: "its content is invalid".into(),
    }
}

/// The counters of a store and the id of its log, or an unsupported format.
type State = Result<(Counters, Option<StoreId>), String>;

/// Reads the state of a store.
fn read_state(database: &Database) -> Result<State, DatabaseError> {
    let txn = database.begin_read().map_err(storage)?;
    let meta = match txn.open_table(META) {
        Ok(meta) => meta,
        Err(redb::TableError::Storage(error)) => return Err(error.into()),
        Err(_) => return Ok(Err("unknown".into())),
    };
    let number = |name: &str| -> Result<Option<u64>, StorageError> {
        let Some(row) = meta.get(name)? else {
            return Ok(None);
        };
        Ok(Some(decode("meta", row.value()).map_err(damaged)?))
    };
    let id = match number(META_FORMAT)? {
        Some(found)
            if [FORMAT, FORMAT_WITHOUT_TOTALS, FORMAT_WITHOUT_QUEUES]
                .map(u64::from)
                .contains(&found) =>
        {
            let row = meta.get(META_ID)?;
            let row = row.ok_or_else(|| damaged(RowError::Damaged { table: "meta" }))?;
            Some(decode("meta", row.value()).map_err(damaged)?)
        }
        Some(found) if found == u64::from(FORMAT_WITHOUT_LOG) => None,
        Some(found) => return Ok(Err(found.to_string())),
        None => return Ok(Err("unknown".into())),
    };
    Ok(Ok((read_counters(number)?, id)))
}

/// Reads the counters of a store with `number`, which decodes a row of [`META`].
pub(super) fn read_counters(
    number: impl Fn(&str) -> Result<Option<u64>, StorageError>,
) -> Result<Counters, StorageError> {
    Ok(Counters {
        // Sequences start at 1, so that 0 is before all of them.
        next_sequence: number(META_NEXT_SEQUENCE)?.unwrap_or(1),
        groups: number(META_GROUPS)?.unwrap_or(0),
    })
}

/// The error for a row without which the store cannot be opened.
pub(super) fn damaged(error: RowError) -> StorageError {
    StorageError::Corrupted(error.to_string())
}

/// Reduces a redb error to its storage error.
pub(super) fn storage(error: impl Into<redb::Error>) -> StorageError {
    match error.into() {
        redb::Error::Io(error) => StorageError::Io(error),
        redb::Error::PreviousIo => StorageError::PreviousIo,
        redb::Error::DatabaseClosed => StorageError::DatabaseClosed,
        redb::Error::Corrupted(reason) => StorageError::Corrupted(reason),
        redb::Error::ValueTooLarge(bytes) => StorageError::ValueTooLarge(bytes),
        other => StorageError::Corrupted(other.to_string()),
    }
}

/// Describes a damaged page; `None` for other failures of the disk.
pub(super) fn damage(error: &StorageError) -> Option<String> {
    let reason = match error {
        StorageError::Io(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
        StorageError::Corrupted(reason) => reason.clone(),
        _ => return None,
    };
    Some(format!(
        "`{DATABASE_FILE}` is damaged ({reason}): restore the data folder from a backup"
    ))
}

/// Explains an error of redb to operators.
pub(super) fn explain(path: &Path, error: DatabaseError) -> OpenStoreError {
    let owned = path.to_owned();
    match error {
        DatabaseError::DatabaseAlreadyOpen => OpenStoreError::InUse {
            folder: path.parent().unwrap_or(path).to_owned(),
        },
        // redb returns these for a file with a wrong header, or one that is too short.
        DatabaseError::Storage(StorageError::Io(source))
            if matches!(
                source.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            ) =>
        {
            OpenStoreError::Damaged {
                path: owned,
                reason: source.to_string(),
            }
        }
        DatabaseError::Storage(StorageError::Io(source))
            if source.kind() == io::ErrorKind::Interrupted =>
        {
            OpenStoreError::Stopped { path: owned }
        }
        DatabaseError::Storage(StorageError::Io(source)) => OpenStoreError::Io {
            path: owned,
            source,
        },
        DatabaseError::UpgradeRequired(found) => OpenStoreError::Format {
            path: owned,
            found: format!("redb {found}"),
        },
        other => OpenStoreError::Damaged {
            path: owned,
            reason: other.to_string(),
        },
    }
}
