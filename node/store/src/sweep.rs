//! Deletes old rows of settled messages.
//!
//! These rows are kept for a time window, so that an id is not accepted twice, and up to a maximum number. The age is
//! checked in small batches while nothing else waits. The number is checked in the groups, because the store of a node
//! that is never idle must not grow without limit.

use std::ops::Bound;

use super::{
    tables::{IdKey, MessageRow, decode},
    transaction::{Applied, Group},
};

/// Rows in one batch. It takes a few milliseconds, which an operation may have to wait.
pub(super) const BATCH_ROWS: usize = 4_096;

/// The position of the sweep in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Cursor(Option<IdKey>);

impl Cursor {
    /// Whether the next batch starts at the first row.
    pub(super) const fn is_at_start(self) -> bool {
        self.0.is_none()
    }
}

impl Group<'_> {
    /// Deletes rows of settled messages that are older than the window, among the next rows after `cursor`. Returns
    /// the position for the next batch, which is the start after the last row.
    pub(super) fn sweep_aged(&mut self, cursor: Cursor) -> Applied<Cursor> {
        let horizon = self.now_ms.saturating_sub(self.bounds.tombstone_window_ms);
        self.drop_old_requests(horizon)?;
        self.sweep(cursor, u64::MAX, |at_ms| at_ms < horizon)
    }

    /// Deletes rows of settled messages after `cursor` until their number is within the limit.
    pub(super) fn sweep_excess(&mut self, cursor: Cursor) -> Applied<Cursor> {
        let tombstones = self.tombstones();
        let excess = tombstones.saturating_sub(self.bounds.tombstones_max);
        if excess == 0 {
            Ok(cursor)
        } else {
            self.sweep(cursor, excess, |_| true)
        }
    }

    /// The number of rows of settled messages.
    const fn tombstones(&self) -> u64 {
        self.messages
            .len()
            .saturating_sub(self.pending.len())
            .saturating_sub(self.dead.len())
    }

    fn sweep(
        &mut self,
        cursor: Cursor,
        limit: u64,
        forget: impl Fn(u64) -> bool,
    ) -> Applied<Cursor> {
        let start = cursor.0.map_or(Bound::Unbounded, Bound::Excluded);
        let mut forgotten = Vec::new();
        let mut last = None;
        let mut seen = 0;
        for row in self
            .messages
            .range((start, Bound::Unbounded))?
            .take(BATCH_ROWS)
        {
            let (key, row) = row?;
            seen += 1;
            // Unreadable rows are kept, so that `check` can report them.
            if let Ok(MessageRow::Done { at_ms, .. } | MessageRow::Dropped { at_ms, .. }) =
                decode("messages", row.value())
                && forget(at_ms)
            {
                forgotten.push(key);
            }
            last = Some(key);
            if u64::try_from(forgotten.len()).unwrap_or(u64::MAX) >= limit {
                break;
            }
        }
        for id in &forgotten {
            self.messages.remove(id)?;
            self.changed = true;
        }
        let at_end =
            seen < BATCH_ROWS && u64::try_from(forgotten.len()).unwrap_or(u64::MAX) < limit;
        Ok(Cursor(if at_end { None } else { last }))
    }
}
