//! The few things that the log asks of the file system, in one place so that tests can make each of them fail.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use caxton_files::{Access, DataFile, data_file};

/// Readable and writable by their owner: an audit log names people.
const MODE: u32 = 0o600;

/// A call that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Create,
    Write,
    Rewrite,
    Sync,
    Truncate,
    Rename,
    Remove,
    SyncFolder,
}

/// The file system; in tests, one that fails on demand.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    #[cfg(test)]
    pub(crate) faults: Option<std::sync::Arc<super::tests::Faults>>,
}

impl Disk {
    /// How many of `bytes` a write may write before it fails; all of them outside tests.
    #[cfg(test)]
    fn allow(&self, call: Call, bytes: usize) -> Result<usize, (usize, io::Error)> {
        self.faults
            .as_ref()
            .map_or(Ok(bytes), |faults| faults.allow(call, bytes))
    }

    #[cfg(not(test))]
    #[expect(
        clippy::unused_self,
        clippy::unnecessary_wraps,
        reason = "in tests it fails when told"
    )]
    fn allow(&self, _call: Call, bytes: usize) -> Result<usize, (usize, io::Error)> {
        Ok(bytes)
    }

    /// Reports to a test which bytes the next flush makes durable.
    #[cfg(test)]
    fn wrote(&self, file: &DataFile, at: u64, bytes: usize) {
        if let Some((faults, file)) = self.faults.as_ref().zip(file.direct()) {
            faults.wrote(file, at, bytes);
        }
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "in tests somebody keeps count")]
    fn wrote(&self, _file: &DataFile, _at: u64, _bytes: usize) {}

    /// Reports to a test how a flush ended.
    #[cfg(test)]
    fn flushed(&self, file: &DataFile, is_done: bool) {
        if let Some((faults, file)) = self.faults.as_ref().zip(file.direct()) {
            faults.flushed(file, is_done);
        }
    }

    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "in tests somebody keeps count")]
    fn flushed(&self, _file: &DataFile, _is_done: bool) {}

    fn ask(&self, call: Call) -> io::Result<()> {
        self.allow(call, 0).map(|_| ()).map_err(|(_, error)| error)
    }

    /// A file that is written at its end. `fresh` empties what is there.
    pub(crate) fn open(&self, path: &Path, fresh: bool) -> io::Result<AppendFile> {
        if fresh {
            self.ask(Call::Create)?;
        }
        let access = if fresh {
            Access::Truncate
        } else {
            Access::Create
        };
        let file = DataFile::open(path, access(MODE))?;
        let len = file.size()?;
        Ok(AppendFile {
            file,
            len,
            disk: self.clone(),
        })
    }

    /// Puts a whole file in the place of another, so that either is there after a crash.
    pub(crate) fn replace(&self, folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
        let fresh = folder.join(format!("{name}.new"));
        let mut file = self.open(&fresh, true)?;
        file.append(bytes)?;
        file.sync()?;
        self.rename(&fresh, &folder.join(name))?;
        self.sync_folder(folder)
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.ask(Call::Rename)?;
        data_file::rename(from, to)
    }

    pub(crate) fn remove(&self, path: &Path) -> io::Result<()> {
        self.ask(Call::Remove)?;
        match data_file::remove(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Makes durable which files are in a folder.
    pub(crate) fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        self.ask(Call::SyncFolder)?;
        File::open(folder)?.sync_all()
    }
}

/// A file and where it ends, as far as this process wrote it.
#[derive(Debug)]
pub(crate) struct AppendFile {
    file: DataFile,
    len: u64,
    disk: Disk,
}

impl io::Write for AppendFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AppendFile {
    /// Writes before the end.
    pub(crate) fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.disk.ask(Call::Rewrite)?;
        self.file.write_all_at(bytes, at)
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Writes at the end. After an error the file may be longer than [`AppendFile::len`].
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.disk.allow(Call::Write, bytes.len()) {
            Ok(_) => {
                self.disk.wrote(&self.file, self.len, bytes.len());
                self.file.write_all_at(bytes, self.len)?;
            }
            Err((part, error)) => {
                self.file
                    .write_all_at(bytes.get(..part).unwrap_or(bytes), self.len)?;
                return Err(error);
            }
        }
        self.len += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    pub(crate) fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(bytes, at)
    }

    /// Writes `bytes` bytes from `at` on again, as they read, and flushes them.
    ///
    /// After a flush that failed Linux takes the pages for clean: they read as written, and may never reach the disk.
    pub(crate) fn rewrite(&self, at: u64, bytes: usize) -> io::Result<()> {
        let mut part = vec![0; bytes];
        self.read_at(&mut part, at)?;
        self.disk.ask(Call::Rewrite)?;
        self.disk.wrote(&self.file, at, bytes);
        let rewritten = self
            .file
            .write_all_at(&part, at)
            .and_then(|()| self.file.sync_data());
        self.disk.flushed(&self.file, rewritten.is_ok());
        rewritten
    }

    /// Cuts the file off.
    pub(crate) fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.disk.ask(Call::Truncate)?;
        self.file.set_len(len)?;
        self.len = len;
        Ok(())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let flushed = self
            .disk
            .ask(Call::Sync)
            .and_then(|()| self.file.sync_data());
        self.disk.flushed(&self.file, flushed.is_ok());
        flushed
    }
}
