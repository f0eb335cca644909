//! All copies of a node, in one database. They change in memory, and are saved together from time to time: their logs contain
//! what is newer.
//!
//! After a failure nothing is repeated. The owner stops all copies, and opens the database again.

use std::{
    collections::BTreeMap,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use caxton_actors::ports::PartitionId;
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, StorageError, TableDefinition,
    TableHandle as _, WriteTransaction,
};

use super::{
    rounds::Rounds,
    rows::{CopyRows, Head, SavedHead},
};
use crate::{
    changes::ApplyError,
    file::{damaged, storage},
    meter::StorageMeter,
    recent::{Tables, create_tables_in},
    tables::{decode, encode},
};

/// Partition -> [`SavedHead`].
const HEADS: TableDefinition<'static, u16, &'static [u8]> = TableDefinition::new("heads");

/// The names of the tables of partitions start with this.
const PARTITION: &str = "partition/";

/// A copy cannot be read or changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CopyError {
    /// The database has failed, and with it all copies.
    #[error("the database of partitions has failed: {0}")]
    Database(String),
    /// The rows of another node cannot be applied. Other copies are not affected.
    #[error("{0}")]
    Entry(String),
}

impl From<StorageError> for CopyError {
    fn from(error: StorageError) -> Self {
        Self::Database(error.to_string())
    }
}

impl From<ApplyError> for CopyError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Database(error) => error.into(),
            other => Self::Entry(other.to_string()),
        }
    }
}

/// What all copies share.
pub(super) struct Shared {
    pub(super) database: Database,
    /// Held while tables are written, and until all copies read from the new snapshot.
    writing: Mutex<()>,
    failure: OnceLock<String>,
    pub(super) rounds: Rounds,
    pub(super) meter: Arc<StorageMeter>,
}

impl Shared {
    pub(super) fn fail(&self, reason: &str) {
        let _first = self.failure.set(reason.to_owned());
    }

    /// Runs `work`, and remembers if the database has failed in it.
    pub(super) fn guarded<T>(
        &self,
        work: impl FnOnce() -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        if let Some(reason) = self.failure.get() {
            return Err(CopyError::Database(reason.clone()));
        }
        // redb should not panic. If it does, the pages that it has read are not valid.
        let done = catch_unwind(AssertUnwindSafe(work));
        let done = done.unwrap_or_else(|_| Err(CopyError::Database("internal error".to_owned())));
        if let Err(CopyError::Database(reason)) = &done {
            self.fail(reason);
        }
        done
    }

    pub(super) fn writing(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A transaction after which the database can be opened without reading all of it.
    pub(super) fn durable(&self) -> Result<WriteTransaction, StorageError> {
        let mut txn = self.database.begin_write().map_err(storage)?;
        txn.set_quick_repair(true);
        Ok(txn)
    }

    pub(super) fn tables(&self, prefix: &str) -> Result<Tables, StorageError> {
        Tables::open_in(&self.database.begin_read().map_err(storage)?, prefix)
    }
}

/// The prefix of a partition's tables. It has two sets in turn: one receives the rows of another node while the other is used.
pub(super) fn prefix(partition: PartitionId, is_second: bool) -> String {
    format!("{PARTITION}{partition}/{}/", u8::from(is_second))
}

/// Deletes the tables whose names `is_unused` selects.
pub(super) fn delete_tables(
    txn: &WriteTransaction,
    is_unused: impl Fn(&str) -> bool,
) -> Result<(), StorageError> {
    let unused: Vec<_> = txn
        .list_tables()?
        .filter(|table| is_unused(table.name()))
        .collect();
    for table in unused {
        txn.delete_table(table).map_err(storage)?;
    }
    Ok(())
}

/// Replaces the tables with this prefix by empty ones.
pub(super) fn clear_tables(txn: &WriteTransaction, prefix: &str) -> Result<(), StorageError> {
    delete_tables(txn, |name| name.starts_with(prefix))?;
    create_tables_in(txn, prefix).map_err(storage)
}

pub(super) fn write_head(
    txn: &WriteTransaction,
    partition: PartitionId,
    head: &SavedHead,
) -> Result<(), StorageError> {
    let row = encode(head).map_err(|error| StorageError::Corrupted(error.to_string()))?;
    let mut heads = txn.open_table(HEADS).map_err(storage)?;
    heads.insert(partition.0, row.as_slice()).map(drop)
}

/// The copies of a node.
pub struct Copies {
    shared: Arc<Shared>,
    copies: Mutex<BTreeMap<PartitionId, Arc<CopyRows>>>,
}

impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copies").finish_non_exhaustive()
    }
}

impl Copies {
    pub(crate) fn new(database: Database, meter: Arc<StorageMeter>) -> Result<Self, StorageError> {
        Self::load(Arc::new(Shared {
            database,
            writing: Mutex::default(),
            failure: OnceLock::new(),
            rounds: Rounds::default(),
            meter,
        }))
    }

    /// Reads the heads, and deletes the tables that an interrupted installation has left.
    fn load(shared: Arc<Shared>) -> Result<Self, StorageError> {
        let (txn, mut heads) = (shared.durable()?, Vec::new());
        for row in txn.open_table(HEADS).map_err(storage)?.iter()? {
            let (partition, row) = row?;
            let head: SavedHead = decode("heads", row.value()).map_err(damaged)?;
            heads.push((PartitionId(partition.value()), head));
        }
        let used: Vec<_> = heads
            .iter()
            .map(|(id, head)| prefix(*id, head.is_second))
            .collect();
        let is_used = |name: &str| used.iter().any(|prefix| name.starts_with(prefix));
        delete_tables(&txn, |name| name.starts_with(PARTITION) && !is_used(name))?;
        txn.commit().map_err(storage)?;
        let mut copies = BTreeMap::new();
        for (partition, head) in heads {
            let rows = CopyRows::open(Arc::clone(&shared), partition, head)?;
            copies.insert(partition, Arc::new(rows));
        }
        Ok(Self {
            shared,
            copies: Mutex::new(copies),
        })
    }

    fn copies(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Arc<CopyRows>>> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The copy of a partition, if the database has ever had one.
    #[must_use]
    pub fn get(&self, partition: PartitionId) -> Option<Arc<CopyRows>> {
        self.copies().get(&partition).cloned()
    }

    /// All copies, by partition.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<CopyRows>> {
        self.copies().values().cloned().collect()
    }

    /// Why the database cannot be used; `None` while all is well.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.shared.failure.get().map(String::as_str)
    }

    /// Replaces the copy of a partition by an empty one of `voter`. It is durable when this returns. Blocks.
    ///
    /// # Errors
    /// The database has failed.
    pub fn reset(&self, partition: PartitionId, voter: u64) -> Result<Arc<CopyRows>, CopyError> {
        let _writing = self.shared.writing();
        self.shared.guarded(|| {
            let head = SavedHead {
                is_second: false,
                head: Head {
                    voter,
                    ..Head::default()
                },
            };
            let (txn, second) = (self.shared.durable()?, prefix(partition, true));
            delete_tables(&txn, |name| name.starts_with(&second))?;
            clear_tables(&txn, &prefix(partition, false))?;
            write_head(&txn, partition, &head)?;
            txn.commit().map_err(storage)?;
            let rows = Arc::new(CopyRows::open(Arc::clone(&self.shared), partition, head)?);
            self.copies().insert(partition, Arc::clone(&rows));
            Ok(rows)
        })
    }

    /// Bytes of the entries that are applied, but not saved.
    #[must_use]
    pub fn unsaved_bytes(&self) -> u64 {
        self.all().iter().map(|copy| copy.unsaved_bytes()).sum()
    }

    /// Makes all applied entries durable in the database. Copies can change meanwhile. Blocks.
    ///
    /// # Errors
    /// The database has failed.
    pub fn save(&self) -> Result<(), CopyError> {
        let _writing = self.shared.writing();
        self.shared.guarded(|| {
            let all = self.all();
            let changed: Vec<_> = all.iter().map(|copy| copy.for_saving()).collect();
            if changed.iter().all(Option::is_none) {
                return Ok(());
            }
            let txn = self.shared.durable()?;
            for (copy, changed) in all.iter().zip(&changed) {
                if let Some((tables, head)) = changed {
                    tables.write(&txn)?;
                    write_head(&txn, copy.partition(), head)?;
                }
            }
            txn.commit().map_err(storage)?;
            // Also the unchanged ones: their old snapshot would keep the database from using its pages again.
            let txn = self.shared.database.begin_read().map_err(storage)?;
            for (copy, changed) in all.iter().zip(&changed) {
                copy.rebase(&txn, changed.as_ref())?;
            }
            Ok(())
        })
    }
}
