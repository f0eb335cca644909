//! Saves the groups of the log in the database file, so that the log can delete them.
//!
//! One save covers many groups, so it can afford the second flush and the larger commit after which redb opens a database
//! without reading all of it. An idle store has nothing to save. A failed save loses nothing: the groups stay in the log,
//! which accepts more up to a limit.
//!
//! Scattered rows take hundreds of milliseconds to save, so the `saver` writes a copy of them while further groups are committed.

use std::{sync::Arc, time::Duration};

use redb::{ReadableDatabase as _, StorageError};
use tokio::time::Instant;

use super::{
    Local,
    saver::{Batch, SavedGroups, without_panic},
};
use crate::{
    file::storage,
    log::{GroupId, Record},
    recent::Tables,
};

/// A save begins so long after the first unsaved group, or after the save before. Later saves would write less in total, but a
/// start after a crash would take longer.
const SAVE_AFTER: Duration = Duration::from_secs(2);
/// The longest pause after repeated failures. Each attempt reopens the database.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Size of unsaved groups above which the store refuses writes: eight times what is saved at once.
const LOG_BYTES_MAX: u64 = 256 << 20;
/// The writer waits for a save of less than this, which takes little more than its flushes.
const BACKGROUND_BYTES_MIN: u64 = 64 << 10;
/// It also waits when the unsaved bytes, or the recent rows, reach this multiple of what begins a write.
const BYTES_FACTOR_MAX: u64 = 2;
const ROWS_FACTOR_MAX: usize = 8;
/// How often an idle writer looks for the result of a write. After a failed one, reads fail until then.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// The groups that are only in the log, and in memory.
#[derive(Debug, Default)]
pub(crate) struct Unsaved {
    bytes: u64,
    /// When to save them; `None` if there are none.
    due: Option<Instant>,
    /// The pause after the last attempt, if it failed.
    pause: Option<Duration>,
}

impl Unsaved {
    /// Groups that were applied when the store was opened, or during a save.
    pub(crate) fn opened(bytes: u64) -> Self {
        let mut unsaved = Self::default();
        unsaved.reopened(bytes);
        unsaved
    }

    /// The groups after the database was opened again.
    pub(super) fn reopened(&mut self, bytes: u64) {
        self.bytes = bytes;
        if bytes > 0 {
            self.due.get_or_insert_with(|| Instant::now() + SAVE_AFTER);
        }
    }

    /// Adds a group.
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes as u64);
        self.due.get_or_insert_with(|| Instant::now() + SAVE_AFTER);
    }

    /// Their size in the log.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the last attempt to save them failed.
    pub(super) const fn has_failed(&self) -> bool {
        self.pause.is_some()
    }

    /// Whether no more groups are accepted until these are saved.
    pub(super) const fn is_log_full(&self) -> bool {
        self.bytes >= LOG_BYTES_MAX
    }
}

impl Local {
    /// Saves the groups if they are large, and otherwise writes their rows to the database if these are many.
    pub(super) fn save_many(&mut self) {
        let (bytes_max, rows_max) = (
            self.medium.unsaved_bytes_max(),
            self.medium.recent_rows_max(),
        );
        if self.saver.is_busy() {
            let is_behind = self.unsaved.bytes >= BYTES_FACTOR_MAX * bytes_max
                || self.recent_rows() >= ROWS_FACTOR_MAX * rows_max;
            let result = if is_behind {
                self.saver.wait()
            } else {
                self.saver.poll()
            };
            self.end_write(result);
        }
        if self.unsaved.has_failed() || self.saver.is_busy() {
            return;
        }
        if self.unsaved.bytes >= bytes_max {
            self.begin_save();
        } else if self.recent_rows() >= rows_max {
            self.begin_write(None);
        }
    }

    /// Begins a save if it is time. Returns when to call this again.
    pub(super) fn save_if_due(&mut self) -> Option<Instant> {
        let result = self.saver.poll();
        self.end_write(result);
        if !self.saver.is_busy() && self.unsaved.due.is_some_and(|due| Instant::now() >= due) {
            self.begin_save();
        }
        if self.saver.is_busy() {
            return Some(Instant::now() + POLL_EVERY);
        }
        self.unsaved.due
    }

    /// Saves all groups, if there are any, and waits for that.
    pub(super) fn save(&mut self) {
        self.await_write();
        if self.unsaved.due.is_some() {
            self.begin_save();
            self.await_write();
        }
    }

    fn recent_rows(&self) -> usize {
        let count: Result<_, StorageError> =
            self.shared.with_open(|open| Ok(open.tables.recent_count()));
        count.unwrap_or(0)
    }

    fn begin_save(&mut self) {
        self.begin_write(Some(SavedGroups {
            last: self.counters.groups,
            bytes: self.unsaved.bytes,
        }));
    }

    fn begin_write(&mut self, groups: Option<SavedGroups>) {
        let database: Result<_, StorageError> =
            self.shared.with_open(|open| Ok(Arc::clone(&open.database)));
        let (Ok(database), Some(tables)) =
            (database, self.shared.change_tables(Tables::for_saving))
        else {
            // The next operation reopens the database.
            return self.postpone_save();
        };
        self.saver.begin(Batch { tables, groups }, database);
        // A write that is likely to fail would also fail the groups beside it.
        if self.unsaved.bytes < BACKGROUND_BYTES_MIN
            || self.unsaved.has_failed()
            || self.is_from_reserve
        {
            self.await_write();
        }
    }

    fn await_write(&mut self) {
        let result = self.saver.wait();
        self.end_write(result);
    }

    /// Takes the result of a write, if there is one. After a failure the next save is postponed.
    fn end_write(&mut self, result: Option<Result<Batch, StorageError>>) {
        let Some(result) = result else { return };
        let rebased = without_panic(|| {
            let batch = result?;
            let txn = self
                .shared
                .with_open(|open| open.database.begin_read().map_err(storage))?;
            self.shared
                .change_tables(|tables| tables.rebase(&txn, Some(&batch.tables)))
                .transpose()?;
            Ok(batch.groups)
        });
        match rebased {
            Ok(Some(groups)) => self.note_saved(groups),
            Ok(None) => {}
            Err(error) => {
                drop(self.recover(&error));
                self.postpone_save();
            }
        }
    }

    fn note_saved(&mut self, groups: SavedGroups) {
        self.log.release(GroupId::LEDGER, groups.last);
        let had_failed = self.unsaved.has_failed();
        self.unsaved = Unsaved::opened(self.unsaved.bytes.saturating_sub(groups.bytes));
        if had_failed {
            tracing::info!("the database of the store can be written again");
            self.clear_trouble();
        }
    }

    /// Saves all groups before the database is closed, and records this in the log. So an older copy of the database is
    /// refused later, even if the log has deleted the groups that it lacks.
    pub(super) fn finish(&mut self) {
        self.save();
        if self.counters.groups == 0 || self.unsaved.has_failed() {
            return;
        }
        let purge = Record::Purge {
            group: GroupId::LEDGER,
            upto: self.counters.groups,
            purged: Vec::new(),
        };
        if let Err(error) = self.log.commit(vec![purge]) {
            tracing::warn!(%error, "cannot record in the log that the store was closed");
        }
    }

    /// Continues after a failed save: the log still accepts groups.
    pub(super) fn postpone_save(&mut self) {
        if self.is_open() {
            self.pause = None;
        }
        let pause = match self.unsaved.pause {
            Some(pause) => (pause * 2).min(PAUSE_MAX),
            None => self.medium.pause(),
        };
        self.unsaved.pause = Some(pause);
        self.unsaved.due = Some(Instant::now() + pause);
    }
}
