//! Recognizes a full disk, by its free space or in an error, so that the operator can be told to free space.

use std::{
    error::Error,
    io,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

/// The error text for a full disk.
pub const NO_SPACE: &str = "no space left on the data disk";

/// Free space that the data of agents does not use, so that operators can still act. On a small disk the reserve is a
/// sixteenth of it.
pub const RESERVE_BYTES: u64 = 16 << 20;

/// Whether the disk of a file or folder has less free space; `false` if the system does not report it. On a small disk, a
/// smaller reserve is expected than [`RESERVE_BYTES`].
#[must_use]
pub fn has_less(path: &Path, bytes: u64) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|seen| {
        let free = seen.f_bavail.saturating_mul(seen.f_frsize);
        let whole = seen.f_blocks.saturating_mul(seen.f_frsize);
        is_below(free, whole, bytes)
    })
}

/// The reserve on the disk of a file or folder.
#[must_use]
pub fn reserve_bytes(path: &Path) -> u64 {
    let whole = rustix::fs::statvfs(path).map(|seen| seen.f_blocks.saturating_mul(seen.f_frsize));
    let whole = whole.ok().filter(|whole| *whole > 0);
    whole.map_or(RESERVE_BYTES, |whole| needed(RESERVE_BYTES, whole))
}

/// The free space beyond that reserve; `None` if the system does not report it.
#[must_use]
pub fn beyond_reserve(path: &Path) -> Option<u64> {
    let seen = rustix::fs::statvfs(path).ok()?;
    let whole = seen.f_blocks.saturating_mul(seen.f_frsize);
    let free = seen.f_bavail.saturating_mul(seen.f_frsize);
    (whole > 0).then(|| free.saturating_sub(needed(RESERVE_BYTES, whole)))
}

/// [`has_less`] for callers that need it for each message: the system is asked only once in a while, because the server of a
/// network file system may need milliseconds.
#[derive(Debug, Default)]
pub struct SpaceCheck {
    /// The period of the last result, from 1.
    period: AtomicU64,
    has_less: AtomicBool,
}

impl SpaceCheck {
    /// The first result of [`has_less`] in this `period`, which is a number from the caller's clock.
    pub fn has_less(&self, path: &Path, bytes: u64, period: u64) -> bool {
        let period = period.saturating_add(1);
        let is_current = self.period.load(Ordering::Relaxed) == period;
        if !is_current && self.period.swap(period, Ordering::Relaxed) != period {
            let has_less = has_less(path, bytes);
            self.has_less.store(has_less, Ordering::Relaxed);
        }
        self.has_less.load(Ordering::Relaxed)
    }
}

/// A file system without a limit, or one in the network, can report that its size is 0: that says nothing.
fn is_below(free: u64, whole: u64, bytes: u64) -> bool {
    whole > 0 && free < needed(bytes, whole)
}

fn needed(bytes: u64, whole: u64) -> u64 {
    let more = bytes.saturating_sub(RESERVE_BYTES);
    bytes
        .min(RESERVE_BYTES)
        .min(whole / 16)
        .saturating_add(more)
}

/// Whether the cause of an error is a full disk or an exhausted quota.
#[must_use]
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Whether [`is_full`] holds for an error or one of its sources.
#[must_use]
pub fn is_caused_by_full(error: &(dyn Error + 'static)) -> bool {
    is_caused_by(error, is_full)
}

/// Whether an error, or one of its sources, is an I/O error for which `is_wanted` holds.
#[must_use]
pub fn is_caused_by(error: &(dyn Error + 'static), is_wanted: impl Fn(&io::Error) -> bool) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref::<io::Error>().is_some_and(&is_wanted) {
            return true;
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_of_a_small_disk_is_a_sixteenth_of_it() {
        let mib = 1 << 20;
        assert_eq!(needed(RESERVE_BYTES, 1_000_000 * mib), RESERVE_BYTES);
        assert_eq!(needed(RESERVE_BYTES, 32 * mib), 2 * mib);
        assert_eq!(needed(RESERVE_BYTES + 5 * mib, 32 * mib), 7 * mib);
        assert_eq!(needed(mib, 1_000_000 * mib), mib);
    }

    #[test]
    fn disk_that_reports_no_size_is_not_full() {
        assert!(is_below(0, 1 << 30, 1));
        assert!(!is_below(0, 0, RESERVE_BYTES + 1));
    }

    #[test]
    fn free_space_is_looked_up_once_in_each_period() {
        let (folder, check) = (tempfile::tempdir().unwrap(), SpaceCheck::default());
        let has_less = |bytes, period| check.has_less(folder.path(), bytes, period);
        assert!(has_less(u64::MAX, 0));
        assert!(has_less(0, 0), "the result is still used");
        assert!(!has_less(0, 1));
    }
}
