//! The rows that operations have written, and that are not committed yet. They belong to at most two entries: the one that is
//! being committed, and the next one.
//!
//! An entry contains only the last version of each row. So a message that is accepted and settled in one entry leaves its
//! tombstone there, and its content is never written or replicated.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use super::{
    Order, Table, TableKey, Tables,
    layer::Keys,
    table::{Excerpt, Lookup},
};
use crate::{
    changes::{Changes, TableNumber},
    tables::{IdKey, PairKey},
};

/// The last change of a key.
pub(super) struct Drafted {
    /// `None` if the row was deleted.
    pub(super) row: Option<Arc<[u8]>>,
    /// The number of the entry with this change.
    pub(super) entry: u64,
    /// Whether the table had a row with this key before that entry.
    pub(super) existed: bool,
}

/// The uncommitted changes of a table, and what is known of the table with them.
pub(crate) struct Draft<K> {
    pub(super) changes: BTreeMap<K, Drafted>,
    /// Rows of the whole table.
    pub(super) len: u64,
    /// No row is outside of these keys. Without them, a table that is emptied from one end would be searched through all
    /// deleted rows each time.
    pub(super) span: Keys<K>,
}

impl<K: TableKey> Draft<K> {
    pub(crate) const fn of(table: &Table<K>) -> Self {
        Self {
            changes: BTreeMap::new(),
            len: table.len(),
            span: (Bound::Unbounded, Bound::Unbounded),
        }
    }

    /// The keys with changes.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.changes.keys()
    }

    pub(crate) fn has_changed(&self, key: &K) -> bool {
        self.changes.contains_key(key)
    }

    /// [`Table::lookup`] with these changes.
    pub(crate) fn lookup(&self, table: &Table<K>, key: K) -> Lookup<K> {
        match self.changes.get(&key) {
            Some(change) => Lookup::in_memory(change.row.clone()),
            None => table.lookup(key),
        }
    }

    /// [`Table::excerpt`] with these changes.
    pub(crate) fn excerpt(
        &self,
        table: &Table<K>,
        keys: Keys<K>,
        order: Order,
        limit: usize,
    ) -> Excerpt<K> {
        let (mut above, mut rows) = (Vec::new(), 0);
        for (key, row) in self.range(&keys, order) {
            if rows == limit {
                break;
            }
            rows += usize::from(row.is_some());
            above.push((key.clone(), row.clone()));
        }
        // Each deletion can hide one of the rows below.
        let below = limit.saturating_add(above.len() - rows);
        table.excerpt(keys, order, below).below(above, limit)
    }

    pub(super) fn range<'draft>(
        &'draft self,
        keys: &Keys<K>,
        order: Order,
    ) -> impl Iterator<Item = (&'draft K, &'draft Option<Arc<[u8]>>)> + use<'draft, K> {
        let changes = self.changes.range((keys.0.as_ref(), keys.1.as_ref()));
        order.of(changes.map(|(key, change)| (key, &change.row)))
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
}

/// A draft, whatever its keys are.
trait AnyDraft {
    fn record(&self, table: TableNumber, changes: &Changes);
    fn forget(&mut self, entry: u64);
}

impl<K: TableKey> AnyDraft for Draft<K> {
    fn record(&self, table: TableNumber, changes: &Changes) {
        for (key, Drafted { row, existed, .. }) in &self.changes {
            if row.is_some() || *existed {
                changes.record_change(table, key.as_ref(), row.as_deref(), *existed);
            }
        }
    }

    fn forget(&mut self, entry: u64) {
        self.changes.retain(|_, change| change.entry > entry);
    }
}

/// The uncommitted changes of all tables.
pub(crate) struct Drafts {
    pub(crate) messages: Draft<IdKey>,
    pub(crate) pending: Draft<PairKey>,
    pub(crate) kv: Draft<Vec<u8>>,
    pub(crate) usage: Draft<IdKey>,
    pub(crate) agents: Draft<IdKey>,
    pub(crate) dead: Draft<PairKey>,
    pub(crate) requests: Draft<IdKey>,
    pub(crate) request_times: Draft<PairKey>,
    pub(crate) meta: Draft<String>,
}

impl Drafts {
    /// No changes. From now on `tables` MUST change only by the entries of these drafts.
    pub(crate) const fn of(tables: &Tables) -> Self {
        Self {
            messages: Draft::of(&tables.messages),
            pending: Draft::of(&tables.pending),
            kv: Draft::of(&tables.kv),
            usage: Draft::of(&tables.usage),
            agents: Draft::of(&tables.agents),
            dead: Draft::of(&tables.dead),
            requests: Draft::of(&tables.requests),
            request_times: Draft::of(&tables.request_times),
            meta: Draft::of(&tables.meta),
        }
    }

    /// The entry with all changes, of about `bytes`. Earlier entries MUST be [forgotten](Self::forget).
    pub(crate) fn entry(&mut self, bytes: usize) -> Vec<u8> {
        let changes = Changes::of_group(bytes);
        for (position, draft) in self.all().into_iter().enumerate() {
            draft.record(TableNumber::at(position), &changes);
        }
        changes.into_entry()
    }

    /// Forgets the changes up to this entry, which the tables have now.
    pub(crate) fn forget(&mut self, entry: u64) {
        for draft in self.all() {
            draft.forget(entry);
        }
    }

    /// In the order of their numbers in an entry.
    fn all(&mut self) -> [&mut dyn AnyDraft; 9] {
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
