//! Files for one kind of record: `<kind>-<number>.log`. Records are appended to the newest. When the files exceed their
//! total limit, the oldest is deleted.

use std::{
    fs, io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use caxton_files::{Access, DataFile, data_file, full_disk};

/// Number of files that share the limit, so an eighth is deleted at once.
const FILES: u64 = 8;
const SUFFIX: &str = ".log";

/// The files of one kind.
#[derive(Debug)]
pub(super) struct Segments {
    folder: PathBuf,
    kind: &'static str,
    bytes_max: u64,
    /// The files, oldest first, with their sizes.
    files: Vec<(u64, u64)>,
    /// The newest file, after the first write.
    current: Option<DataFile>,
}

impl Segments {
    /// Finds the files of `kind` in an existing folder.
    pub(super) fn open(folder: &Path, kind: &'static str, bytes_max: u64) -> io::Result<Self> {
        let mut files = Vec::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| {
                let number = name.strip_prefix(kind)?.strip_prefix('-')?;
                number.strip_suffix(SUFFIX)?.parse::<u64>().ok()
            });
            if let Some(number) = number {
                files.push((number, entry.metadata()?.len()));
            }
        }
        files.sort_unstable();
        let mut segments = Self {
            folder: folder.to_owned(),
            kind,
            bytes_max,
            files,
            current: None,
        };
        segments.trim()?;
        Ok(segments)
    }

    fn path(&self, number: u64) -> PathBuf {
        let kind = self.kind;
        self.folder.join(format!("{kind}-{number:012}{SUFFIX}"))
    }

    /// The files, newest first.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = PathBuf> {
        self.files
            .iter()
            .rev()
            .map(|(number, _)| self.path(*number))
    }

    /// Appends complete records, or none. If an error leaves a partial record, the next ones go to a new file.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() || self.bytes_max == 0 {
            return Ok(());
        }
        if full_disk::has_less(&self.folder, full_disk::RESERVE_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let full = self
            .files
            .last()
            .is_none_or(|(_, size)| *size >= self.bytes_max / FILES);
        if full {
            self.current = None;
        }
        self.write(bytes)?;
        self.trim()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.current.is_none() {
            // Never append to a file of an earlier process, because its end may be incomplete.
            let number = self.files.last().map_or(0, |(number, _)| number + 1);
            let file = DataFile::open(&self.path(number), Access::CreateNew(0o600))?;
            self.files.push((number, 0));
            self.current = Some(file);
        }
        let (Some(file), Some((_, size))) = (&mut self.current, self.files.last_mut()) else {
            return Ok(());
        };
        let written = file.write_all_at(bytes, *size);
        if written.is_ok() {
            *size += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        } else if file.set_len(*size).is_err() {
            // Start a new file only if this fails: on a full disk writes fail ten times per second.
            self.current = None;
        }
        written
    }

    fn trim(&mut self) -> io::Result<()> {
        while self.files.iter().map(|(_, size)| size).sum::<u64>() > self.bytes_max {
            let Some((oldest, _)) = self.files.first().copied() else {
                break;
            };
            if self.files.len() == 1 {
                self.current = None;
            }
            match data_file::remove(&self.path(oldest)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            self.files.remove(0);
        }
        Ok(())
    }

    /// Flushes appended records to the disk.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &self.current {
            Some(file) => file.sync_data(),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    use super::*;

    fn bytes_in(folder: &Path) -> u64 {
        let files = fs::read_dir(folder).unwrap();
        files
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum()
    }

    #[test]
    fn oldest_file_is_deleted_at_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        for round in 0..20_u8 {
            let mut segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
            for _ in 0..10 {
                segments.append(&[round; 30]).unwrap();
                assert!(bytes_in(folder.path()) <= 1_000);
            }
        }
        let segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
        let newest = segments.newest_first().next().unwrap();
        assert_eq!(fs::read(newest).unwrap().first(), Some(&19));
        assert!(
            bytes_in(folder.path()) > 500,
            "only the oldest file is deleted"
        );
        let smaller = Segments::open(folder.path(), "hops", 100).unwrap();
        assert!(smaller.newest_first().count() < segments.newest_first().count());
        assert!(bytes_in(folder.path()) <= 100);
    }

    #[test]
    fn each_process_starts_a_new_file() {
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            let mut segments = Segments::open(folder.path(), "logs", 1_000).unwrap();
            segments.append(b"x").unwrap();
        }
        let segments = Segments::open(folder.path(), "logs", 1_000).unwrap();
        assert_eq!(segments.newest_first().count(), 3);
        let others = Segments::open(folder.path(), "hops", 1_000).unwrap();
        assert_eq!(others.newest_first().count(), 0);
    }

    #[test]
    fn failed_writes_create_no_further_files() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = Segments::open(folder.path(), "hops", 1_000).unwrap();
        segments.append(b"one").unwrap();
        // A file that cannot grow simulates a full disk.
        let full = memfd_create("full", MemfdFlags::ALLOW_SEALING).unwrap();
        let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&full));
        let file = DataFile::open(Path::new(&path), Access::Write).unwrap();
        file.write_all_at(b"one", 0).unwrap();
        fcntl_add_seals(&full, SealFlags::GROW).unwrap();
        segments.current = Some(file);
        for _ in 0..3 {
            assert!(segments.append(b"two").is_err());
        }
        assert_eq!(segments.files, [(0, 3)]);
    }

    #[test]
    fn nothing_is_written_with_a_limit_of_zero() {
        let folder = tempfile::tempdir().unwrap();
        let mut segments = Segments::open(folder.path(), "hops", 0).unwrap();
        segments.append(b"x").unwrap();
        assert_eq!(bytes_in(folder.path()), 0);
    }
}
