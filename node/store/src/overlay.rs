//! A database file that is only read: what redb writes stays in memory.
//!
//! redb writes when it opens and closes a database, and the log is applied before a store is read. In a damaged file that
//! would give damaged pages new checksums, and a node would serve them afterwards.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    os::unix::fs::FileExt as _,
    sync::{Mutex, MutexGuard, PoisonError},
};

use caxton_files::DataFile;
use redb::{BackendError, StorageBackend};

use crate::backend::database_len;

const BLOCK_BYTES: usize = 4_096;

/// A file, and the changes to it.
#[derive(Debug)]
pub(super) struct Overlay(Mutex<Content>);

#[derive(Debug)]
struct Content {
    file: DataFile,
    len: u64,
    /// The start of the file that was never cut off. Zeros follow.
    file_len: u64,
    /// Changed blocks, by their offset.
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Drop for Content {
    fn drop(&mut self) {
        // A child process that is being started has a copy of the descriptor, and would keep the lock.
        let _ends_with_the_file = self.file.unlock();
    }
}

/// The parts of a range that lie in one block each: its offset, and start and length within it.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let (mut at, mut left) = (offset, len);
    std::iter::from_fn(move || {
        let start = usize::try_from(at % BLOCK_BYTES as u64).ok()?;
        let (block, len) = (at - start as u64, left.min(BLOCK_BYTES - start));
        (at, left) = (at + len as u64, left - len);
        (len > 0).then_some((block, start, len))
    })
}

/// Fills `out` from the file, and with zeros behind `file_len`.
fn read_file(file: &DataFile, file_len: u64, offset: u64, out: &mut [u8]) -> io::Result<()> {
    let stored = usize::try_from(file_len.saturating_sub(offset)).unwrap_or(usize::MAX);
    let (stored, zeros) = out.split_at_mut(stored.min(out.len()));
    zeros.fill(0);
    file.read_exact_at(stored, offset)
}

impl Content {
    /// The block at this offset, to change it.
    fn block(&mut self, offset: u64) -> io::Result<&mut Vec<u8>> {
        match self.blocks.entry(offset) {
            Entry::Occupied(block) => Ok(block.into_mut()),
            Entry::Vacant(place) => {
                let mut block = vec![0; BLOCK_BYTES];
                read_file(&self.file, self.file_len, offset, &mut block)?;
                Ok(place.insert(block))
            }
        }
    }
}

impl Overlay {
    pub(super) fn new(file: DataFile) -> io::Result<Self> {
        let len = database_len(&file)?;
        Ok(Self(Mutex::new(Content {
            file,
            len,
            file_len: len,
            blocks: BTreeMap::new(),
        })))
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.content().len)
    }

    fn read(&self, offset: u64, mut out: &mut [u8]) -> Result<(), BackendError> {
        let content = self.content();
        if offset.saturating_add(out.len() as u64) > content.len {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        read_file(&content.file, content.file_len, offset, out)?;
        for (block, start, len) in parts(offset, out.len()) {
            let (part, rest) = out.split_at_mut(len);
            let block = content.blocks.get(&block);
            if let Some(changed) = block.and_then(|block| block.get(start..start + len)) {
                part.copy_from_slice(changed);
            }
            out = rest;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut content = self.content();
        content.blocks.retain(|offset, _| *offset < len);
        if let Some((offset, block)) = content.blocks.iter_mut().next_back() {
            block.truncate(usize::try_from(len - offset).unwrap_or(usize::MAX));
            block.resize(BLOCK_BYTES, 0);
        }
        (content.len, content.file_len) = (len, content.file_len.min(len));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, mut data: &[u8]) -> Result<(), BackendError> {
        let mut content = self.content();
        content.len = content.len.max(offset.saturating_add(data.len() as u64));
        for (block, start, len) in parts(offset, data.len()) {
            let (part, rest) = data.split_at(len);
            if let Some(changed) = content.block(block)?.get_mut(start..start + len) {
                changed.copy_from_slice(part);
            }
            data = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_back_and_do_not_reach_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let original: Vec<u8> = (1..=250).cycle().take(10_000).collect();
        std::fs::write(file.path(), &original).unwrap();
        let overlay =
            Overlay::new(DataFile::open(file.path(), caxton_files::Access::Read).unwrap()).unwrap();
        let mut expected = original.clone();
        overlay.write(4_000, &[7; 4_300]).unwrap();
        expected[4_000..8_300].fill(7);
        // What was cut off does not come back.
        for len in [8_250, 13_000] {
            overlay.set_len(len as u64).unwrap();
            expected.resize(len, 0);
        }
        let mut read = vec![1; 12_990];
        overlay.read(10, &mut read).unwrap();
        assert_eq!(read, expected[10..]);
        assert!(overlay.read(11, &mut read).is_err());
        assert_eq!(std::fs::read(file.path()).unwrap(), original);
    }
}
