//! Changed rows of one table in memory, and their order among the rows below them.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, btree_map::Entry},
    iter,
    ops::Bound,
    sync::Arc,
};

use redb::{AccessGuard, StorageError};

use super::TableKey;

/// The bytes of a row.
pub(crate) enum Row<'table> {
    /// In memory.
    Recent(Arc<[u8]>),
    /// In a page of the database.
    Stored(AccessGuard<'table, &'static [u8]>),
}

impl Row<'_> {
    pub(crate) fn value(&self) -> &[u8] {
        match self {
            Self::Recent(row) => row,
            Self::Stored(row) => row.value(),
        }
    }
}

/// A row of a range with its key.
pub(crate) type Scanned<'table, K> = Result<(K, Row<'table>), StorageError>;
/// The first and the last key of a range. The first MUST NOT be behind the last.
pub(crate) type Keys<K> = (Bound<K>, Bound<K>);

/// The order in which a range is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// Ascending items in this order.
    pub(super) fn of<I: DoubleEndedIterator>(self, mut items: I) -> impl Iterator<Item = I::Item> {
        iter::from_fn(move || match self {
            Self::Ascending => items.next(),
            Self::Descending => items.next_back(),
        })
    }

    fn compare<K: Ord>(self, one: &K, other: &K) -> Ordering {
        match self {
            Self::Ascending => one.cmp(other),
            Self::Descending => other.cmp(one),
        }
    }
}

/// The last change of a key.
#[derive(Clone)]
pub(super) struct Change {
    /// `None` if the row was deleted.
    pub(super) row: Option<Arc<[u8]>>,
    /// Whether the database has a row with this key. If not, it never learns of a row that is deleted again.
    pub(super) is_stored: bool,
}

impl Change {
    pub(super) fn row<'table>(&self) -> Option<Row<'table>> {
        self.row.clone().map(Row::Recent)
    }
}

/// Changes of a table, and what is known of the table with them.
#[derive(Clone)]
pub(crate) struct Layer<K> {
    pub(super) changes: BTreeMap<K, Change>,
    /// Rows of the whole table.
    pub(super) len: u64,
}

impl<K: TableKey> Layer<K> {
    /// No changes of a table with `len` rows.
    pub(super) const fn new(len: u64) -> Self {
        Self {
            changes: BTreeMap::new(),
            len,
        }
    }

    /// Writes or deletes a row. The caller knows whether it `existed`, so that the database need not be read.
    pub(super) fn set(&mut self, key: K, row: Option<Arc<[u8]>>, existed: bool) {
        self.len = (self.len + u64::from(row.is_some())).saturating_sub(existed.into());
        match self.changes.entry(key) {
            Entry::Occupied(mut known) if row.is_some() || known.get().is_stored => {
                known.get_mut().row = row;
            }
            Entry::Occupied(known) => drop(known.remove()),
            Entry::Vacant(place) if row.is_some() || existed => {
                let is_stored = existed;
                place.insert(Change { row, is_stored });
            }
            Entry::Vacant(_) => {}
        }
    }

    /// Notes that the database is about to receive these changes, so that a later deletion is not forgotten.
    pub(super) fn mark_stored(&mut self) {
        for change in self.changes.values_mut() {
            change.is_stored = true;
        }
    }

    /// Forgets the changes that the database has received with `saved`, an earlier copy of this layer.
    pub(super) fn forget(&mut self, saved: &Self) {
        let is_same = |one: &Change, other: &Change| match (&one.row, &other.row) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        };
        self.changes.retain(|key, change| {
            saved
                .changes
                .get(key)
                .is_none_or(|saved| !is_same(saved, change))
        });
    }

    /// The changes in a range.
    pub(super) fn range<'layer>(
        &'layer self,
        keys: &Keys<K>,
        order: Order,
    ) -> impl Iterator<Item = (&'layer K, &'layer Option<Arc<[u8]>>)> + use<'layer, K> {
        let changes = self.changes.range((keys.0.as_ref(), keys.1.as_ref()));
        order.of(changes.map(|(key, change)| (key, &change.row)))
    }
}

/// The rows `below` after `changes`. Both MUST be in this order.
pub(super) fn merged<'table, K: TableKey>(
    below: impl Iterator<Item = Scanned<'table, K>>,
    changes: impl Iterator<Item = (&'table K, &'table Option<Arc<[u8]>>)>,
    order: Order,
) -> impl Iterator<Item = Scanned<'table, K>> {
    let (mut below, mut changes) = (below.peekable(), changes.peekable());
    iter::from_fn(move || {
        loop {
            let Some((changed, _)) = changes.peek() else {
                return below.next();
            };
            match below.peek() {
                Some(Ok((key, _))) => match order.compare(key, changed) {
                    Ordering::Less => return below.next(),
                    Ordering::Equal => drop(below.next()),
                    Ordering::Greater => {}
                },
                Some(Err(_)) => return below.next(),
                None => {}
            }
            if let (key, Some(row)) = changes.next()? {
                return Some(Ok((key.clone(), Row::Recent(Arc::clone(row)))));
            }
        }
    })
}
