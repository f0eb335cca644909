//! The rows of the replicated state, and how transactions change them. Pure: the same entries in the same order give the
//! same rows and results on every node.
//!
//! Rows are also kept in the order of their last change, so that nodes outside the control group can follow with small
//! answers. Recent deletions stay in that order; a node that missed a forgotten one gets a complete copy.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_with::{As, Bytes, Same};

use super::{
    change::{Applied, CHANGE_BYTES_MAX, Change, Entry, GroupKey, Row, with_history},
    permission::ACCESS,
};
use crate::codec::{SharedBytes, decode_exact};

/// Bytes of all rows and their names: the limit of a snapshot. The state is in the memory of every node.
pub(super) const STATE_BYTES_MAX: usize = 256 << 20;
/// The same without the access state, which has limits of its own: members cannot fill the room of revocations. 10,000 agents
/// have about 2 MiB.
pub(super) const OTHER_BYTES_MAX: usize = 64 << 20;
/// Deletions that are remembered for followers: 1 MiB with names of 100 bytes.
const DELETIONS_MAX: usize = 10_000;
/// Changes by which a restored disk is recognized: more than the rows that a node writes when it starts. 16 KiB with the longest
/// names.
pub(super) const LAST_CHANGES: usize = 32;
/// The format of an encoded state.
const VERSION: u8 = 1;

/// A row as it is copied: its name, its revision and its content, `None` if it was deleted.
pub(super) type Copied = (Arc<str>, u64, Option<Arc<[u8]>>);

#[derive(Clone, Debug)]
struct Slot {
    /// `None`: deleted, but remembered.
    bytes: Option<Arc<[u8]>>,
    revision: u64,
}

/// The rows.
#[derive(Clone, Debug, Default)]
pub(super) struct Rows {
    group: GroupKey,
    revision: u64,
    slots: BTreeMap<Arc<str>, Slot>,
    /// Every slot by its revision.
    order: BTreeSet<(u64, Arc<str>)>,
    /// Remembered deletions, the oldest first. A row that was written again since is skipped.
    deletions: VecDeque<(u64, Arc<str>)>,
    /// Deletions up to this revision may be forgotten.
    forgotten: u64,
    /// Bytes of all names and rows outside the access state.
    size: usize,
    /// The parts of a large entry so far, and the number of its transaction.
    parts: Option<(u64, Vec<u8>)>,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    group: GroupKey,
    revision: u64,
    #[serde(with = "As::<Option<(Same, Bytes)>>")]
    parts: Option<(u64, Vec<u8>)>,
    #[serde(with = "As::<Vec<(Same, Same, SharedBytes)>>")]
    rows: Vec<(Arc<str>, u64, Arc<[u8]>)>,
}

impl Rows {
    pub(super) const fn group(&self) -> GroupKey {
        self.group
    }

    /// The revision of the last transaction.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Deletions up to this revision may be unknown.
    pub(super) const fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Bytes of all names and rows outside the access state.
    pub(super) const fn size(&self) -> usize {
        self.size
    }

    pub(super) fn get(&self, name: &str) -> Option<Row> {
        let slot = self.slots.get(name)?;
        Some(Row {
            bytes: Arc::clone(slot.bytes.as_ref()?),
            revision: slot.revision,
        })
    }

    /// The rows whose names start with `prefix`, by name.
    pub(super) fn list<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, Row)> + 'a {
        let from: (Bound<&str>, Bound<&str>) = (Bound::Included(prefix), Bound::Unbounded);
        let named = self.slots.range::<str, _>(from);
        let named = named.take_while(move |(name, _)| name.starts_with(prefix));
        named.filter_map(|(name, slot)| {
            let bytes = Arc::clone(slot.bytes.as_ref()?);
            let revision = slot.revision;
            Some((name, Row { bytes, revision }))
        })
    }

    /// Applies the entry with this index, which becomes the revision.
    pub(super) fn apply(&mut self, index: u64, entry: &[u8]) -> Applied {
        match Entry::decode(entry) {
            Ok(Entry::Found { group, rows }) => {
                if self.group == GroupKey::default() {
                    self.group = group;
                    for (name, bytes) in rows {
                        self.put(name.into(), Some(bytes.into()), index);
                    }
                    self.revision = index;
                }
                Applied::Done(self.revision)
            }
            Ok(Entry::Change(change)) => self.change(index, change),
            Ok(Entry::Renew { history }) => {
                self.group = with_history(self.group, history);
                self.revision = index;
                Applied::Done(index)
            }
            Ok(Entry::Part {
                transaction,
                is_first,
                is_last,
                bytes,
            }) => {
                if is_first {
                    self.parts = Some((transaction, Vec::new()));
                }
                let own = self.parts.take_if(|(other, _)| *other == transaction);
                let Some((_, mut whole)) = own else {
                    return Applied::Unreadable;
                };
                whole.extend(bytes);
                // Names and numbers of a transaction need some bytes more than its contents.
                if whole.len() > 2 * CHANGE_BYTES_MAX {
                    return Applied::Unreadable;
                }
                if !is_last {
                    self.parts = Some((transaction, whole));
                    return Applied::Done(self.revision);
                }
                // A part within a part would be a loop.
                match Entry::decode(&whole) {
                    Ok(Entry::Part { .. }) | Err(_) => Applied::Unreadable,
                    Ok(Entry::Found { .. } | Entry::Change(_) | Entry::Renew { .. }) => {
                        self.apply(index, &whole)
                    }
                }
            }
            Err(error) => {
                tracing::error!(index, %error, "an entry of the control group cannot be read: update Caxton on this node");
                Applied::Unreadable
            }
        }
    }

    /// Whether a condition of a [`Change`] holds.
    pub(super) fn meets(&self, (name, since): &(String, u64)) -> bool {
        match self.get(name) {
            Some(row) => *since > 0 && row.revision <= *since,
            None => *since == 0,
        }
    }

    fn change(&mut self, index: u64, change: Change) -> Applied {
        if let Some((name, _)) = change.conditions.iter().find(|one| !self.meets(one)) {
            return Applied::Conflict(name.clone());
        }
        for (name, bytes) in change.writes {
            self.put(name.into(), bytes.map(Into::into), index);
        }
        self.revision = index;
        Applied::Done(index)
    }

    fn put(&mut self, name: Arc<str>, bytes: Option<Arc<[u8]>>, revision: u64) {
        let is_deletion = bytes.is_none();
        let is_counted = !name.starts_with(ACCESS);
        let length = |slot: &Slot| Some(slot.bytes.as_ref().filter(|_| is_counted)?.len());
        if is_deletion
            && self
                .slots
                .get(&name)
                .is_none_or(|slot| slot.bytes.is_none())
        {
            return;
        }
        let slot = Slot { bytes, revision };
        self.size += length(&slot).map_or(0, |bytes| bytes + name.len());
        if let Some(before) = self.slots.insert(Arc::clone(&name), slot) {
            let freed = length(&before).map_or(0, |bytes| bytes + name.len());
            self.size = self.size.saturating_sub(freed);
            self.order.remove(&(before.revision, Arc::clone(&name)));
        }
        self.order.insert((revision, Arc::clone(&name)));
        if is_deletion {
            self.deletions.push_back((revision, name));
            self.forget();
        }
    }

    /// Forgets the oldest deletions beyond the limit.
    fn forget(&mut self) {
        while self.deletions.len() > DELETIONS_MAX {
            let Some((revision, name)) = self.deletions.pop_front() else {
                return;
            };
            let is_same = |slot: &Slot| slot.bytes.is_none() && slot.revision == revision;
            if self.slots.get(&name).is_some_and(is_same) {
                self.slots.remove(&name);
                self.order.remove(&(revision, name));
            }
            self.forgotten = self.forgotten.max(revision);
        }
    }

    /// The rows that changed after this position, in the order of their changes: a revision, and a name for the rest of
    /// that revision.
    pub(super) fn changed_after(
        &self,
        revision: u64,
        name: &str,
    ) -> impl Iterator<Item = Copied> + '_ {
        let position: (u64, Arc<str>) = (revision, Arc::from(name));
        let later = self
            .order
            .range((Bound::Excluded(position), Bound::Unbounded));
        later.filter_map(|(revision, name)| {
            let slot = self.slots.get(name)?;
            Some((Arc::clone(name), *revision, slot.bytes.clone()))
        })
    }

    /// The last changes, the newest first: their revisions and the names of the rows.
    pub(super) fn last_changes(&self) -> Vec<(u64, Arc<str>)> {
        let newest = self.order.iter().rev();
        newest.take(LAST_CHANGES).cloned().collect()
    }

    /// Whether this state contains a change, or a later one of the same row.
    pub(super) fn has_change(&self, revision: u64, name: &str) -> bool {
        let slot = self.slots.get(name);
        revision <= self.forgotten || slot.is_some_and(|slot| slot.revision >= revision)
    }

    /// Adds rows that were copied from a member. With them the state is that of `revision`.
    pub(super) fn copy(&mut self, group: GroupKey, revision: u64, rows: Vec<Copied>) {
        for (name, revision, bytes) in rows {
            self.put(name, bytes, revision);
        }
        self.group = group;
        self.revision = revision;
    }

    /// The same rows without those for which `is_kept` is false.
    pub(super) fn filtered(&self, is_kept: impl Fn(&str) -> bool) -> Self {
        let mut kept = Self {
            group: self.group,
            revision: self.revision,
            forgotten: self.revision,
            ..Self::default()
        };
        for (name, row) in self.list("").filter(|(name, _)| is_kept(name)) {
            kept.put(Arc::clone(name), Some(row.bytes), row.revision);
        }
        kept
    }

    /// The encoded rows. Remembered deletions are not part of it.
    pub(super) fn encode(&self) -> Vec<u8> {
        self.encoder()()
    }

    /// Encodes the present rows later. It shares their contents, so creating it is quick.
    pub(super) fn encoder(&self) -> impl FnOnce() -> Vec<u8> + use<> {
        let rows = self.list("");
        let encoded = Encoded {
            group: self.group,
            revision: self.revision,
            parts: self.parts.clone(),
            rows: rows
                .map(|(name, row)| (Arc::clone(name), row.revision, row.bytes))
                .collect(),
        };
        // Values without maps and floats always have an encoding.
        move || postcard::to_vec(&(VERSION, encoded)).unwrap_or_default()
    }

    /// As [`Self::encode`], for rows that were copied.
    pub(super) fn encode_copied(group: GroupKey, revision: u64, rows: Vec<Copied>) -> Vec<u8> {
        let rows = rows.into_iter();
        let encoded = Encoded {
            group,
            revision,
            parts: None,
            rows: rows
                .filter_map(|(name, revision, bytes)| Some((name, revision, bytes?)))
                .collect(),
        };
        postcard::to_vec(&(VERSION, encoded)).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeRowsError> {
        let encoded = match bytes.split_first() {
            // A new group without any entry.
            None => return Ok(Self::default()),
            Some((&VERSION, encoded)) => encoded,
            Some((later, _)) => return Err(DecodeRowsError::Newer(*later)),
        };
        let encoded: Encoded = decode_exact(encoded).map_err(DecodeRowsError::Malformed)?;
        let mut rows = Self {
            group: encoded.group,
            revision: encoded.revision,
            forgotten: encoded.revision,
            parts: encoded.parts,
            ..Self::default()
        };
        for (name, revision, bytes) in encoded.rows {
            rows.put(name, Some(bytes), revision);
        }
        Ok(rows)
    }
}

/// An encoded state cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DecodeRowsError {
    #[error("the replicated state has format {0}, which this node cannot read: update Caxton")]
    Newer(u8),
    #[error("the replicated state is malformed")]
    Malformed(#[source] crate::codec::DecodeError),
}

#[cfg(test)]
mod tests;
