//! The committed rows as one node has them, and the transactions that change them. Pure.

use std::{collections::BTreeMap, sync::Arc};

use aws_lc_rs::hmac;
use caxton_metadata::{ACCESS, Changes};

use super::{
    lost::{LostRow, LostRows},
    room::{Room, Size, Sizes},
    stored::{HEAD, Stamp, Stored, Timeline, row_name},
};
use crate::state::{Access, ChangeError, Edited, RowError};

/// Rows to write in the replicated state, and to delete.
pub(super) type Writes = Vec<(String, Option<Vec<u8>>)>;

/// One node's rows.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// By their names without [`ACCESS`]. The bytes are shared with the replicated state.
    stored: BTreeMap<Arc<str>, Arc<[u8]>>,
    /// `None` before the first rows have arrived.
    pub(super) timeline: Option<Timeline>,
    pub(super) committed: Access,
    pub(super) sizes: Sizes,
    pub(super) lost: LostRows,
}

/// A row that is about to be committed, with its [`Stored::recovered`] if that changes.
pub(super) type Written = (Edited, Option<u64>);

fn size(bytes: &[u8]) -> Size {
    Size {
        bytes: bytes.len(),
        is_deleted: Stored::decode(bytes).is_some_and(|row| row.json.is_none()),
    }
}

fn unreadable(name: &str) -> RowError {
    RowError {
        name: name.to_owned(),
        reason: "unknown format".to_owned(),
    }
}

impl Rows {
    fn get(&self, name: &str) -> Option<Stored<'_>> {
        Stored::decode(self.stored.get(name)?)
    }

    /// The epoch of the deletion of this row, while it is recorded.
    pub(super) fn deleted_at(&self, name: &str) -> Option<u64> {
        let row = self.get(name).filter(|row| row.json.is_none())?;
        Some(row.stamp.epoch)
    }

    /// Adopts changes of the replicated state. Returns whether they concern these rows; `None` if that state has no access
    /// rows yet.
    ///
    /// # Errors
    /// Nothing was changed.
    pub(super) fn apply(&mut self, changes: &Changes) -> Result<Option<bool>, RowError> {
        let (mut timeline, mut changed) = (None, BTreeMap::new());
        for (name, _, bytes) in &changes.rows {
            if **name == *HEAD {
                let head = bytes.as_deref().and_then(Timeline::decode);
                timeline = Some(head.ok_or_else(|| unreadable(name))?);
            } else if let Some(name) = name.strip_prefix(ACCESS) {
                changed.insert(name, bytes.as_ref());
            }
        }
        let known = self.timeline.clone().filter(|_| !changes.is_complete);
        let Some(timeline) = timeline.or(known) else {
            return Ok(None);
        };
        let absent = |name: &&Arc<str>| changes.is_complete && !changed.contains_key(&***name);
        let gone: Vec<Arc<str>> = if changes.is_complete {
            self.stored.keys().filter(absent).cloned().collect()
        } else {
            Vec::new()
        };
        changed.extend(gone.iter().map(|name| (&**name, None)));

        let (mut next, mut lost) = (self.committed.clone(), Vec::new());
        let mut is_changed = self.timeline.as_ref() != Some(&timeline);
        for (&name, &bytes) in &changed {
            let held = self.stored.get(name);
            if held == bytes {
                continue;
            }
            let row = bytes.map(|bytes| Stored::decode(bytes).ok_or_else(|| unreadable(name)));
            let row = row.transpose()?;
            next.put(name, row.and_then(|row| row.json))?;
            is_changed = true;
            let held = held.zip(self.timeline.as_ref());
            let row =
                held.and_then(|(held, before)| LostRow::of(held, before, row.as_ref(), &timeline));
            lost.extend(row.map(|row| (name, row)));
        }

        for (name, row) in lost {
            self.lost.entry(name.into()).or_insert(row);
        }
        for (name, bytes) in changed {
            let before = match bytes {
                Some(bytes) => self.stored.insert(name.into(), Arc::clone(bytes)),
                None => self.stored.remove(name),
            };
            (self.sizes).replace(
                name,
                before.as_deref().map(size),
                bytes.map(|bytes| size(bytes)),
            );
        }
        next.epoch = timeline.last().epoch;
        next.forget_edits();
        (self.committed, self.timeline) = (next, Some(timeline));
        Ok(Some(is_changed))
    }

    /// The rows that recover these lost ones.
    pub(super) fn recovered<'a>(
        &self,
        lost: impl IntoIterator<Item = (&'a Arc<str>, &'a LostRow)>,
    ) -> Vec<Written> {
        let timeline = self.timeline.clone().unwrap_or_default();
        let recover = |(name, row): (&Arc<str>, &LostRow)| {
            let json = row.recover(name, self.get(name).as_ref(), &timeline)?;
            let epoch = Stored::decode(&row.bytes)?.stamp.epoch;
            Some(((name.to_string(), json), Some(epoch)))
        };
        lost.into_iter().filter_map(recover).collect()
    }

    /// The committed rows with the lost ones.
    pub(super) fn current(&self) -> Result<Access, RowError> {
        let mut access = self.committed.clone();
        for ((name, json), _) in self.recovered(&self.lost) {
            access.put(&name, json.as_deref())?;
        }
        access.forget_edits();
        Ok(access)
    }

    /// The transaction of a change.
    pub(super) fn writes(&self, rows: &[Written], stamp: Stamp, key: &hmac::Key) -> Writes {
        let write = |((name, json), recovered): &Written| {
            let before = self.get(name).map_or(0, |row| row.recovered);
            let row = Stored {
                stamp,
                recovered: recovered.unwrap_or(before),
                json: json.as_deref(),
            };
            (row_name(name), Some(row.encode(name, key)))
        };
        let head = self.timeline.clone().unwrap_or_default().with(stamp);
        let head = (HEAD.to_owned(), Some(head.encode()));
        rows.iter().map(write).chain([head]).collect()
    }

    /// Checks that the result of [`Self::writes`] for these rows fits.
    pub(super) fn check_room(
        &self,
        rows: &[Written],
        writes: &Writes,
        next: &Access,
    ) -> Result<(), ChangeError> {
        let mut room = Room::new(&self.sizes);
        for (((name, json), _), (_, bytes)) in rows.iter().zip(writes) {
            let before = self.stored.get(name.as_str()).map(|bytes| size(bytes));
            let after = size(bytes.as_deref().unwrap_or_default());
            room.add(name, json.as_deref(), before, after);
        }
        room.check(next)
    }

    /// Removes the records of deletions before this epoch.
    pub(super) fn old_deletions(
        &self,
        epoch: u64,
    ) -> impl Iterator<Item = (String, Option<Vec<u8>>)> {
        let is_old = move |row: Stored<'_>| row.json.is_none() && row.stamp.epoch < epoch;
        let old = (self.stored.iter())
            .filter(move |(_, bytes)| Stored::decode(bytes).is_some_and(is_old));
        old.map(|(name, _)| (row_name(name), None))
    }
}

/// The access state in these rows of the replicated state, as a backup has it. `None` if they have none.
///
/// # Errors
/// A later version has written a row.
pub fn export<'a>(
    rows: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Result<Option<Access>, RowError> {
    let (mut access, mut timeline) = (Access::default(), None);
    for (name, bytes) in rows {
        if name == HEAD {
            timeline = Some(Timeline::decode(bytes).ok_or_else(|| unreadable(name))?);
        } else if name == super::FIRST_ROW {
            return super::decode_first(bytes).map(Some);
        } else if let Some(name) = name.strip_prefix(ACCESS) {
            access.put(
                name,
                Stored::decode(bytes).ok_or_else(|| unreadable(name))?.json,
            )?;
        }
    }
    Ok(timeline.map(|timeline| {
        access.epoch = timeline.last().epoch;
        access
    }))
}

#[cfg(test)]
mod tests;
