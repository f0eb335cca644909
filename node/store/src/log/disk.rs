//! The files of the log: a seam, so that tests use a disk that fails.

use std::{
    fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use caxton_files::{Access, DataFile, data_file, durable, full_disk};

use crate::file::FILE_MODE;

/// Zeroes that are written at once.
static ZEROES: [u8; 64 << 10] = [0; 64 << 10];

/// Numbered segments of the log.
#[expect(clippy::missing_errors_doc, reason = "each fails when the disk does")]
pub trait Disk: Send + Sync + 'static {
    /// The numbers of all segments, sorted.
    fn segments(&self) -> io::Result<Vec<u64>>;
    /// The whole content of a segment.
    fn read(&self, segment: u64) -> io::Result<Vec<u8>>;
    /// Whether [`Self::read`] fails for a segment that was changed after it was written.
    fn is_authenticated(&self, _segment: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// Whether so many bytes are free besides the reserve.
    fn has_room(&self, _bytes: u64) -> bool {
        true
    }
    /// Creates a segment of `bytes` zeroes, or replaces an unfinished one. File and name are flushed.
    fn create(&self, segment: u64, bytes: u64) -> io::Result<()>;
    /// Writes to an existing segment.
    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Flushes what was written to a segment.
    fn flush(&self, segment: u64) -> io::Result<()>;
    /// Deletes a segment. A missing one is no error.
    fn remove(&self, segment: u64) -> io::Result<()>;
}

/// Segments as files in a folder, which is locked.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// The segment that was written last.
    open: Mutex<Option<(u64, DataFile)>>,
    _lock: durable::FolderLock,
}

impl Folder {
    /// `None` if another process, or another log of this one, uses the folder.
    pub(super) fn open(path: &Path) -> Result<Option<Self>, durable::FileError> {
        durable::make_folder(path)?;
        let lock = durable::lock_folder(path)?;
        Ok(lock.map(|lock| Self {
            path: path.to_owned(),
            open: Mutex::new(None),
            _lock: lock,
        }))
    }

    fn path(&self, segment: u64) -> PathBuf {
        self.path.join(file_name(segment))
    }

    /// Runs `work` with the file of a segment, which remains open for the next call.
    fn with<T>(
        &self,
        segment: u64,
        work: impl FnOnce(&DataFile) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let file = match open.take() {
            Some((number, file)) if number == segment => file,
            _ => DataFile::open(&self.path(segment), Access::Write)?,
        };
        let (_, file) = open.insert((segment, file));
        work(file)
    }

    fn sync(&self) -> io::Result<()> {
        durable::sync_folder(&self.path).map_err(|error| error.source)
    }
}

/// The name of a segment's file.
pub(super) fn file_name(segment: u64) -> String {
    format!("{segment:08}.log")
}

impl Disk for Folder {
    fn segments(&self) -> io::Result<Vec<u64>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name
                .to_str()
                .and_then(|name| name.strip_suffix(".log"))
                .and_then(|number| number.parse().ok());
            found.extend(number.filter(|number| name == *file_name(*number)));
        }
        found.sort_unstable();
        Ok(found)
    }

    fn read(&self, segment: u64) -> io::Result<Vec<u8>> {
        data_file::read(&self.path(segment))
    }

    fn is_authenticated(&self, segment: u64) -> io::Result<bool> {
        Ok(DataFile::open(&self.path(segment), Access::Read)?.is_encrypted())
    }

    fn has_room(&self, bytes: u64) -> bool {
        !full_disk::has_less(&self.path, full_disk::RESERVE_BYTES.saturating_add(bytes))
    }

    fn create(&self, segment: u64, bytes: u64) -> io::Result<()> {
        // Under another name until it is complete. Only one is created at a time, so a crash leaves at most one draft.
        let draft = self.path.join("next.draft");
        let fill = || {
            let file = DataFile::open(&draft, Access::Truncate(FILE_MODE))?;
            let mut rest = bytes;
            while rest > 0 {
                let length =
                    usize::try_from(rest).map_or(ZEROES.len(), |rest| rest.min(ZEROES.len()));
                file.write_all_at(ZEROES.get(..length).unwrap_or(&ZEROES), bytes - rest)?;
                rest = rest.saturating_sub(length as u64);
            }
            file.sync_all()?;
            data_file::rename(&draft, &self.path(segment))
        };
        fill().inspect_err(|_| {
            // On a full disk the next attempt needs the space.
            let _gone = fs::remove_file(&draft);
        })?;
        self.sync()
    }

    fn write(&self, segment: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(segment, |file| file.write_all_at(bytes, offset))
    }

    fn flush(&self, segment: u64) -> io::Result<()> {
        self.with(segment, DataFile::sync_data)
    }

    fn remove(&self, segment: u64) -> io::Result<()> {
        match data_file::remove(&self.path(segment)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
