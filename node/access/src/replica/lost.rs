//! Rows that the cluster has lost, because its control nodes were restored from a backup. A member that still has one keeps it in
//! force and sends it to the leader, which commits it again. Pure.
//!
//! The lost row replaces the committed one. If both sides have changed a row, the earlier change stays: it is that of the side
//! that knew everything.
//!
//! SECURITY: what either side has revoked stays revoked.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::stored::{Stored, Timeline};
use crate::state::Class;

/// Lost rows by name.
pub(super) type LostRows = BTreeMap<Arc<str>, LostRow>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostRow {
    /// A [`Stored`] row.
    pub(super) bytes: Arc<[u8]>,
    /// The other side had changed the row earlier, so only a revocation in this one is recovered.
    yields: bool,
}

impl LostRow {
    /// The row `held` of the timeline `before`, if the timeline `after` lacks it. That one has `next` in its place.
    pub(super) fn of(
        held: &Arc<[u8]>,
        before: &Timeline,
        next: Option<&Stored<'_>>,
        after: &Timeline,
    ) -> Option<Self> {
        let stamp = Stored::decode(held)?.stamp;
        (!after.includes(stamp)).then(|| Self {
            bytes: Arc::clone(held),
            yields: next
                .is_some_and(|next| !before.includes(next.stamp) && next.stamp.epoch < stamp.epoch),
        })
    }

    /// What replaces the committed row: its JSON, or its deletion. `None` if the timeline has this row, or a later version.
    pub(super) fn recover(
        &self,
        name: &str,
        committed: Option<&Stored<'_>>,
        timeline: &Timeline,
    ) -> Option<Option<Vec<u8>>> {
        let lost = Stored::decode(&self.bytes)?;
        let is_recovered = committed.is_some_and(|row| row.recovered >= lost.stamp.epoch);
        if is_recovered || timeline.includes(lost.stamp) {
            return None;
        }
        let committed = committed.and_then(|row| row.json);
        // A revocation from before the lost change was known to its author, who may have lifted it.
        let (kept, other, since_ms) = if self.yields {
            (committed, lost.json, 0)
        } else {
            (lost.json, committed, lost.stamp.epoch)
        };
        let revoked = other.and_then(|other| revoked_as(Class::of(name), kept, other, since_ms));
        Some(revoked.or_else(|| kept.map(<[u8]>::to_vec)))
    }
}

/// The row `kept` with the revocation of `other`, if only that one has a revocation from `since_ms` on.
fn revoked_as(class: Class, kept: Option<&[u8]>, other: &[u8], since_ms: u64) -> Option<Vec<u8>> {
    let record = class.revocation(other)?;
    let is_revoked = kept.is_some_and(|kept| class.revocation(kept).is_some());
    if is_revoked || record.get("at_ms")?.as_u64()? < since_ms {
        return None;
    }
    let Class::Revocable(field) = class else {
        return Some(other.to_vec());
    };
    let read = |json| serde_json::from_slice::<Value>(json).ok();
    let (mut row, other) = (read(kept?)?, read(other)?);
    // Two API keys of one name: the other one is unknown from now on.
    if row.get("hash") != other.get("hash") {
        return None;
    }
    row.as_object_mut()?.insert(field.to_owned(), record);
    serde_json::to_vec(&row).ok()
}
