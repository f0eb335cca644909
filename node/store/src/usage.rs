//! The number and size of the keys of an agent or entity.
//!
//! Decision: a small entity has no row in `usage`. Its keys are counted instead, and share a page or two. The ids of entities are
//! hashes, so on each replica the row would cost as much as the keys: a page that is read and written for it alone.

use std::ops::Bound;

use caxton_actors::ports::EntityRef;
use redb::StorageError;

use super::{
    recent::{Keys, Scanned},
    tables::{IdKey, UsageRow, after_agent, decode, encode},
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

impl UsageRow {
    /// Whether `owner` must have a row with this usage.
    pub(super) fn is_stored_for(&self, owner: &[u8]) -> bool {
        !is_entity(owner) || self.keys > COUNTED_KEYS_MAX as u64 || self.bytes > COUNTED_BYTES_MAX
    }

    /// The usage of these rows of `kv`.
    pub(super) fn count<'table>(
        rows: impl Iterator<Item = Scanned<'table, Vec<u8>>>,
    ) -> Result<Self, StorageError> {
        /// The owner in the key, and the version in the row.
        const OVERHEAD: usize = size_of::<IdKey>() + 1;
        let mut usage = Self::default();
        for row in rows {
            let (key, row) = row?;
            usage.keys += 1;
            usage.bytes += (key.len() + row.value().len()).saturating_sub(OVERHEAD) as u64;
        }
        Ok(usage)
    }
}

impl Group<'_> {
    pub(super) fn usage_of(&self, owner: &IdKey) -> Applied<UsageRow> {
        Ok(match self.usage.get(owner)? {
            Some(row) => decode("usage", row.value())?,
            None if is_entity(owner) => UsageRow::count(self.kv.range(keys_of(owner))?)?,
            None => UsageRow::default(),
        })
    }

    /// Records a change of the keys of `owner`.
    pub(super) fn put_usage(&mut self, owner: &IdKey, usage: UsageRow) -> Applied<()> {
        let sequence = self.take_sequence();
        if usage.is_stored_for(owner) {
            self.usage
                .insert(owner, &encode(&UsageRow { sequence, ..usage })?)?;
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
