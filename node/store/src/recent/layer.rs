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
    /// No row is outside of these keys. Without them, a table that is emptied from one end would be searched through all
    /// deleted rows each time.
    pub(super) span: Keys<K>,
}

impl<K: TableKey> Layer<K> {
    /// No changes of a table with `len` rows.
    pub(super) const fn new(len: u64) -> Self {
        Self {
            changes: BTreeMap::new(),
            len,
            span: (Bound::Unbounded, Bound::Unbounded),
        }
    }

    /// Whether it has no changes.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.changes.is_empty()
    }

    /// An empty layer for later changes.
    pub(super) fn above(&self) -> Self {
        Self {
            span: self.span.clone(),
            ..Self::new(self.len)
        }
    }

    /// Takes over the changes of the layer [above](Self::above).
    pub(super) fn add(&mut self, above: Self) {
        for (key, change) in above.changes {
            let is_needed = change.row.is_some() || change.is_stored;
            match self.changes.entry(key) {
                Entry::Occupied(mut known) if is_needed => drop(known.insert(change)),
                Entry::Occupied(known) => drop(known.remove()),
                Entry::Vacant(place) if is_needed => {
                    place.insert(change);
                }
                Entry::Vacant(_) => {}
            }
        }
        (self.len, self.span) = (above.len, above.span);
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

    /// Extends the span to a new row.
    pub(super) fn include(&mut self, key: &K) {
        if let Bound::Included(first) = &mut self.span.0
            && key < first
        {
            first.clone_from(key);
        }
        if let Bound::Included(last) = &mut self.span.1
            && key > last
        {
            last.clone_from(key);
        }
    }

    /// The changes in a range.
    pub(super) fn range<'layer>(
        &'layer self,
        keys: &Keys<K>,
        order: Order,
    ) -> impl Iterator<Item = (&'layer K, &'layer Change)> + use<'layer, K> {
        order.of(self.changes.range((keys.0.as_ref(), keys.1.as_ref())))
    }
}

/// The rows `below` after `changes`. Both MUST be in this order.
pub(super) fn merged<'table, K: TableKey>(
    below: impl Iterator<Item = Scanned<'table, K>>,
    changes: impl Iterator<Item = (&'table K, &'table Change)>,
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
            let (key, change) = changes.next()?;
            if let Some(row) = change.row() {
                return Some(Ok((key.clone(), row)));
            }
        }
    })
}
