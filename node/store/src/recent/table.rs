//! One table: a snapshot of its rows in the database, and the durable changes since then.

use std::{ops::Bound, sync::Arc};

use redb::{
    ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata as _, StorageError,
    TableDefinition, WriteTransaction,
};

use super::{
    Order, TableKey,
    layer::{Keys, Layer, Row, Scanned, merged},
};
use crate::{
    changes::{Changes, TableNumber},
    file::storage,
};

/// The fewest adjacent rows that are worth a cursor, and the rows that are written singly before the next search for such.
const RUN_MIN: usize = 8;

type Definition<K> = TableDefinition<'static, <K as TableKey>::Stored, &'static [u8]>;

/// The rows of a table in the database.
pub(super) struct Stored<K: TableKey>(ReadOnlyTable<K::Stored, &'static [u8]>);

impl<K: TableKey> Stored<K> {
    pub(super) fn get(&self, key: &K) -> Result<Option<Row<'_>>, StorageError> {
        Ok(ReadableTable::get(&self.0, key.borrowed())?.map(Row::Stored))
    }

    pub(super) fn range<'table>(
        &'table self,
        keys: &Keys<K>,
        order: Order,
    ) -> Result<impl Iterator<Item = Scanned<'table, K>> + use<'table, K>, StorageError> {
        let (first, last) = (keys.0.as_ref(), keys.1.as_ref());
        let keys = (first.map(K::borrowed), last.map(K::borrowed));
        let rows = ReadableTable::range(&self.0, keys)?;
        Ok(order
            .of(rows)
            .map(|row| row.map(|(key, row)| (K::owned(key.value()), Row::Stored(row)))))
    }
}

/// All durable rows of a table.
pub(crate) struct Table<K: TableKey> {
    definition: Definition<K>,
    pub(super) stored: Arc<Stored<K>>,
    pub(super) recent: Layer<K>,
}

impl<K: TableKey> Clone for Table<K> {
    fn clone(&self) -> Self {
        Self {
            definition: self.definition,
            stored: Arc::clone(&self.stored),
            recent: self.recent.clone(),
        }
    }
}

impl<K: TableKey> Table<K> {
    /// Reads from a newer snapshot of the database, which has received the changes of `saved` and no others.
    pub(super) fn rebase(
        &mut self,
        txn: &ReadTransaction,
        saved: Option<&Self>,
    ) -> Result<(), StorageError> {
        self.stored = Arc::new(Stored(txn.open_table(self.definition).map_err(storage)?));
        if let Some(saved) = saved {
            self.recent.forget(&saved.recent);
        }
        Ok(())
    }

    /// The table as it is in the database.
    pub(super) fn open(
        txn: &ReadTransaction,
        definition: Definition<K>,
    ) -> Result<Self, StorageError> {
        let stored = txn.open_table(definition).map_err(storage)?;
        Ok(Self {
            definition,
            recent: Layer::new(stored.len()?),
            stored: Arc::new(Stored(stored)),
        })
    }

    /// The number of rows.
    pub(crate) const fn len(&self) -> u64 {
        self.recent.len
    }

    /// The row with this key.
    pub(crate) fn get(&self, key: &K) -> Result<Option<Row<'_>>, StorageError> {
        match self.recent.changes.get(key) {
            Some(change) => Ok(change.row()),
            None => self.stored.get(key),
        }
    }

    /// Prepares [`Self::get`] without reading the disk.
    pub(crate) fn lookup(&self, key: K) -> Lookup<K> {
        Lookup(match self.recent.changes.get(&key) {
            Some(change) => Source::Memory(change.row.clone()),
            None => Source::Stored(Arc::clone(&self.stored), key),
        })
    }

    /// The first `limit` rows of a range as they are now, without reading the disk.
    pub(crate) fn excerpt(&self, keys: Keys<K>, order: Order, limit: usize) -> Excerpt<K> {
        let (mut changes, mut rows) = (Vec::new(), 0);
        for (key, row) in self.recent.range(&keys, order) {
            if rows == limit {
                break;
            }
            rows += usize::from(row.is_some());
            changes.push((key.clone(), row.clone()));
        }
        Excerpt {
            stored: Arc::clone(&self.stored),
            changes,
            above: Vec::new(),
            keys,
            order,
            limit,
        }
    }
}

/// The recent rows of a table, whatever its keys are.
pub(super) trait RecentRows {
    /// Their number, with the deleted ones.
    fn count(&self) -> usize;

    /// Whether the table can have this key.
    fn is_key(&self, key: &[u8]) -> bool;

    /// Whether the table has a row with this key.
    fn contains(&self, key: &[u8]) -> Result<bool, StorageError>;

    /// Writes or deletes a row, which `existed` or not.
    fn set(&mut self, key: &[u8], row: Option<&[u8]>, existed: bool);

    /// Writes them to the database.
    fn write(&self, txn: &WriteTransaction) -> Result<(), StorageError>;
    /// Adds all rows of the table behind `after` to `changes`, until these have `bytes_max`. Returns the last key if more may
    /// follow.
    fn record(
        &self,
        number: TableNumber,
        after: Option<&[u8]>,
        changes: &Changes,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, StorageError>;
}

impl<K: TableKey> RecentRows for Table<K> {
    fn record(
        &self,
        number: TableNumber,
        after: Option<&[u8]>,
        changes: &Changes,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let first = after
            .and_then(K::parse)
            .map_or(Bound::Unbounded, Bound::Excluded);
        let (keys, order) = ((first, Bound::Unbounded), Order::Ascending);
        for row in merged(
            self.stored.range(&keys, order)?,
            self.recent.range(&keys, order),
            order,
        ) {
            let (key, row) = row?;
            changes.record(number, key.as_ref(), Some(row.value()));
            if changes.len() >= bytes_max {
                return Ok(Some(key.as_ref().to_vec()));
            }
        }
        Ok(None)
    }

    fn is_key(&self, key: &[u8]) -> bool {
        K::parse(key).is_some()
    }

    fn contains(&self, key: &[u8]) -> Result<bool, StorageError> {
        K::parse(key).map_or(Ok(false), |key| Ok(self.get(&key)?.is_some()))
    }

    fn set(&mut self, key: &[u8], row: Option<&[u8]>, existed: bool) {
        if let Some(key) = K::parse(key) {
            self.recent.set(key, row.map(Arc::from), existed);
        }
    }

    fn count(&self) -> usize {
        self.recent.changes.len()
    }

    fn write(&self, txn: &WriteTransaction) -> Result<(), StorageError> {
        if self.recent.changes.is_empty() {
            return Ok(());
        }
        let mut table = txn.open_table(self.definition).map_err(storage)?;
        let changes: Vec<_> = self.recent.changes.iter().collect();
        let mut rest = changes.as_slice();
        while let Some((first, _)) = rest.first() {
            let from = || Bound::Included(first.borrowed());
            let next = table
                .range((from(), Bound::Unbounded))?
                .next()
                .transpose()?
                .map(|(key, _)| K::owned(key.value()));
            // Most new keys have a time in front, so no stored key is between them. A cursor inserts them page by page.
            let adjacent =
                rest.partition_point(|(key, _)| next.as_ref().is_none_or(|next| *key < next));
            let (part, later) = rest.split_at(adjacent.max(RUN_MIN).min(rest.len()));
            if adjacent == part.len() {
                let mut gap = table.upper_bound_mut(from())?;
                for (key, change) in part {
                    if let Some(row) = &change.row {
                        gap.insert_before(key.borrowed(), &**row).map_err(storage)?;
                    }
                }
                gap.close()?;
            } else {
                for (key, change) in part {
                    match &change.row {
                        Some(row) => drop(table.insert(key.borrowed(), &**row)?),
                        None => drop(table.remove(key.borrowed())?),
                    }
                }
            }
            rest = later;
        }
        Ok(())
    }
}

/// One row of a table, which later changes do not affect.
pub(crate) struct Lookup<K: TableKey>(Source<K>);

enum Source<K: TableKey> {
    Memory(Option<Arc<[u8]>>),
    Stored(Arc<Stored<K>>, K),
}

impl<K: TableKey> Lookup<K> {
    pub(super) const fn in_memory(row: Option<Arc<[u8]>>) -> Self {
        Self(Source::Memory(row))
    }

    pub(crate) fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        match &self.0 {
            Source::Memory(row) => Ok(row.clone().map(Row::Recent)),
            Source::Stored(stored, key) => stored.get(key),
        }
    }
}

/// A range of a table, which later changes do not affect.
pub(crate) struct Excerpt<K: TableKey> {
    stored: Arc<Stored<K>>,
    changes: Vec<(K, Option<Arc<[u8]>>)>,
    /// Later changes, which are not committed yet.
    above: Vec<(K, Option<Arc<[u8]>>)>,
    keys: Keys<K>,
    order: Order,
    limit: usize,
}

impl<K: TableKey> Excerpt<K> {
    /// The first `limit` rows after the changes `above`.
    pub(super) fn below(self, above: Vec<(K, Option<Arc<[u8]>>)>, limit: usize) -> Self {
        Self {
            above,
            limit,
            ..self
        }
    }

    pub(crate) fn rows(&self) -> Result<impl Iterator<Item = Scanned<'_, K>>, StorageError> {
        let stored = self.stored.range(&self.keys, self.order)?;
        let changes = self.changes.iter().map(|(key, row)| (key, row));
        let above = self.above.iter().map(|(key, row)| (key, row));
        let committed = merged(stored, changes, self.order);
        Ok(merged(committed, above, self.order).take(self.limit))
    }
}
