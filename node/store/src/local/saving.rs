//! Saves the groups of the log in the database file, so that the log can delete them.
//!
//! One save covers many groups, so it can afford the second flush and the larger commit after which redb opens a database
//! without reading all of it. An idle store has nothing to save. A failed save loses nothing: the groups stay in the log,
//! which accepts more up to a limit.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use redb::{Database, StorageError};
use tokio::time::Instant;

use super::Local;
use crate::{
    log::{GroupId, Record},
    medium::Medium,
    recent::{OpenDatabase, Tables},
};

/// Groups are saved at the latest so long after the first of them. Later saves would write less in total, but a start after
/// a crash would take longer.
const SAVE_AFTER: Duration = Duration::from_secs(2);
/// The longest pause after repeated failures. Each attempt reopens the database.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Size of unsaved groups above which the store refuses writes: eight times what is saved at once.
const LOG_BYTES_MAX: u64 = 256 << 20;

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
    /// Groups that were applied when the store was opened.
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

    /// When to save the groups.
    pub(super) const fn due(&self) -> Option<Instant> {
        self.due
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
        if self.unsaved.has_failed() {
            return;
        }
        let recent: Result<_, StorageError> =
            self.shared.with_open(|open| Ok(open.tables.recent_count()));
        if self.unsaved.bytes >= self.medium.unsaved_bytes_max() {
            self.save();
        } else if recent.is_ok_and(|recent| recent >= self.medium.recent_rows_max()) {
            self.write_recent(|_medium, _database| Ok(()));
        }
    }

    /// Saves all groups, if there are any.
    pub(super) fn save(&mut self) {
        if self.unsaved.due.is_none()
            || !self.write_recent(|medium, database| medium.save(database))
        {
            return;
        }
        self.log.release(GroupId::LEDGER, self.counters.groups);
        let had_failed = self.unsaved.has_failed();
        self.unsaved = Unsaved::default();
        if had_failed {
            tracing::info!("the database of the store can be written again");
            self.clear_trouble();
        }
    }

    /// Writes the recent rows to the database and calls `then`. Returns whether both succeeded; if not, the next save is
    /// postponed. Readers do not wait meanwhile.
    fn write_recent(
        &mut self,
        then: impl FnOnce(&dyn Medium, &Database) -> Result<(), StorageError>,
    ) -> bool {
        // Otherwise the next operation reopens the database.
        if self.is_open() {
            let write = |open: &OpenDatabase| {
                open.write_recent()?;
                then(self.medium.as_ref(), &open.database)?;
                Tables::open(&open.database)
            };
            match catch_unwind(AssertUnwindSafe(|| self.shared.with_open(write))) {
                Ok(Ok(mut current)) => {
                    // The earlier tables are dropped without the lock.
                    self.shared
                        .change_tables(|tables| mem::swap(tables, &mut current));
                    return true;
                }
                Ok(Err(error)) => drop(self.recover(&error)),
                Err(_) => drop(self.fail("internal error")),
            }
        }
        self.postpone_save();
        false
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
    fn postpone_save(&mut self) {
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
