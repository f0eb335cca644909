//! The number and size of the keys of an agent or entity.
//!
//! Decision: a small entity has no row in `usage`. Its keys are counted instead, and share a page or two. The ids of entities are
//! hashes, so on each replica the row would cost as much as the keys: a page that is read and written for it alone.

use std::ops::Bound;

use caxton_actors::{
    own_keys::{INDEXED, RUNS},
    ports::EntityRef,
};
use redb::StorageError;

use super::{
    recent::{Keys, Scanned},
    tables::{IdKey, UsageRow, after_agent},
    transaction::{Applied, Group},
};

/// The most keys and bytes of an entity without a row.
pub(super) const COUNTED_KEYS_MAX: usize = 8;
const COUNTED_BYTES_MAX: u64 = 2_048;

pub(super) fn is_entity(owner: &[u8]) -> bool {
    owner.first() == Some(&EntityRef::FIRST_BYTE)
}

/// All keys of an agent or entity in `kv`.
pub(super) fn keys_of(owner: &IdKey) -> Keys<Vec<u8>> {
    let end = after_agent(owner).map_or(Bound::Unbounded, |end| Bound::Excluded(end.to_vec()));
    (Bound::Included(owner.to_vec()), end)
}

fn is_about_runs(name: &[u8]) -> bool {
    name.starts_with(INDEXED.as_bytes()) || name.starts_with(RUNS.as_bytes())
}

impl UsageRow {
    /// The bytes to which the storage limit applies. A program cannot delete the records of its runs, so they take none of its room.
    pub(super) const fn limited_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.run_bytes)
    }

    pub(super) fn add_key(&mut self, name: &[u8], value_bytes: usize) {
        let bytes = (name.len() + value_bytes) as u64;
        self.keys += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        if is_about_runs(name) {
            self.run_bytes = self.run_bytes.saturating_add(bytes);
        }
    }

    pub(super) fn remove_key(&mut self, name: &[u8], value_bytes: usize) {
        let bytes = (name.len() + value_bytes) as u64;
        self.keys = self.keys.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        if is_about_runs(name) {
            self.run_bytes = self.run_bytes.saturating_sub(bytes);
        }
    }

    /// Whether `owner` must have a row with this usage.
    pub(super) fn is_stored_for(&self, owner: &[u8]) -> bool {
        !is_entity(owner) || self.keys > COUNTED_KEYS_MAX as u64 || self.bytes > COUNTED_BYTES_MAX
    }

    /// The usage of these rows of `kv`.
    pub(super) fn count<'table>(
        rows: impl Iterator<Item = Scanned<'table, Vec<u8>>>,
    ) -> Result<Self, StorageError> {
        let mut usage = Self::default();
        for row in rows {
            let (key, row) = row?;
            // Without the owner in the key, and the version in the row.
            let name = key.get(size_of::<IdKey>()..).unwrap_or_default();
            usage.add_key(name, row.value().len().saturating_sub(1));
        }
        Ok(usage)
    }
}

impl Group<'_> {
    pub(super) fn usage_of(&self, owner: &IdKey) -> Applied<UsageRow> {
        Ok(match self.usage.get(owner)? {
            Some(row) => UsageRow::decode(row.value())?,
            None if is_entity(owner) => UsageRow::count(self.kv.range(keys_of(owner))?)?,
            None => UsageRow::default(),
        })
    }

    /// Records a change of the keys of `owner`.
    pub(super) fn put_usage(&mut self, owner: &IdKey, usage: UsageRow) -> Applied<()> {
        let sequence = self.take_sequence();
        if usage.is_stored_for(owner) {
            self.usage
                .insert(owner, &UsageRow { sequence, ..usage }.encode()?)?;
        } else {
            self.usage.remove(owner)?;
        }
        Ok(())
    }
}

/// The usage before and after some writes.
#[derive(Clone, Copy)]
pub(super) struct UsageChange {
    pub(super) before: UsageRow,
    pub(super) after: UsageRow,
}
