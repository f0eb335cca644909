//! One table as a group sees it. What the group writes is recorded for the log, and hidden from readers until it is durable.

use std::{
    collections::btree_map::Entry,
    mem,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use redb::StorageError;

use super::{
    Order, Table, TableKey,
    layer::{Change, Keys, Layer, Row, Scanned, merged},
};
use crate::changes::{ApplyError, Changes, TableNumber};

/// A table whose changes are recorded. Dropping it discards them.
pub(crate) struct LoggedTable<'txn, K: TableKey> {
    table: &'txn Table<K>,
    written: Layer<K>,
    number: TableNumber,
    changes: &'txn Changes,
}

impl<'txn, K: TableKey> LoggedTable<'txn, K> {
    pub(crate) fn new(table: &'txn Table<K>, number: TableNumber, changes: &'txn Changes) -> Self {
        Self {
            table,
            written: table.recent.above(),
            number,
            changes,
        }
    }

    /// What the group has written.
    pub(crate) fn into_written(self) -> Layer<K> {
        self.written
    }

    /// The number of rows.
    pub(crate) const fn len(&self) -> u64 {
        self.written.len
    }

    /// The row with this key.
    pub(crate) fn get(&self, key: &K) -> Result<Option<Row<'txn>>, StorageError> {
        match self.written.changes.get(key) {
            Some(change) => Ok(change.row()),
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
        self.changes.record(self.number, key.as_ref(), Some(row));
        self.replace(key.clone(), Some(row))
    }

    /// Deletes a row and returns it.
    pub(crate) fn remove(&mut self, key: &K) -> Result<Option<Row<'txn>>, StorageError> {
        self.changes.record(self.number, key.as_ref(), None);
        self.replace(key.clone(), None)
    }

    /// Deletes all rows of a range.
    pub(crate) fn remove_in(&mut self, keys: impl RangeBounds<K>) -> Result<(), StorageError> {
        let keys = self.range(keys)?.map(|row| Ok(row?.0));
        for key in keys.collect::<Result<Vec<K>, StorageError>>()? {
            self.remove(&key)?;
        }
        Ok(())
    }

    /// Deletes the row with the lowest key, and returns the key.
    pub(crate) fn pop_first(&mut self) -> Result<Option<K>, StorageError> {
        let first = self.first(Order::Ascending)?;
        if let Some(key) = &first {
            self.remove(key)?;
        }
        Ok(first)
    }

    /// Writes or deletes a row of an entry that is in the log already.
    pub(crate) fn restore(&mut self, key: &[u8], row: Option<&[u8]>) -> Result<(), ApplyError> {
        self.replace(K::parse(key).ok_or(ApplyError::Damaged)?, row)?;
        Ok(())
    }

    fn replace(&mut self, key: K, row: Option<&[u8]>) -> Result<Option<Row<'txn>>, StorageError> {
        let (added, row) = (u64::from(row.is_some()), row.map(Arc::from));
        if row.is_some() {
            self.written.include(&key);
        }
        let before = match self.written.changes.entry(key) {
            Entry::Occupied(mut known) => {
                mem::replace(&mut known.get_mut().row, row).map(Row::Recent)
            }
            Entry::Vacant(place) => {
                let (is_stored, before) = match self.table.recent.changes.get(place.key()) {
                    Some(change) => (change.is_stored, change.row()),
                    None => {
                        let stored = self.table.stored.get(place.key())?;
                        (stored.is_some(), stored)
                    }
                };
                place.insert(Change { row, is_stored });
                before
            }
        };
        self.written.len = (self.written.len + added).saturating_sub(before.is_some().into());
        Ok(before)
    }
}
