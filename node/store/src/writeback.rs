//! Writes the changed pages of a database to the disk in slices, before its flush.
//!
//! One flush of thousands of scattered pages fills the disk's queue, and each flush of the log then waits behind them. A slice is
//! written with `msync`, which unlike `sync_file_range` has a safe interface. The mapping is never read or written.

use std::{fs::File, io, path::Path};

use memmap2::MmapRaw;

/// The changed bytes in a slice.
const SLICE_BYTES_MIN: usize = 512 << 10;
/// Each slice also flushes the disk's cache, so a large save has larger slices.
const SLICES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WrittenRange {
    pub(super) offset: u64,
    pub(super) bytes: usize,
}

/// Writes all but the last slice of a database with `len` bytes. The caller MUST flush the file afterwards.
pub(super) fn write_slices(path: &Path, len: u64, written: &[WrittenRange]) -> io::Result<()> {
    let ends = slice_ends(written.to_vec());
    if ends.is_empty() {
        return Ok(());
    }
    // Opened each time, because encrypting a database replaces its file.
    let file = File::options().read(true).write(true).open(path);
    // Some file systems have no shared mappings. The flush then writes everything.
    let Ok(mapping) = file.and_then(|file| MmapRaw::map_raw(&file)) else {
        return Ok(());
    };
    let mut start = 0;
    for end in ends {
        let end = position_in_file(end, len, mapping.len());
        if end > start {
            mapping.flush_range(start, end - start)?;
        }
        start = end;
    }
    Ok(())
}

/// The offsets between the slices, ascending.
fn slice_ends(mut written: Vec<WrittenRange>) -> Vec<u64> {
    written.sort_unstable();
    written.dedup();
    let total: usize = written.iter().map(|range| range.bytes).sum();
    let slice_bytes = SLICE_BYTES_MIN.max(total.div_ceil(SLICES_MAX));
    let (mut ends, mut bytes) = (Vec::new(), 0);
    for range in written {
        if bytes >= slice_bytes {
            ends.push(range.offset);
            bytes = 0;
        }
        bytes += range.bytes;
    }
    ends
}

/// Approximate for an encrypted file, which is longer than its content.
fn position_in_file(offset: u64, len: u64, file_len: usize) -> usize {
    let position = (u128::from(offset.min(len)) * file_len as u128).checked_div(len.into());
    (position.and_then(|position| position.try_into().ok())).unwrap_or(file_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every second page, last first.
    fn pages(count: u64) -> Vec<WrittenRange> {
        let page = |number| WrittenRange {
            offset: number * 8_192,
            bytes: 4_096,
        };
        (0..count).rev().map(page).collect()
    }

    #[test]
    fn slices_have_equal_shares_of_the_changed_pages() {
        assert!(slice_ends(pages(128)).is_empty());
        assert_eq!(slice_ends(pages(300).repeat(2)), [1 << 20, 2 << 20]);
        assert_eq!(slice_ends(pages(100_000)).len(), SLICES_MAX - 1);
        assert_eq!(position_in_file(500, 1_000, 1_100), 550);
    }

    #[test]
    fn file_may_have_been_truncated_after_its_writes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for len in [8 << 20, 1_500_001, 0] {
            file.as_file().set_len(len).unwrap();
            write_slices(file.path(), len, &pages(1_000)).unwrap();
        }
    }
}
