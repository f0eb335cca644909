//! One table as a group sees it: the committed rows, and above them the draft into which it writes.

use std::{
    collections::btree_map::Entry,
    mem,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use redb::StorageError;

use super::{
    Draft, Order, Table, TableKey,
    draft::Drafted,
    layer::{Keys, Row, Scanned, merged},
};

/// A table whose changes become a part of an entry.
pub(crate) struct LoggedTable<'txn, K: TableKey> {
    table: &'txn Table<K>,
    written: &'txn mut Draft<K>,
    /// The number of that entry.
    entry: u64,
}

impl<'txn, K: TableKey> LoggedTable<'txn, K> {
    pub(crate) const fn new(
        table: &'txn Table<K>,
        written: &'txn mut Draft<K>,
        entry: u64,
    ) -> Self {
        Self {
            table,
            written,
            entry,
        }
    }

    /// The number of rows.
    pub(crate) const fn len(&self) -> u64 {
        self.written.len
    }

    /// The row with this key.
    pub(crate) fn get(&self, key: &K) -> Result<Option<Row<'txn>>, StorageError> {
        match self.written.changes.get(key) {
            Some(change) => Ok(change.row.clone().map(Row::Recent)),
            None => self.table.get(key),
        }
    }

    /// The rows of a range, in ascending order.
    pub(crate) fn range(
        &self,
        keys: impl RangeBounds<K>,
    ) -> Result<impl Iterator<Item = Scanned<'_, K>>, StorageError> {
        let keys = (keys.start_bound().cloned(), keys.end_bound().cloned());
        self.rows(&keys, Order::Ascending)
    }

    fn rows<'table>(
        &'table self,
        keys: &Keys<K>,
        order: Order,
    ) -> Result<impl Iterator<Item = Scanned<'table, K>> + use<'table, K>, StorageError> {
        let table: &'table Table<K> = self.table;
        let stored = table.stored.range(keys, order)?;
        let durable = merged(stored, table.recent.range(keys, order), order);
        Ok(merged(durable, self.written.range(keys, order), order))
    }

    /// The first key in this order.
    pub(crate) fn first(&mut self, order: Order) -> Result<Option<K>, StorageError> {
        let first = self.rows(&self.written.span, order)?.next().transpose()?;
        let Some(key) = first.map(|(key, _)| key) else {
            return Ok(None);
        };
        let end = match order {
            Order::Ascending => &mut self.written.span.0,
            Order::Descending => &mut self.written.span.1,
        };
        *end = Bound::Included(key.clone());
        Ok(Some(key))
    }

    /// Writes a row and returns the previous one.
    pub(crate) fn insert(
        &mut self,
        key: &K,
        row: &[u8],
    ) -> Result<Option<Row<'txn>>, StorageError> {
        self.replace(key.clone(), Some(row))
    }

    /// Deletes a row and returns it.
    pub(crate) fn remove(&mut self, key: &K) -> Result<Option<Row<'txn>>, StorageError> {
        self.replace(key.clone(), None)
    }

    fn replace(&mut self, key: K, row: Option<&[u8]>) -> Result<Option<Row<'txn>>, StorageError> {
        let (added, row) = (u64::from(row.is_some()), row.map(Arc::from));
        if row.is_some() {
            self.written.include(&key);
        }
        let entry = self.entry;
        let before = match self.written.changes.entry(key) {
            Entry::Occupied(known) => {
                let known = known.into_mut();
                if known.entry != entry {
                    (known.entry, known.existed) = (entry, known.row.is_some());
                }
                mem::replace(&mut known.row, row).map(Row::Recent)
            }
            Entry::Vacant(place) => {
                let before = self.table.get(place.key())?;
                let existed = before.is_some();
                place.insert(Drafted {
                    row,
                    entry,
                    existed,
                });
                before
            }
        };
        self.written.len = (self.written.len + added).saturating_sub(before.is_some().into());
        Ok(before)
    }
}
