//! The rows as this node has them: readable at any time, replaced by the control group or by a copy from it.
//!
//! A member of the group applies entries to its own rows. All other nodes, and a member that cannot reach the group, read a
//! copy. Readers get whichever is newer.

use std::{
    mem,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use caxton_consensus::control::{Encoder, StateMachine};
use tokio::sync::watch;

use super::{
    change::{GroupKey, Row, is_same_group},
    permission::is_public,
    rows::{Copied, Rows},
};

#[derive(Debug, Default)]
struct Both {
    /// What the group's entries made of the rows. Only they change them.
    applied: Rows,
    /// Rows from another member, while they are newer.
    copy: Option<Rows>,
    /// How often the newest rows were replaced as a whole.
    replacements: u64,
    /// That number when they were last declared void.
    voided: u64,
}

/// What a reader has seen of the rows. The default has seen nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    replacements: Option<u64>,
    revision: u64,
}

impl Cursor {
    pub const fn revision(self) -> u64 {
        self.revision
    }
}

/// The rows that have changed since a [`Cursor`].
#[derive(Clone, Debug, Default)]
pub struct Changes {
    pub group: GroupKey,
    /// For the next call.
    pub cursor: Cursor,
    /// These are all rows: the reader's others were deleted.
    pub is_complete: bool,
    /// The reader's rows were those of a group that this node has led wrongly.
    pub is_void: bool,
    /// Names, revisions and contents. A deleted row has no content.
    pub rows: Vec<Copied>,
}

impl Both {
    fn newest(&self) -> &Rows {
        self.copy.as_ref().unwrap_or(&self.applied)
    }

    /// Drops the copy once the entries have reached it, or if it is that of an earlier group.
    fn settle(&mut self) {
        let group = self.applied.group();
        let is_outdated = |copy: &Rows| {
            let is_other = group != GroupKey::default() && !is_same_group(&group, &copy.group());
            is_other || (group, self.applied.revision()) >= (copy.group(), copy.revision())
        };
        if self.copy.as_ref().is_some_and(is_outdated) {
            self.copy = None;
            self.replacements += 1;
        }
    }
}

/// The rows, shared by readers and the control group.
#[derive(Debug)]
pub(super) struct Published {
    rows: RwLock<Both>,
    revision: watch::Sender<u64>,
    /// The number of replacements of which readers were notified.
    notified: AtomicU64,
}

impl Published {
    /// Begins with the copy of the last run.
    pub(super) fn new(copy: Option<Rows>) -> Self {
        let revision = copy.as_ref().map_or(0, Rows::revision);
        let both = Both {
            copy,
            ..Both::default()
        };
        Self {
            rows: RwLock::new(both),
            revision: watch::Sender::new(revision),
            notified: AtomicU64::new(0),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Both> {
        self.rows.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Both> {
        self.rows.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `read` on the newest rows. Writers wait meanwhile.
    pub(super) fn with<T>(&self, read: impl FnOnce(&Rows) -> T) -> T {
        read(self.read().newest())
    }

    pub(super) fn get(&self, name: &str) -> Option<Row> {
        self.with(|rows| rows.get(name))
    }

    pub(super) fn list(&self, prefix: &str) -> Vec<(String, Row)> {
        self.with(|rows| {
            let found = rows.list(prefix);
            found.map(|(name, row)| (name.to_string(), row)).collect()
        })
    }

    /// The wanted rows that have changed. It takes as long as there are changes, unless the rows were replaced.
    pub(super) fn changes(&self, since: Cursor, is_wanted: impl Fn(&str) -> bool) -> Changes {
        let both = self.read();
        let rows = both.newest();
        let is_complete =
            since.replacements != Some(both.replacements) || rows.forgotten() > since.revision;
        let first = if is_complete { 0 } else { since.revision + 1 };
        let changed = rows.changed_after(first, "");
        Changes {
            group: rows.group(),
            cursor: Cursor {
                replacements: Some(both.replacements),
                revision: rows.revision(),
            },
            is_complete,
            is_void: since.replacements.is_some_and(|seen| seen < both.voided),
            rows: changed
                .filter(|(name, _, bytes)| is_wanted(name) && (bytes.is_some() || !is_complete))
                .collect(),
        }
    }

    /// The revision of the newest rows, now and whenever they change.
    pub(super) fn revision(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Shows the newest revision. The caller must not hold the rows.
    fn notify(&self) {
        self.revision.send_if_modified(|last| {
            // Read here, because of two changes at once the later one can be shown first.
            let both = self.read();
            let newest = both.newest().revision();
            // A copy lacks the rows that only members have, so a replacement changes rows also at the same revision.
            let is_replaced =
                self.notified.swap(both.replacements, Ordering::Relaxed) != both.replacements;
            mem::replace(last, newest) != newest || is_replaced
        });
    }

    /// Adds the rows that another member has changed after the revision `since` to the newest, or replaces them all. Returns
    /// whether they are newer.
    ///
    /// SECURITY: an earlier history of the group, or an earlier revision, is that of an old disk.
    ///
    /// SECURITY: nothing is added to rows that were cleared meanwhile. Everything before `since` would be missing, also
    /// revocations.
    ///
    /// `is_kept` decides which rows of its own this node keeps when it was a member of the group.
    pub(super) fn copy(
        &self,
        group: GroupKey,
        revision: u64,
        since: Option<u64>,
        rows: Vec<Copied>,
        is_kept: impl Fn(&str) -> bool,
    ) -> bool {
        let mut both = self.write();
        let newest = both.newest();
        let is_earlier = (newest.group(), newest.revision()) >= (group, revision);
        if is_earlier && is_same_group(&newest.group(), &group) {
            return false;
        }
        let has_gap = |since: u64| newest.group() != group || newest.revision() < since;
        if since.is_some_and(has_gap) {
            return false;
        }
        if since.is_none() || both.copy.is_none() {
            both.replacements += 1;
        }
        let mut copy = if since.is_none() {
            Rows::default()
        } else {
            match both.copy.take() {
                Some(copy) => copy,
                None => both.applied.filtered(is_kept),
            }
        };
        copy.copy(group, revision, rows);
        both.copy = Some(copy);
        drop(both);
        self.notify();
        true
    }

    /// Forgets what the group's entries made of the rows, for a member that begins again with an empty disk. Readers keep
    /// a copy.
    pub(super) fn reset(&self, is_kept: impl Fn(&str) -> bool) {
        let mut both = self.write();
        if both.copy.is_none() && both.applied.revision() > 0 {
            both.copy = Some(both.applied.filtered(is_kept));
            both.replacements += 1;
        }
        both.applied = Rows::default();
        drop(both);
        self.notify();
    }

    /// Whether the group's entries contain a row that the newer copy of other members lacks.
    pub(super) fn has_lost(&self, name: &str) -> bool {
        let both = self.read();
        let copy = both.copy.as_ref();
        both.applied.get(name).is_some() && copy.is_some_and(|copy| copy.get(name).is_none())
    }

    /// Forgets the copy, too: it came from a restored disk, and other members have later rows.
    pub(super) fn clear(&self) {
        let mut both = self.write();
        let replacements = both.replacements + 1;
        *both = Both {
            replacements,
            voided: replacements,
            ..Both::default()
        };
        drop(both);
        self.notify();
    }
}

impl StateMachine for Published {
    fn apply(&self, index: u64, entry: &[u8]) -> Vec<u8> {
        let mut both = self.write();
        let applied = both.applied.apply(index, entry);
        both.settle();
        drop(both);
        self.notify();
        applied.encode()
    }

    fn snapshot(&self) -> Encoder {
        Box::new(self.read().applied.encoder())
    }

    fn restore(&self, snapshot: &[u8]) -> Result<(), String> {
        let rows = Rows::decode(snapshot).map_err(|error| error.to_string())?;
        let mut both = self.write();
        let before = mem::replace(&mut both.applied, rows);
        // SECURITY: when the group is opened again after a failed write, the snapshot is older than what was applied. Readers
        // keep the rows until the entries have reached them: otherwise a revocation would be void meanwhile.
        if both.copy.is_none() {
            both.copy = Some(before.filtered(is_public));
            both.replacements += 1;
        }
        both.settle();
        drop(both);
        self.notify();
        Ok(())
    }
}

/// Shared with the control group's engine.
pub(super) type SharedRows = Arc<Published>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Change, Entry, with_history};

    const GROUP: GroupKey = [1; 16];

    fn found(published: &Published, text: &str) {
        let rows = [("a", text), ("roster", text)];
        let rows = rows.map(|(name, text)| (name.to_owned(), text.into()));
        let entry = Entry::Found {
            group: GROUP,
            rows: rows.into(),
        };
        published.apply(1, &entry.encode().unwrap());
    }

    fn write(published: &Published, index: u64, text: &str) {
        let entry = Entry::Change(Change {
            conditions: Vec::new(),
            writes: vec![("a".to_owned(), Some(text.into()))],
        });
        published.apply(index, &entry.encode().unwrap());
    }

    fn read(published: &Published) -> String {
        String::from_utf8(published.get("a").unwrap().bytes.to_vec()).unwrap()
    }

    fn copied(revision: u64, text: &str) -> Vec<Copied> {
        vec![("a".into(), revision, Some(text.as_bytes().into()))]
    }

    #[test]
    fn readers_get_the_newer_of_entries_and_copy() {
        let published = Published::new(None);
        let revision = published.revision();
        found(&published, "1");
        let keep = |name: &str| name != "roster";
        assert!(published.copy(GROUP, 3, Some(1), copied(3, "3"), keep));
        assert_eq!((read(&published), *revision.borrow()), ("3".to_owned(), 3));
        assert!(published.get("roster").is_none());
        // An older copy changes nothing, and neither do entries that the copy contains.
        assert!(!published.copy(GROUP, 2, Some(1), copied(2, "2"), keep));
        write(&published, 2, "2");
        assert_eq!(read(&published), "3");
        write(&published, 3, "3");
        write(&published, 4, "4");
        assert_eq!((read(&published), *revision.borrow()), ("4".to_owned(), 4));
        assert!(published.get("roster").is_some());
    }

    #[test]
    fn readers_are_notified_when_rows_of_the_same_revision_replace_the_copy() {
        let leader = Published::new(None);
        found(&leader, "1");
        let snapshot = leader.snapshot()();
        for by_snapshot in [false, true] {
            let published = Published::new(None);
            assert!(published.copy(GROUP, 1, None, copied(1, "1"), |_| true));
            let mut revision = published.revision();
            if by_snapshot {
                published.restore(&snapshot).unwrap();
            } else {
                found(&published, "1");
            }
            assert!(published.get("roster").is_some());
            assert!(revision.has_changed().unwrap());
            assert_eq!(*revision.borrow_and_update(), 1);
            published.notify();
            assert!(!revision.has_changed().unwrap());
            published.reset(|name| name != "roster");
            assert!(revision.has_changed().unwrap());
        }
    }

    #[test]
    fn member_that_begins_again_reads_its_entries() {
        let published = Published::new(None);
        published.reset(|_| true);
        found(&published, "1");
        assert_eq!(read(&published), "1");
        published.reset(|name| name != "roster");
        assert_eq!(read(&published), "1");
        assert!(published.get("roster").is_none());
        found(&published, "1");
        assert!(published.get("roster").is_some());
    }

    #[test]
    fn copy_of_another_group_replaces_all_rows() {
        let published = Published::new(None);
        found(&published, "1");
        write(&published, 9, "9");
        assert!(published.copy([2; 16], 4, None, copied(4, "other"), |_| true));
        assert_eq!(read(&published), "other");
        assert!(published.get("roster").is_none());
    }

    #[test]
    fn only_a_later_history_replaces_later_revisions() {
        let published = Published::new(None);
        found(&published, "1");
        write(&published, 9, "9");
        let copy = |history: u8, text: &str| {
            let group = with_history(GROUP, [history; 8]);
            published.copy(group, 4, None, copied(4, text), |_| true)
        };
        assert!(!copy(0, "old disk"));
        assert!(!copy(1, "same history"));
        assert_eq!(read(&published), "9");
        assert!(copy(2, "restored"));
        assert_eq!(read(&published), "restored");
        // The part of this node in the earlier history goes on until it ends.
        write(&published, 10, "10");
        assert_eq!(read(&published), "restored");
    }

    #[test]
    fn cleared_rows_are_copied_from_the_start() {
        let published = Published::new(None);
        found(&published, "1");
        published.clear();
        assert_eq!(*published.revision().borrow(), 0);
        // A member was asked for later rows before.
        let later = vec![("b".into(), 3, Some(b"3".as_slice().into()))];
        assert!(!published.copy(GROUP, 3, Some(1), later, |_| true));
        assert!(published.list("").is_empty());
        assert!(published.copy(GROUP, 3, None, copied(3, "3"), |_| true));
        assert_eq!(read(&published), "3");
    }

    #[test]
    fn reader_gets_only_changes_until_the_rows_are_replaced() {
        let published = Published::new(None);
        let mut cursor = Cursor::default();
        let mut read = || {
            let changes = published.changes(cursor, |_| true);
            cursor = changes.cursor;
            (changes.rows.len(), changes.is_complete, changes.is_void)
        };
        found(&published, "1");
        assert_eq!(read(), (2, true, false));
        assert_eq!(read(), (0, false, false));
        write(&published, 2, "2");
        assert_eq!(read(), (1, false, false));
        published.copy(GROUP, 3, Some(2), copied(3, "3"), |_| true);
        assert_eq!(read(), (2, true, false));
        published.copy(GROUP, 4, Some(3), copied(4, "4"), |_| true);
        assert_eq!(read(), (1, false, false));
        write(&published, 4, "another history");
        assert_eq!(read(), (2, true, false));
        published.clear();
        found(&published, "1");
        assert_eq!(read(), (2, true, true));
        assert_eq!(read(), (0, false, false));
    }

    #[test]
    fn invalid_snapshot_changes_nothing() {
        let published = Published::new(None);
        found(&published, "1");
        write(&published, 2, "2");
        assert!(published.restore(b"\x01").is_err());
        assert_eq!(read(&published), "2");
    }

    #[test]
    fn reopened_group_does_not_revive_old_rows() {
        let published = Published::new(None);
        let empty = published.snapshot()();
        found(&published, "1");
        let snapshot = published.snapshot()();
        write(&published, 2, "2");
        for older in [snapshot, empty] {
            published.restore(&older).unwrap();
            assert_eq!(read(&published), "2");
        }
        found(&published, "1");
        assert_eq!(read(&published), "2");
        write(&published, 2, "2");
        write(&published, 3, "3");
        assert_eq!(read(&published), "3");
    }
}
