//! A file as Linux has it. A write stays in the cache until a flush. A failed flush leaves its data readable, but never writes it. After
//! a loss of power, each sector that was not flushed has its old content or its new one.

use std::{collections::BTreeMap, io, mem, ops::Range};

use crate::chance;

const PAGE: usize = 4_096;
const SECTOR: usize = 512;

/// What the platter has of some pages, by their offset.
type Pages = BTreeMap<usize, Vec<u8>>;

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    cache: Vec<u8>,
    /// The pages that the next flush writes.
    dirty: Pages,
    /// Those that a failed flush has dropped.
    dropped: Pages,
}

fn range(offset: u64, length: usize) -> io::Result<Range<usize>> {
    let start = usize::try_from(offset).map_err(io::Error::other)?;
    Ok(start..start + length)
}

impl File {
    pub(super) fn content(&self) -> &[u8] {
        &self.cache
    }

    /// The length is durable at once.
    pub(super) fn set_len(&mut self, length: u64) -> io::Result<()> {
        let length = range(length, 0)?.start;
        self.cache.truncate(length);
        // Unoptimized, `resize` writes byte by byte.
        self.cache.append(&mut vec![0; length - self.cache.len()]);
        self.dirty.split_off(&length);
        self.dropped.split_off(&length);
        Ok(())
    }

    pub(super) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let found = self.cache.get(range(offset, out.len())?);
        out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let written = range(offset, data.len())?;
        for page in (written.start / PAGE * PAGE..written.end).step_by(PAGE) {
            let cached = self.cache.get(page..self.cache.len().min(page + PAGE));
            let cached = cached.ok_or(io::ErrorKind::UnexpectedEof)?;
            let dropped = self.dropped.remove(&page);
            (self.dirty.entry(page)).or_insert_with(|| dropped.unwrap_or_else(|| cached.to_vec()));
        }
        let target = self.cache.get_mut(written);
        (target.ok_or(io::ErrorKind::UnexpectedEof)?).copy_from_slice(data);
        Ok(())
    }

    pub(super) fn flush(&mut self) {
        self.dirty.clear();
    }

    pub(super) fn fail_flush(&mut self) {
        self.dropped.append(&mut self.dirty);
    }

    /// Returns whether any write was lost. Of the unflushed sectors, so many percent have reached the platter.
    pub(super) fn lose_power(&mut self, written_percent: u64) -> bool {
        self.fail_flush();
        let mut has_lost = false;
        for (page, old) in mem::take(&mut self.dropped) {
            let cached = self.cache.get_mut(page..page + old.len());
            for (new, old) in
                (cached.unwrap_or_default().chunks_mut(SECTOR)).zip(old.chunks(SECTOR))
            {
                if !chance::percent(written_percent) {
                    has_lost |= new != old;
                    new.copy_from_slice(old);
                }
            }
        }
        has_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_flush_has_written_survives_a_loss_of_power() {
        let mut file = File::default();
        file.set_len(3 * PAGE as u64).unwrap();
        let mut write = |page: u64, end: fn(&mut File)| {
            file.write(page * PAGE as u64, &[1]).unwrap();
            end(&mut file);
        };
        write(0, File::fail_flush);
        write(1, File::flush);
        write(2, |_| {});
        let firsts = |file: &File| [0, 1, 2].map(|page| file.content()[page * PAGE]);
        assert_eq!(firsts(&file), [1, 1, 1]);
        assert!(file.lose_power(0));
        assert_eq!(firsts(&file), [0, 1, 0]);
    }

    #[test]
    fn loss_of_power_tears_a_write_between_sectors() {
        let mut file = File::default();
        file.set_len(4 * PAGE as u64).unwrap();
        file.write(0, &[1; 4 * PAGE]).unwrap();
        file.lose_power(50);
        let sectors = file.content().chunks(SECTOR);
        let kinds: std::collections::BTreeSet<_> = sectors.collect();
        assert_eq!(Vec::from_iter(kinds), [[0; SECTOR], [1; SECTOR]]);
    }
}
