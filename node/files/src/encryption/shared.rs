//! An open file of an unlocked folder, which all its users in this process share.
//!
//! So a plain file can be replaced by an encrypted copy while it is used: writes go to both until the copy is complete, and
//! then every user continues with the copy.

use std::{
    fs::{File, TryLockError},
    io,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use super::{
    DataKeys,
    sectors::{CONTENT_BYTES, RUN_SECTORS, Sectors, is_new},
};
use crate::durable;

#[derive(Debug)]
pub(crate) struct SharedFile {
    keys: DataKeys,
    state: RwLock<State>,
}

#[derive(Debug)]
struct State {
    file: Arc<File>,
    /// `None` while the file is plain.
    sectors: Option<Sectors>,
    /// The encrypted copy of the start of a plain file.
    copy: Option<(Arc<File>, Sectors)>,
    is_locked: bool,
    /// The folder in which the copy has replaced the file, until that is flushed.
    unflushed_folder: Option<PathBuf>,
}

impl State {
    fn is_plain(&self) -> io::Result<bool> {
        Ok(self.sectors.is_none() && !is_new(&self.file)?)
    }

    /// Repeats a change in the copy. If either fails, the copy is abandoned; its failure is not that of the file.
    fn mirror(
        &mut self,
        changed: io::Result<()>,
        change: impl FnOnce(&File, &mut Sectors) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some((file, sectors)) = &mut self.copy
            && (changed.is_err() || change(file, sectors).is_err())
        {
            self.copy = None;
        }
        changed
    }

    /// Extends the copy by a run of sectors. Returns whether the file has more.
    fn copy_more(&mut self) -> io::Result<bool> {
        let abandoned = || io::Error::other("a write failed while the file was encrypted");
        let (copy, sectors) = self.copy.as_mut().ok_or_else(abandoned)?;
        let (done, len) = (sectors.len(), self.file.metadata()?.len());
        let left = usize::try_from(len.saturating_sub(done)).unwrap_or(usize::MAX);
        let mut part = vec![0; left.min(RUN_SECTORS * CONTENT_BYTES)];
        self.file.read_exact_at(&mut part, done)?;
        sectors.write_at(copy, &part, done)?;
        Ok(left > part.len())
    }
}

impl SharedFile {
    pub(crate) fn new(file: File, keys: DataKeys) -> io::Result<Self> {
        let state = State {
            sectors: Sectors::open(&file, keys.clone())?,
            file: Arc::new(file),
            copy: None,
            is_locked: false,
            unflushed_folder: None,
        };
        let state = RwLock::new(state);
        Ok(Self { keys, state })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn file(&self) -> Arc<File> {
        Arc::clone(&self.read().file)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.read().sectors.is_some()
    }

    /// Makes the file an encrypted one if it has no content yet.
    pub(crate) fn encrypt_if_new(&self) -> io::Result<()> {
        let mut state = self.write();
        if state.sectors.is_none() && is_new(&state.file)? {
            state.sectors = Some(Sectors::create(&state.file, self.keys.clone())?);
            state.copy = None;
        }
        Ok(())
    }

    /// Removes all content, and the header.
    pub(crate) fn clear(&self) -> io::Result<()> {
        let mut state = self.write();
        state.file.set_len(0)?;
        (state.sectors, state.copy) = (None, None);
        Ok(())
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        let state = self.read();
        match &state.sectors {
            Some(sectors) => Ok(sectors.len()),
            None => Ok(state.file.metadata()?.len()),
        }
    }

    pub(crate) fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        let state = self.read();
        match &state.sectors {
            Some(sectors) => sectors.read_at(&state.file, out, offset),
            None => state.file.read_at(out, offset),
        }
    }

    pub(crate) fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let state = &mut *self.write();
        if let Some(sectors) = &mut state.sectors {
            return sectors.write_at(&state.file, data, offset);
        }
        let written = state.file.write_all_at(data, offset);
        state.mirror(written, |copy, sectors| {
            let copied = sectors.len().saturating_sub(offset);
            let copied = usize::try_from(copied).unwrap_or(usize::MAX);
            sectors.write_at(copy, data.get(..copied).unwrap_or(data), offset)
        })
    }

    pub(crate) fn set_len(&self, len: u64) -> io::Result<()> {
        let state = &mut *self.write();
        if let Some(sectors) = &mut state.sectors {
            return sectors.set_len(&state.file, len);
        }
        let resized = state.file.set_len(len);
        state.mirror(resized, |copy, sectors| {
            sectors.set_len(copy, len.min(sectors.len()))
        })
    }

    /// Flushes with `sync`. Others can use the file meanwhile: a copy that replaces it is flushed before.
    pub(crate) fn flush(&self, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
        let (file, folder) = {
            let state = self.read();
            (Arc::clone(&state.file), state.unflushed_folder.clone())
        };
        if let Some(folder) = folder {
            durable::sync_folder(&folder).map_err(|error| error.source)?;
            self.write().unflushed_folder = None;
        }
        sync(&file)
    }

    pub(crate) fn try_lock(&self) -> Result<(), TryLockError> {
        let mut state = self.write();
        if state.is_locked {
            return Err(TryLockError::WouldBlock);
        }
        state.file.try_lock()?;
        state.is_locked = true;
        Ok(())
    }

    pub(crate) fn unlock(&self) -> io::Result<()> {
        let mut state = self.write();
        state.is_locked = false;
        state.file.unlock()
    }

    /// See [`Sectors::rotate`].
    pub(super) fn rotate(&self, first: u64) -> io::Result<Option<u64>> {
        let state = self.write();
        match &state.sectors {
            Some(sectors) => sectors.rotate(&state.file, first),
            None => Ok(None),
        }
    }

    /// Whether the file has content that is not encrypted. Otherwise it never gets any.
    pub(super) fn is_plain(&self) -> io::Result<bool> {
        self.read().is_plain()
    }

    /// Begins an encrypted copy in an empty file.
    pub(super) fn begin_copy(&self, copy: Arc<File>) -> io::Result<()> {
        let sectors = Sectors::create(&copy, self.keys.clone())?;
        let mut state = self.write();
        // INVARIANT: its owner may have emptied it meanwhile, and a file must not be encrypted twice.
        if !state.is_plain()? {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.copy = Some((copy, sectors));
        Ok(())
    }

    /// Extends the copy. Returns whether the file has more.
    pub(super) fn copy_more(&self) -> io::Result<bool> {
        self.write().copy_more()
    }

    pub(super) fn abandon_copy(&self) {
        self.write().copy = None;
    }

    /// Completes and flushes the copy, calls `rename`, and continues with the copy. Returns the plain file.
    pub(super) fn finish_copy(
        &self,
        folder: PathBuf,
        rename: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Arc<File>> {
        let mut state = self.write();
        while state.copy_more()? {}
        let (copy, sectors) = state.copy.take().ok_or(io::ErrorKind::NotFound)?;
        copy.sync_all()?;
        if state.is_locked {
            copy.try_lock()?;
        }
        rename()?;
        // INVARIANT: no write to the copy is acknowledged while a power failure could bring the plain file back.
        state.unflushed_folder = Some(folder);
        state.sectors = Some(sectors);
        Ok(std::mem::replace(&mut state.file, copy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_its_owner_has_written_anew_is_not_encrypted_twice() {
        let mut plain = tempfile::tempfile().unwrap();
        io::Write::write_all(&mut plain, b"plain").unwrap();
        let file = SharedFile::new(plain, DataKeys::temporary().unwrap()).unwrap();
        assert!(file.is_plain().unwrap());
        file.clear().unwrap();
        file.encrypt_if_new().unwrap();
        let copy = Arc::new(tempfile::tempfile().unwrap());
        assert_eq!(
            file.begin_copy(copy).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }
}
