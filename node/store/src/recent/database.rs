//! An open database with all its tables, and the transaction that writes their recent rows to it.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, PoisonError},
};

use redb::{
    Database, Durability, Key, ReadTransaction, ReadableDatabase as _, StorageError,
    TableDefinition, TableError, TableHandle as _, WriteTransaction,
};

use super::{Table, table::RecentRows};
use crate::{
    changes::{self, ApplyError, Changes, TableNumber},
    file::storage,
    tables::{
        AGENTS, DEAD, IdKey, KV, MESSAGES, META, PENDING, PairKey, REQUEST_TIMES, REQUESTS, USAGE,
    },
};

/// All durable rows of a store.
#[derive(Clone)]
pub(crate) struct Tables {
    pub(crate) messages: Table<IdKey>,
    pub(crate) pending: Table<PairKey>,
    pub(crate) kv: Table<Vec<u8>>,
    pub(crate) usage: Table<IdKey>,
    pub(crate) agents: Table<IdKey>,
    pub(crate) dead: Table<PairKey>,
    pub(crate) requests: Table<IdKey>,
    pub(crate) request_times: Table<PairKey>,
    pub(crate) meta: Table<String>,
}

/// Creates the tables that a database does not have yet.
pub(crate) fn create_tables(txn: &WriteTransaction) -> Result<(), TableError> {
    create_tables_in(txn, "")
}

/// [`create_tables`] for the tables whose names start with `prefix`.
pub(crate) fn create_tables_in(txn: &WriteTransaction, prefix: &str) -> Result<(), TableError> {
    txn.open_table(named(prefix, MESSAGES))?;
    txn.open_table(named(prefix, PENDING))?;
    txn.open_table(named(prefix, KV))?;
    txn.open_table(named(prefix, USAGE))?;
    txn.open_table(named(prefix, AGENTS))?;
    txn.open_table(named(prefix, DEAD))?;
    txn.open_table(named(prefix, REQUESTS))?;
    txn.open_table(named(prefix, REQUEST_TIMES))?;
    txn.open_table(named(prefix, META))?;
    Ok(())
}

/// The definition of a table with a prefix before its name.
fn named<K: Key>(
    prefix: &str,
    table: TableDefinition<'static, K, &'static [u8]>,
) -> TableDefinition<'static, K, &'static [u8]> {
    // Bounded: each partition has two prefixes.
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let name = [prefix, table.name()].concat();
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let known = names.get(name.as_str()).copied();
    let name = known.unwrap_or_else(|| name.leak());
    names.insert(name);
    TableDefinition::new(name)
}

impl Tables {
    /// The tables as they are in the database.
    pub(crate) fn open(database: &Database) -> Result<Self, StorageError> {
        Self::open_in(&database.begin_read().map_err(storage)?, "")
    }

    /// The tables whose names start with `prefix`.
    pub(crate) fn open_in(txn: &ReadTransaction, prefix: &str) -> Result<Self, StorageError> {
        Ok(Self {
            messages: Table::open(txn, named(prefix, MESSAGES))?,
            pending: Table::open(txn, named(prefix, PENDING))?,
            kv: Table::open(txn, named(prefix, KV))?,
            usage: Table::open(txn, named(prefix, USAGE))?,
            agents: Table::open(txn, named(prefix, AGENTS))?,
            dead: Table::open(txn, named(prefix, DEAD))?,
            requests: Table::open(txn, named(prefix, REQUESTS))?,
            request_times: Table::open(txn, named(prefix, REQUEST_TIMES))?,
            meta: Table::open(txn, named(prefix, META))?,
        })
    }

    /// A copy to write to the database while these tables change on. [`Self::rebase`] MUST follow the commit.
    pub(crate) fn for_saving(&mut self) -> Self {
        self.messages.recent.mark_stored();
        self.pending.recent.mark_stored();
        self.kv.recent.mark_stored();
        self.usage.recent.mark_stored();
        self.agents.recent.mark_stored();
        self.dead.recent.mark_stored();
        self.requests.recent.mark_stored();
        self.request_times.recent.mark_stored();
        self.meta.recent.mark_stored();
        self.clone()
    }

    /// Reads from a newer snapshot of the database, which has received the recent rows of `saved` and no others.
    pub(crate) fn rebase(
        &mut self,
        txn: &ReadTransaction,
        saved: Option<&Self>,
    ) -> Result<(), StorageError> {
        self.messages
            .rebase(txn, saved.map(|saved| &saved.messages))?;
        self.pending
            .rebase(txn, saved.map(|saved| &saved.pending))?;
        self.kv.rebase(txn, saved.map(|saved| &saved.kv))?;
        self.usage.rebase(txn, saved.map(|saved| &saved.usage))?;
        self.agents.rebase(txn, saved.map(|saved| &saved.agents))?;
        self.dead.rebase(txn, saved.map(|saved| &saved.dead))?;
        self.requests
            .rebase(txn, saved.map(|saved| &saved.requests))?;
        self.request_times
            .rebase(txn, saved.map(|saved| &saved.request_times))?;
        self.meta.rebase(txn, saved.map(|saved| &saved.meta))?;
        Ok(())
    }

    /// Writes the recent rows to the database.
    pub(crate) fn write(&self, txn: &WriteTransaction) -> Result<(), StorageError> {
        self.all().iter().try_for_each(|table| table.write(txn))
    }

    /// The same in a transaction of its own, without a flush.
    pub(crate) fn write_unflushed(&self, database: &Database) -> Result<(), StorageError> {
        if self.recent_count() == 0 {
            return Ok(());
        }
        let mut txn = database.begin_write().map_err(storage)?;
        txn.set_durability(Durability::None).map_err(storage)?;
        self.write(&txn)?;
        txn.commit().map_err(storage)
    }

    /// Adds the rows behind `after` of the table at `position` to `changes`, until these have `bytes_max`. Returns `None`
    /// without such a table, and otherwise the last key if more rows may follow.
    pub(crate) fn record_rows(
        &self,
        position: usize,
        after: Option<&[u8]>,
        changes: &Changes,
        bytes_max: usize,
    ) -> Result<Option<Option<Vec<u8>>>, StorageError> {
        let (all, number) = (self.all(), TableNumber::at(position));
        let table = all.get(position);
        table
            .map(|table| table.record(number, after, changes, bytes_max))
            .transpose()
    }

    /// Applies a committed entry. Returns whether it has changed the record of an agent.
    ///
    /// # Errors
    /// Nothing was applied.
    pub(crate) fn apply(&mut self, entry: &[u8]) -> Result<bool, ApplyError> {
        let (mut changes, mut earlier) = (changes::parse(entry)?, HashMap::new());
        let tables = self.all();
        for change in &mut changes {
            let table = (change.table.position()).and_then(|position| tables.get(position));
            let table = table.filter(|table| table.is_key(change.key));
            let table = table.ok_or(ApplyError::Damaged)?;
            if change.existed.is_none() {
                // Such an entry can change a row several times.
                let before = earlier.insert((change.table, change.key), change.row.is_some());
                change.existed = Some(before.map_or_else(|| table.contains(change.key), Ok)?);
            }
        }
        let mut tables = self.all_mut();
        for change in &changes {
            let table = (change.table.position()).and_then(|position| tables.get_mut(position));
            if let Some(table) = table {
                table.set(change.key, change.row, change.existed == Some(true));
            }
        }
        Ok((changes.iter()).any(|change| change.table == TableNumber::AGENTS))
    }

    /// The number of rows that the database lacks, or has although they were deleted.
    pub(crate) fn recent_count(&self) -> usize {
        self.all().iter().map(|table| table.count()).sum()
    }

    fn all_mut(&mut self) -> [&mut dyn RecentRows; 9] {
        [
            &mut self.messages,
            &mut self.pending,
            &mut self.kv,
            &mut self.usage,
            &mut self.agents,
            &mut self.dead,
            &mut self.requests,
            &mut self.request_times,
            &mut self.meta,
        ]
    }

    /// In the order of their numbers in an entry.
    fn all(&self) -> [&dyn RecentRows; 9] {
        // Without `..`, so that a new table cannot be forgotten here.
        let Self {
            messages,
            pending,
            kv,
            usage,
            agents,
            dead,
            requests,
            request_times,
            meta,
        } = self;
        [
            messages,
            pending,
            kv,
            usage,
            agents,
            dead,
            requests,
            request_times,
            meta,
        ]
    }
}

/// A database and its tables.
pub(crate) struct OpenDatabase {
    /// Dropped before the database, which they read.
    pub(crate) tables: Tables,
    pub(crate) database: Arc<Database>,
}

impl OpenDatabase {
    /// Opens the tables of a database.
    pub(crate) fn open(database: Database) -> Result<Self, StorageError> {
        let tables = Tables::open(&database)?;
        Ok(Self {
            tables,
            database: Arc::new(database),
        })
    }
}
