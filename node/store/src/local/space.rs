//! Refuses the data of agents while the disk is full.
//!
//! A database does not shrink much when rows are deleted, but uses their space again. So on a full disk the data of agents is
//! accepted as long as the file has free pages.

use std::panic::{AssertUnwindSafe, catch_unwind};

use caxton_files::full_disk::NO_SPACE;
use redb::StorageError;
use tokio::time::Instant;

use super::Local;
use crate::file;

/// Free pages below this size are left to operators.
const FREE_PAGES_MIN: u64 = 4 << 20;
/// How much the file may grow on a full disk: free pages at its end may have no space on the disk yet.
const GROWTH_MAX: u64 = 1 << 20;

/// In a larger database free pages are not counted, because the writer would have to read it for many seconds.
const COUNTED_BYTES_MAX: u64 = 2 << 30;
/// The part of its time that the writer may spend on counting: a twentieth.
const COUNTING_SHARE: u32 = 20;

/// The free pages of the database, which matter only while the disk is full.
#[derive(Debug, Default)]
pub(crate) struct FreePages {
    /// Their size; `None` if they must be counted.
    bytes: Option<u64>,
    /// When they may be counted again.
    next_count: Option<Instant>,
    /// Size of the database when the disk became full.
    database_bytes: Option<u64>,
}

impl Local {
    /// Finds out whether only the reserve of the disk is free.
    pub(super) fn look_at_disk(&mut self) {
        let is_full = self.is_disk_short() && !self.has_free_pages();
        if is_full == self.is_from_reserve {
            return;
        }
        self.is_from_reserve = is_full;
        if is_full {
            tracing::error!(file = %self.path.display(), error = NO_SPACE, "cannot store data of agents");
            self.shared.set_trouble(Some(NO_SPACE.into()));
        } else {
            tracing::info!("the store accepts data of agents again");
            self.clear_trouble();
        }
    }

    fn is_disk_short(&mut self) -> bool {
        let mut is_short = self.medium.is_full(self.unsaved.bytes());
        if is_short && self.unsaved.bytes() > 0 && !self.unsaved.has_failed() {
            // The groups may need less than expected.
            self.save();
            is_short = self.medium.is_full(self.unsaved.bytes());
        }
        if !is_short {
            self.free_pages = FreePages::default();
        }
        is_short
    }

    /// Whether the next groups fit into free pages of the database. They are counted again after an operator has changed
    /// something, and when groups may have filled them.
    fn has_free_pages(&mut self) -> bool {
        // The pages of a removed agent are free only once the removal is saved.
        if self.unsaved.has_failed() {
            return false;
        }
        let size = self.medium.database_bytes();
        let size_before = *self.free_pages.database_bytes.get_or_insert(size);
        if size > size_before.saturating_add(GROWTH_MAX) || size > COUNTED_BYTES_MAX {
            return false;
        }
        let started = Instant::now();
        let may_count = self
            .free_pages
            .next_count
            .is_none_or(|next| started >= next);
        if self.free_pages.bytes.is_none() && may_count {
            // A failure is found again, and reported, by the next group. It is no result: the pages are counted again.
            let counted = catch_unwind(AssertUnwindSafe(|| self.count_free_pages()));
            self.free_pages.bytes = counted.ok().and_then(Result::ok);
            let ended = Instant::now();
            self.free_pages.next_count = Some(ended + (ended - started) * COUNTING_SHARE);
        }
        self.free_pages
            .bytes
            .is_some_and(|free| free >= FREE_PAGES_MIN)
    }

    fn count_free_pages(&self) -> Result<u64, StorageError> {
        self.shared.with_open(|open| {
            let used = file::used_bytes(&open.database)?;
            Ok(self.medium.database_bytes().saturating_sub(used))
        })
    }

    /// Subtracts a group from the free pages: a row needs up to twice its size.
    pub(super) fn use_free_pages(&mut self, bytes: usize) {
        let needed = (bytes as u64).saturating_mul(2);
        self.free_pages.bytes = match self.free_pages.bytes {
            Some(free) if !self.is_from_reserve => free
                .checked_sub(needed)
                .filter(|free| *free >= FREE_PAGES_MIN),
            Some(_) | None => None,
        };
    }
}
