//! An open database with all its tables, and the transaction that writes their recent rows to it.

use redb::{
    Database, Durability, ReadableDatabase as _, StorageError, TableError, WriteTransaction,
};

use super::{Table, layer::Layer, table::RecentRows};
use crate::{
    file::storage,
    tables::{
        AGENTS, DEAD, IdKey, KV, MESSAGES, META, PENDING, PairKey, REQUEST_TIMES, REQUESTS, USAGE,
    },
};

/// All durable rows of a store.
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

/// The rows that a group has written.
pub(crate) struct Written {
    pub(crate) messages: Layer<IdKey>,
    pub(crate) pending: Layer<PairKey>,
    pub(crate) kv: Layer<Vec<u8>>,
    pub(crate) usage: Layer<IdKey>,
    pub(crate) agents: Layer<IdKey>,
    pub(crate) dead: Layer<PairKey>,
    pub(crate) requests: Layer<IdKey>,
    pub(crate) request_times: Layer<PairKey>,
    pub(crate) meta: Layer<String>,
}

/// Creates the tables that a database does not have yet.
pub(crate) fn create_tables(txn: &WriteTransaction) -> Result<(), TableError> {
    txn.open_table(MESSAGES)?;
    txn.open_table(PENDING)?;
    txn.open_table(KV)?;
    txn.open_table(USAGE)?;
    txn.open_table(AGENTS)?;
    txn.open_table(DEAD)?;
    txn.open_table(REQUESTS)?;
    txn.open_table(REQUEST_TIMES)?;
    txn.open_table(META)?;
    Ok(())
}

impl Tables {
    /// The tables as they are in the database.
    pub(crate) fn open(database: &Database) -> Result<Self, StorageError> {
        let txn = database.begin_read().map_err(storage)?;
        Ok(Self {
            messages: Table::open(&txn, MESSAGES)?,
            pending: Table::open(&txn, PENDING)?,
            kv: Table::open(&txn, KV)?,
            usage: Table::open(&txn, USAGE)?,
            agents: Table::open(&txn, AGENTS)?,
            dead: Table::open(&txn, DEAD)?,
            requests: Table::open(&txn, REQUESTS)?,
            request_times: Table::open(&txn, REQUEST_TIMES)?,
            meta: Table::open(&txn, META)?,
        })
    }

    /// Makes the rows of a group visible. It MUST be durable, and have read these tables as they are now.
    pub(crate) fn add(&mut self, written: Written) {
        self.messages.recent.add(written.messages);
        self.pending.recent.add(written.pending);
        self.kv.recent.add(written.kv);
        self.usage.recent.add(written.usage);
        self.agents.recent.add(written.agents);
        self.dead.recent.add(written.dead);
        self.requests.recent.add(written.requests);
        self.request_times.recent.add(written.request_times);
        self.meta.recent.add(written.meta);
    }

    /// The number of rows that the database lacks, or has although they were deleted.
    pub(crate) fn recent_count(&self) -> usize {
        self.all().iter().map(|table| table.count()).sum()
    }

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
    pub(crate) database: Database,
}

impl OpenDatabase {
    /// Opens the tables of a database.
    pub(crate) fn open(database: Database) -> Result<Self, StorageError> {
        let tables = Tables::open(&database)?;
        Ok(Self { tables, database })
    }

    /// Writes the recent rows to the database, without a flush. The tables stay valid for readers, but MUST be
    /// [opened](Tables::open) again before the next group.
    pub(crate) fn write_recent(&self) -> Result<(), StorageError> {
        if self.tables.recent_count() == 0 {
            return Ok(());
        }
        let mut txn = self.database.begin_write().map_err(storage)?;
        txn.set_durability(Durability::None).map_err(storage)?;
        for table in self.tables.all() {
            table.write(&txn)?;
        }
        txn.commit().map_err(storage)
    }
}
