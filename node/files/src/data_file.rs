//! A file that is encrypted if it is a protected one of an unlocked data folder ([`crate::encryption`]), and otherwise used as
//! it is. Positions and lengths are those of the content.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt as _},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use crate::encryption::{DataKeys, Vault, sectors, shared::SharedFile};

/// The error for an encrypted file in a process without its keys.
const LOCKED: &str = "the file is encrypted: `caxton store decrypt` reads it, but only under its original name in a folder with its `encryption.keys`";

/// How a file is opened. A new one gets the permissions in the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// An existing file, only for reading.
    Read,
    /// An existing file.
    Write,
    /// An existing file, or a new one.
    Create(u32),
    /// A new file, or an existing one that is emptied.
    Truncate(u32),
    /// A file that must not exist yet.
    CreateNew(u32),
}

impl Access {
    fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(self != Self::Read);
        match self {
            Self::Read | Self::Write => &mut options,
            Self::Create(mode) | Self::Truncate(mode) => options.create(true).mode(mode),
            Self::CreateNew(mode) => options.create_new(true).mode(mode),
        };
        options
    }
}

/// An open file. [`Read`] begins at its start.
#[derive(Debug)]
pub struct DataFile {
    inner: Inner,
    /// The position of [`Read`] in a shared file.
    position: u64,
    is_locked: AtomicBool,
}

#[derive(Debug)]
enum Inner {
    Direct(File),
    Shared(Arc<SharedFile>),
}

impl DataFile {
    /// Opens a file.
    ///
    /// # Errors
    /// As [`File::open`], and if the file is encrypted and this process has not unlocked its folder.
    pub fn open(path: &Path, access: Access) -> io::Result<Self> {
        let is_truncated = matches!(access, Access::Truncate(_));
        let Some(vault) = Vault::of(path) else {
            let file = access.options().truncate(is_truncated).open(path)?;
            if file.metadata()?.is_file() && sectors::header(&file)?.is_some() {
                return Err(io::Error::new(io::ErrorKind::Unsupported, LOCKED));
            }
            return Ok(Self::of(Inner::Direct(file)));
        };
        let shared = vault.share(|| match access {
            // A writer may share the descriptor later. Where nobody can write, there is none.
            Access::Read => (Access::Write.options().open(path)).or_else(|error| {
                let kinds = [
                    io::ErrorKind::PermissionDenied,
                    io::ErrorKind::ReadOnlyFilesystem,
                ];
                if kinds.contains(&error.kind()) {
                    File::open(path)
                } else {
                    Err(error)
                }
            }),
            _ => access.options().open(path),
        })?;
        if is_truncated {
            shared.clear()?;
        }
        if access != Access::Read {
            shared.encrypt_if_new().inspect_err(|_| {
                if matches!(access, Access::CreateNew(_)) {
                    // On a full disk the next attempt needs the name.
                    let _gone = fs::remove_file(path);
                }
            })?;
        }
        Ok(Self::of(Inner::Shared(shared)))
    }

    /// Encrypts an empty file with a key that is lost when it is closed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn temporary(file: File) -> io::Result<Self> {
        let shared = SharedFile::new(file, DataKeys::temporary()?)?;
        shared.encrypt_if_new()?;
        Ok(Self::of(Inner::Shared(Arc::new(shared))))
    }

    const fn of(inner: Inner) -> Self {
        Self {
            inner,
            position: 0,
            is_locked: AtomicBool::new(false),
        }
    }

    /// The file itself, unless it is encrypted or may become so.
    #[must_use]
    pub const fn direct(&self) -> Option<&File> {
        match &self.inner {
            Inner::Direct(file) => Some(file),
            Inner::Shared(_) => None,
        }
    }

    /// Whether the content is encrypted. Then a read returns only what was written, or an error.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(&self.inner, Inner::Shared(shared) if shared.is_encrypted())
    }

    /// The length of the content.
    ///
    /// # Errors
    /// As [`File::metadata`].
    pub fn size(&self) -> io::Result<u64> {
        match &self.inner {
            Inner::Direct(file) => Ok(file.metadata()?.len()),
            Inner::Shared(shared) => shared.len(),
        }
    }

    /// Cuts the content off, or extends it with zeroes.
    ///
    /// # Errors
    /// As [`File::set_len`].
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match &self.inner {
            Inner::Direct(file) => file.set_len(len),
            Inner::Shared(shared) => shared.set_len(len),
        }
    }

    /// Sets the time of the last change.
    ///
    /// # Errors
    /// As [`File::set_modified`].
    pub fn set_modified(&self, time: SystemTime) -> io::Result<()> {
        match &self.inner {
            Inner::Direct(file) => file.set_modified(time),
            Inner::Shared(shared) => shared.file().set_modified(time),
        }
    }

    /// Flushes the content.
    ///
    /// # Errors
    /// As [`File::sync_data`].
    pub fn sync_data(&self) -> io::Result<()> {
        self.flush(File::sync_data)
    }

    /// Flushes the content and the times.
    ///
    /// # Errors
    /// As [`File::sync_all`].
    pub fn sync_all(&self) -> io::Result<()> {
        self.flush(File::sync_all)
    }

    fn flush(&self, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
        match &self.inner {
            Inner::Direct(file) => sync(file),
            Inner::Shared(shared) => shared.flush(sync),
        }
    }

    /// Locks the file until [`Self::unlock`], or until this is dropped.
    ///
    /// # Errors
    /// As [`File::try_lock`].
    pub fn try_lock(&self) -> Result<(), TryLockError> {
        match &self.inner {
            Inner::Direct(file) => file.try_lock(),
            Inner::Shared(shared) => shared.try_lock(),
        }?;
        self.is_locked.store(true, Ordering::Release);
        Ok(())
    }

    /// Releases the lock, if this has it.
    ///
    /// # Errors
    /// As [`File::unlock`].
    pub fn unlock(&self) -> io::Result<()> {
        match &self.inner {
            _ if !self.is_locked.swap(false, Ordering::AcqRel) => Ok(()),
            Inner::Direct(file) => file.unlock(),
            Inner::Shared(shared) => shared.unlock(),
        }
    }

    /// The whole content.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read_all(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.size()?).map_err(io::Error::other)?];
        self.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl Drop for DataFile {
    fn drop(&mut self) {
        // The lock of a direct file ends with its last descriptor; a shared one may stay open.
        if self.direct().is_none() {
            let _ended = self.unlock();
        }
    }
}

impl FileExt for DataFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        match &self.inner {
            Inner::Direct(file) => file.read_at(out, offset),
            Inner::Shared(shared) => shared.read_at(out, offset),
        }
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<usize> {
        match &self.inner {
            Inner::Direct(file) => file.write_at(data, offset),
            Inner::Shared(shared) => shared.write_all_at(data, offset).map(|()| data.len()),
        }
    }
}

impl Read for DataFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = match &mut self.inner {
            Inner::Direct(file) => file.read(out),
            Inner::Shared(shared) => shared.read_at(out, self.position),
        }?;
        self.position += read as u64;
        Ok(read)
    }
}

/// The whole content of a file.
///
/// # Errors
/// As [`DataFile::open`] and [`DataFile::read_all`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    DataFile::open(path, Access::Read)?.read_all()
}

/// Renames a file. Unlike [`fs::rename`] it is not undone by the encryption of the file that it replaces.
///
/// # Errors
/// As [`fs::rename`].
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    change_name(to, || fs::rename(from, to))
}

/// Removes a file. Unlike [`fs::remove_file`] it is not undone by the encryption of that file.
///
/// # Errors
/// As [`fs::remove_file`].
pub fn remove(path: &Path) -> io::Result<()> {
    change_name(path, || fs::remove_file(path))
}

fn change_name(path: &Path, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    match Vault::of(path) {
        Some(vault) => vault.change_names(change),
        None => change(),
    }
}
