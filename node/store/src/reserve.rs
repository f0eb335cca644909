//! Keeps the last free space of the disk for the node and its operators: agents that fill the disk can still be removed,
//! revoked and frozen.
//!
//! The log has space for the next groups, and the database grows only when they are saved. So the writer looks before each
//! group whether more than [`RESERVE_BYTES`] would be free after that. If not, it refuses the operations of agents.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use caxton_files::full_disk::{self, RESERVE_BYTES};

/// The free space is looked up after so many bytes of groups, because some file systems need a while for it.
const LOOK_EVERY_BYTES: u64 = 1 << 20;

/// The free space of the disk with the store.
#[derive(Debug)]
pub(super) struct FreeSpace {
    path: PathBuf,
    /// The unsaved bytes when it was looked up last.
    looked_at: AtomicU64,
    is_short: AtomicBool,
    has_less: fn(&Path, u64) -> bool,
}

impl FreeSpace {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self {
            path,
            looked_at: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
            has_less: full_disk::has_less,
        }
    }

    /// Makes the next group look at the disk: under steady load the unsaved bytes neither grow nor return to zero.
    pub(super) fn note_save(&self) {
        self.looked_at.store(u64::MAX, Ordering::Relaxed);
    }

    /// Whether only the reserve would be free after `unsaved` bytes of groups are saved. A row needs up to twice its size
    /// in the database.
    pub(super) fn is_short(&self, unsaved: u64) -> bool {
        let looked_at = self.looked_at.load(Ordering::Relaxed);
        let is_known = unsaved > 0
            && (looked_at..looked_at.saturating_add(LOOK_EVERY_BYTES)).contains(&unsaved)
            && !self.is_short.load(Ordering::Relaxed);
        if !is_known {
            let needed = RESERVE_BYTES.saturating_add(unsaved.saturating_mul(2));
            let is_short = (self.has_less)(&self.path, needed);
            self.is_short.store(is_short, Ordering::Relaxed);
            self.looked_at.store(unsaved, Ordering::Relaxed);
        }
        self.is_short.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_for_unsaved_groups_is_not_free() {
        let space = FreeSpace {
            has_less: |_, needed| needed > RESERVE_BYTES + (3 << 20),
            ..FreeSpace::new(PathBuf::new())
        };
        assert!(!space.is_short(0));
        assert!(!space.is_short(1 << 20));
        assert!(space.is_short(2 << 20));
        assert!(!space.is_short(1), "the groups were saved");
    }

    #[test]
    fn free_space_is_looked_up_after_a_save_that_leaves_groups() {
        let mut space = FreeSpace::new(PathBuf::new());
        space.has_less = |_, _| false;
        assert!(!space.is_short(0));
        space.has_less = |_, _| true;
        space.note_save();
        assert!(space.is_short(100));
    }

    #[test]
    fn free_space_is_looked_up_once_in_a_mebibyte() {
        let folder = tempfile::tempdir().unwrap();
        let mut space = FreeSpace::new(folder.path().to_owned());
        space.has_less = |_, _| false;
        assert!(!space.is_short(0));
        space.has_less = |_, _| true;
        assert!(!space.is_short(LOOK_EVERY_BYTES - 1));
        assert!(space.is_short(LOOK_EVERY_BYTES));
    }
}
