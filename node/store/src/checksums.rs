//! Checksums of the blocks of the database file, as they were last written or verified.
//!
//! redb stores a checksum of each page, but compares it only when a database is verified, not when a page is read. A
//! store stays open for months, and the disk may corrupt a block meanwhile. So the checksum of each block that was
//! written or read is saved here, and compared whenever the block is read again. `saved_checksums` keeps them across
//! restarts, so that an intact file needs no complete verification.
//!
//! The price is 1 MiB of memory per 1 GiB of file, and a fraction of a microsecond per block. A block without a
//! checksum is trusted, because the verification has read every page in use.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use flate2::Crc;

use super::saved_checksums::{Head, SUMS_IN_PAGE, SavedChecksums};

/// Size of a block: the smallest page of redb. All pages start at multiples of it.
const BLOCK_BYTES: u64 = 4_096;
/// Marks a block without a checksum.
const UNKNOWN: u32 = 0;

/// The checksums of one file. They outlive the database that uses it.
#[derive(Clone, Debug, Default)]
pub(super) struct Checksums(Arc<Mutex<Sums>>);

#[derive(Debug, Default)]
struct Sums {
    blocks: Vec<u32>,
    /// The header, which is smaller than a block and written at once.
    head: Head,
    /// The file where they are saved; `None` if it cannot be written.
    saved: Option<SavedChecksums>,
    /// Pages of `saved` that are out of date.
    outdated: BTreeSet<usize>,
    /// Describes the last changed block that was found.
    damage: Option<String>,
}

impl Sums {
    fn set(&mut self, number: usize, sum: u32) {
        if number >= self.blocks.len() {
            self.blocks.resize(number + 1, UNKNOWN);
        }
        if let Some(block) = self.blocks.get_mut(number) {
            self.head.replace(number, *block, sum);
            *block = sum;
            self.outdated.insert(number / SUMS_IN_PAGE);
        }
    }
}

impl Checksums {
    /// Removes all checksums, because the file may have changed.
    pub(super) fn clear(&self) {
        *self.sums() = Sums::default();
    }

    /// Uses the checksums that an earlier process saved.
    pub(super) fn load(&self, saved: SavedChecksums, head: Head, blocks: Vec<u32>) {
        *self.sums() = Sums {
            blocks,
            head,
            saved: Some(saved),
            outdated: BTreeSet::new(),
            damage: None,
        };
    }

    /// Returns an error if a changed block was found. redb treats a damaged page of the last commit as an incomplete
    /// commit, and would return to the one before it.
    pub(super) fn refuse_damaged(&self) -> io::Result<()> {
        match &self.sums().damage {
            Some(damage) => Err(io::Error::new(io::ErrorKind::InvalidData, damage.clone())),
            None => Ok(()),
        }
    }

    /// Saves the checksums to this file from now on.
    pub(super) fn save_to(&self, saved: SavedChecksums) {
        let mut sums = self.sums();
        sums.outdated = (0..sums.blocks.len().div_ceil(SUMS_IN_PAGE)).collect();
        sums.saved = Some(saved);
    }

    fn sums(&self) -> MutexGuard<'_, Sums> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the data written at `offset`.
    pub(super) fn written(&self, offset: u64, data: &[u8]) {
        let found = whole_blocks(offset, data);
        let mut sums = self.sums();
        for (number, sum) in found {
            sums.set(number, sum);
        }
        if offset == 0 {
            sums.head.written(data);
        }
    }

    /// Removes the checksums of blocks that overlap `bytes` from `offset`, because their content is uncertain.
    pub(super) fn forget(&self, offset: u64, bytes: usize) {
        let end = offset.saturating_add(bytes as u64).div_ceil(BLOCK_BYTES);
        let mut sums = self.sums();
        let end = index(end).min(sums.blocks.len());
        for number in index(offset / BLOCK_BYTES)..end {
            sums.set(number, UNKNOWN);
        }
    }

    /// Removes the checksums behind the end of a file of `len` bytes.
    pub(super) fn resized(&self, len: u64) {
        let mut sums = self.sums();
        for number in index(len / BLOCK_BYTES)..sums.blocks.len() {
            sums.set(number, UNKNOWN);
        }
        sums.blocks.truncate(index(len / BLOCK_BYTES));
    }

    /// Saves the checksums that changed since the last call, before the database file is flushed. `is_closed` means
    /// that the database is complete; then the saved checksums are flushed too.
    pub(super) fn store(&self, is_closed: bool) {
        let mut sums = self.sums();
        let Sums {
            blocks,
            head,
            saved,
            outdated,
            damage: _,
        } = &mut *sums;
        let Some(file) = saved else { return };
        match file.write(head, blocks, outdated, is_closed) {
            Ok(()) => outdated.clear(),
            // The saved checksums no longer match the database, so the next start verifies it completely.
            Err(error) => {
                tracing::debug!(%error, "cannot save the checksums of the store");
                *saved = None;
            }
        }
    }

    /// Compares data read at `offset` with the checksums, and records missing ones.
    ///
    /// # Errors
    /// A block has changed on the disk since it was written or verified.
    pub(super) fn verify(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let found = whole_blocks(offset, data);
        let mut sums = self.sums();
        for (number, sum) in found {
            match sums.blocks.get(number).copied().unwrap_or(UNKNOWN) {
                UNKNOWN => sums.set(number, sum),
                known if known == sum => {}
                _changed => {
                    let first = number as u64 * BLOCK_BYTES;
                    let changed = format!(
                        "bytes {first} to {} changed on the disk since they were written",
                        first + BLOCK_BYTES - 1
                    );
                    sums.damage = Some(changed.clone());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, changed));
                }
            }
        }
        Ok(())
    }
}

/// Number and checksum of each block that `data` covers completely.
fn whole_blocks(offset: u64, data: &[u8]) -> Vec<(usize, u32)> {
    let first = offset.div_ceil(BLOCK_BYTES);
    let skipped = index(first * BLOCK_BYTES - offset).min(data.len());
    let (_, data) = data.split_at(skipped);
    let blocks = data.chunks_exact(index(BLOCK_BYTES)).enumerate();
    blocks
        .map(|(number, block)| (index(first) + number, checksum(block)))
        .collect()
}

/// CRC-32, which detects every burst of up to 32 wrong bits. Never returns [`UNKNOWN`].
pub(super) fn checksum(block: &[u8]) -> u32 {
    let mut sum = Crc::new();
    sum.update(block);
    sum.sum().max(UNKNOWN + 1)
}

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::Checksums;

    const BLOCK: usize = 4_096;

    #[test]
    fn changed_block_is_rejected() {
        let sums = Checksums::default();
        let mut page = vec![7; 2 * BLOCK];
        sums.written(BLOCK as u64, &page);
        sums.verify(BLOCK as u64, &page).unwrap();
        page[BLOCK + 5] ^= 1;
        let error = sums.verify(BLOCK as u64, &page).unwrap_err().to_string();
        assert!(error.contains("bytes 8192 to 12287"), "{error}");
        sums.verify(2 * BLOCK as u64, &page[..BLOCK]).unwrap();
        // The first read records the checksum.
        sums.verify(9 * BLOCK as u64, &page[..BLOCK]).unwrap();
        sums.verify(9 * BLOCK as u64, &page[BLOCK..]).unwrap_err();
    }

    #[test]
    fn partial_and_uncertain_blocks_are_not_compared() {
        let sums = Checksums::default();
        let (old, new) = (vec![1; 3 * BLOCK], vec![2; 3 * BLOCK]);
        sums.written(0, &old);
        // A write that failed touched the second half of one block and the first half of the next.
        sums.forget(BLOCK as u64 / 2, BLOCK);
        sums.verify(0, &new[..2 * BLOCK]).unwrap();
        sums.verify(2 * BLOCK as u64, &new[..BLOCK]).unwrap_err();
        // The header is read and written in parts.
        sums.verify(2 * BLOCK as u64 + 1, &new[..BLOCK]).unwrap();
        sums.resized(2 * BLOCK as u64);
        sums.verify(2 * BLOCK as u64, &new[..BLOCK]).unwrap();
    }
}
