//! The rows of one copy of a partition, and its position in the partition's log. Both change under one lock and are saved in one
//! transaction, so that no entry is applied twice or skipped after a crash.

use std::{
    fmt,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use caxton_actors::ports::PartitionId;
use redb::{Durability, ReadTransaction, StorageError};
use serde::{Deserialize, Serialize};

use super::database::{CopyError, Shared, clear_tables, delete_tables, prefix, write_head};
use crate::{
    file::storage,
    handle::{Source, StoredLedger},
    meter::MeteredLedger,
    recent::Tables,
};

/// What an entry counts besides its rows, so that one without rows is saved too.
const ENTRY_BYTES: u64 = 64;

/// Whose rows these are, and up to which entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The member of the partition's group.
    pub voter: u64,
    /// The index of the last applied entry.
    pub index: u64,
    /// What the group wants to know of the applied entries; empty before the first.
    pub position: Vec<u8>,
}

/// The row of a copy in the database.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedHead {
    /// Which of the partition's two sets of tables is in use.
    pub(super) is_second: bool,
    pub(super) head: Head,
}

pub(super) struct State {
    pub(super) tables: Tables,
    saved: SavedHead,
    unsaved_bytes: u64,
}

/// One copy of a partition.
pub struct CopyRows {
    pub(super) shared: Arc<Shared>,
    partition: PartitionId,
    state: RwLock<State>,
    metered: MeteredLedger,
    /// The index of the last entry that is in the database.
    saved_index: AtomicU64,
    /// Counts the entries that have changed records of agents, and installations.
    agent_changes: AtomicU64,
}

impl fmt::Debug for CopyRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyRows")
            .field("partition", &self.partition)
            .finish_non_exhaustive()
    }
}

impl CopyRows {
    pub(super) fn open(
        shared: Arc<Shared>,
        partition: PartitionId,
        saved: SavedHead,
    ) -> Result<Self, StorageError> {
        let tables = shared.tables(&prefix(partition, saved.is_second))?;
        let metered = MeteredLedger::new(Arc::clone(&shared.meter));
        metered.load(&tables)?;
        Ok(Self {
            shared,
            metered,
            partition,
            saved_index: AtomicU64::new(saved.head.index),
            agent_changes: AtomicU64::new(0),
            state: RwLock::new(State {
                tables,
                saved,
                unsaved_bytes: 0,
            }),
        })
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The partition.
    #[must_use]
    pub const fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Whose rows these are, and up to which entry.
    #[must_use]
    pub fn head(&self) -> Head {
        self.read().saved.head.clone()
    }

    /// The index of the last entry that the database has: the log can purge up to it.
    #[must_use]
    pub fn saved_index(&self) -> u64 {
        self.saved_index.load(Ordering::Acquire)
    }

    /// A number that changes whenever the record of an agent does.
    #[must_use]
    pub fn agent_changes(&self) -> u64 {
        self.agent_changes.load(Ordering::Acquire)
    }

    /// The number of agents.
    #[must_use]
    pub fn agent_count(&self) -> u64 {
        self.read().tables.agents.len()
    }

    pub(super) fn unsaved_bytes(&self) -> u64 {
        self.read().unsaved_bytes
    }

    /// Applies a committed entry, which may be empty. It is durable after the next save.
    ///
    /// # Errors
    /// Nothing was applied.
    pub fn apply(&self, entry: &[u8], head: Head) -> Result<(), CopyError> {
        self.shared.guarded(|| {
            let mut state = self.write();
            if !entry.is_empty() && state.tables.apply(entry)? {
                self.agent_changes.fetch_add(1, Ordering::AcqRel);
            }
            self.metered.follow(entry);
            state.saved.head = head;
            state.unsaved_bytes += ENTRY_BYTES + entry.len() as u64;
            Ok(())
        })
    }

    /// The rows as they are now, and the last entry in them.
    #[must_use]
    pub fn view(&self) -> (StoredLedger, Head) {
        let state = self.read();
        let view = StoredLedger::new(Source::View(Arc::new(state.tables.clone())));
        (view, state.saved.head.clone())
    }

    /// A copy of the tables and the head, if they have changed since the last save.
    pub(super) fn for_saving(&self) -> Option<(Tables, SavedHead)> {
        let mut state = self.write();
        let has_changed = std::mem::take(&mut state.unsaved_bytes) > 0;
        has_changed.then(|| (state.tables.for_saving(), state.saved.clone()))
    }

    pub(super) fn rebase(
        &self,
        txn: &ReadTransaction,
        saved: Option<&(Tables, SavedHead)>,
    ) -> Result<(), StorageError> {
        self.write()
            .tables
            .rebase(txn, saved.map(|(tables, _)| tables))?;
        if let Some((_, saved)) = saved {
            self.saved_index.store(saved.head.index, Ordering::Release);
        }
        Ok(())
    }

    /// Begins to receive all rows of another copy. An earlier installation MUST have been dropped. Blocks.
    ///
    /// # Errors
    /// The database has failed.
    pub fn install(self: &Arc<Self>) -> Result<Installation, CopyError> {
        let installation = Installation {
            copy: Arc::clone(self),
            is_second: !self.read().saved.is_second,
        };
        installation.transact(|txn, prefix| Ok(clear_tables(txn, prefix)?))?;
        Ok(installation)
    }
}

/// The rows of another copy, as they arrive. The copy has its own ones until [`Self::finish`].
#[derive(Debug)]
pub struct Installation {
    copy: Arc<CopyRows>,
    is_second: bool,
}

impl Installation {
    fn prefix(&self) -> String {
        prefix(self.copy.partition, self.is_second)
    }

    /// Changes the new tables, without a flush.
    fn transact(
        &self,
        work: impl FnOnce(&redb::WriteTransaction, &str) -> Result<(), CopyError>,
    ) -> Result<(), CopyError> {
        let shared = &self.copy.shared;
        let _writing = shared.writing();
        shared.guarded(|| {
            let mut txn = shared.database.begin_write().map_err(storage)?;
            txn.set_durability(Durability::None).map_err(storage)?;
            work(&txn, &self.prefix())?;
            Ok(txn.commit().map_err(storage)?)
        })
    }

    /// Adds rows in the form of an entry. Blocks.
    ///
    /// # Errors
    /// The rows are not valid, or the database has failed.
    pub fn add(&self, part: &[u8]) -> Result<(), CopyError> {
        self.transact(|txn, prefix| {
            let mut tables = self.copy.shared.tables(prefix)?;
            if !part.is_empty() {
                tables.apply(part)?;
            }
            Ok(tables.write(txn)?)
        })
    }

    /// Replaces the rows of the copy. That is durable when this returns. Blocks.
    ///
    /// # Errors
    /// The database has failed.
    pub fn finish(self, head: Head) -> Result<(), CopyError> {
        let (copy, is_second) = (&self.copy, self.is_second);
        let _writing = copy.shared.writing();
        copy.shared.guarded(|| {
            let (txn, former) = (copy.shared.durable()?, prefix(copy.partition, !is_second));
            let saved = SavedHead { is_second, head };
            delete_tables(&txn, |name| name.starts_with(&former))?;
            write_head(&txn, copy.partition, &saved)?;
            txn.commit().map_err(storage)?;
            let tables = copy.shared.tables(&self.prefix())?;
            copy.metered.load(&tables)?;
            copy.saved_index.store(saved.head.index, Ordering::Release);
            *copy.write() = State {
                tables,
                saved,
                unsaved_bytes: 0,
            };
            copy.agent_changes.fetch_add(1, Ordering::AcqRel);
            Ok(())
        })
    }
}
