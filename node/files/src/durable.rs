//! Durable writes: files and folders that are complete after a power failure. Each is flushed, and so is the
//! folder that contains it.

use std::{
    fs,
    io::{self, Read as _},
    ops::Deref,
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use zeroize::Zeroizing;

use crate::{Access, DataFile, data_file, text};

/// A file or folder cannot be accessed.
#[derive(Debug, thiserror::Error)]
#[error("cannot access `{path}`")]
pub struct FileError {
    /// The file or folder.
    pub path: PathBuf,
    /// The cause.
    #[source]
    pub source: io::Error,
}

/// Adds the path to an I/O error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> FileError + Copy + '_ {
    move |source| FileError {
        path: path.to_owned(),
        source,
    }
}

/// Whether users other than the owner have access to a folder. For files with secrets see [`crate::secret_file`].
pub fn is_exposed(folder: &fs::Metadata) -> bool {
    folder.mode() & 0o077 != 0
}

/// Flushes the entries of a folder.
///
/// # Errors
/// The folder cannot be flushed.
pub fn sync_folder(folder: &Path) -> Result<(), FileError> {
    let sync = || fs::File::open(folder)?.sync_all();
    sync().map_err(at(folder))
}

/// The folder that contains `path`.
pub fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    }
}

/// Creates a folder, and those above it, with access only for the owner. An existing folder is not changed.
///
/// # Errors
/// A folder cannot be created or flushed.
pub fn make_folder(folder: &Path) -> Result<(), FileError> {
    if folder.is_dir() {
        return Ok(());
    }
    let above = parent(folder);
    if above != folder {
        make_folder(&above)?;
    }
    match fs::DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(at(folder)(error)),
        _ => sync_folder(&above),
    }
}

/// Creates a folder that must not exist yet, in one that exists.
///
/// # Errors
/// The folder exists, or cannot be created.
pub fn make_new_folder(folder: &Path) -> Result<(), FileError> {
    let made = fs::DirBuilder::new().mode(0o700).create(folder);
    made.map_err(at(folder))?;
    sync_folder(&parent(folder))
}

/// Creates or replaces a file atomically. `mode` applies from its first byte.
///
/// # Errors
/// The previous file is unchanged, unless only flushing its folder failed.
pub fn write(path: &Path, contents: &[u8], mode: u32) -> Result<(), FileError> {
    Draft::write(path, contents, mode)?.publish()
}

/// A file that is written and flushed beside the one that it will replace, so that publishing it needs no disk space.
/// Dropping it without publishing deletes it: on a full disk the next attempt needs the space.
#[derive(Debug)]
pub struct Draft {
    draft: PathBuf,
    path: PathBuf,
}

impl Draft {
    /// Writes the draft of `path`.
    ///
    /// # Errors
    /// The draft cannot be written; it is deleted.
    pub fn write(path: &Path, contents: &[u8], mode: u32) -> Result<Self, FileError> {
        // The whole name is kept: `a.crt` and `a.key` have drafts of their own.
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".draft");
        let written = Self {
            draft: path.with_file_name(name),
            path: path.to_owned(),
        };
        let _none = fs::remove_file(&written.draft);
        create(&written.draft, contents, mode).map_err(at(path))?;
        Ok(written)
    }

    /// Replaces the file by the draft.
    ///
    /// # Errors
    /// The previous file is unchanged, unless only flushing its folder failed.
    pub fn publish(self) -> Result<(), FileError> {
        data_file::rename(&self.draft, &self.path).map_err(at(&self.path))?;
        // Without flushing the folder, a power failure may restore the old file.
        sync_folder(&parent(&self.path))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A published draft no longer exists.
        let _gone = fs::remove_file(&self.draft);
    }
}

/// Writes a file that must not exist yet, so that a key is never overwritten.
///
/// # Errors
/// The file exists, or cannot be written.
pub fn write_new(path: &Path, contents: &[u8], mode: u32) -> Result<(), FileError> {
    create(path, contents, mode).map_err(at(path))?;
    sync_folder(&parent(path))
}

fn create(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let file = DataFile::open(path, Access::CreateNew(mode))?;
    file.write_all_at(contents, 0)?;
    file.sync_all()
}

/// The content of a file of at most `bytes_max` bytes. It may be a key, so it is overwritten when dropped.
///
/// # Errors
/// The file cannot be read, or is longer.
pub fn read(path: &Path, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let read = || {
        let file = DataFile::open(path, Access::Read)?;
        let length = usize::try_from(file.size()?).unwrap_or(usize::MAX);
        // A growing buffer would leave copies of a key in memory. A pipe has no length, but no key comes from one.
        let mut bytes = Zeroizing::new(Vec::with_capacity(length.min(bytes_max) + 1));
        let bound = u64::try_from(bytes_max).unwrap_or(u64::MAX);
        file.take(bound.saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() > bytes_max {
            let what = format!("file is larger than {bytes_max} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
        }
        Ok(bytes)
    };
    read().map_err(at(path))
}

/// [`read`] for a text file in any encoding that [`text::decode`] supports.
///
/// # Errors
/// The file cannot be read, is longer, or is not a text.
pub fn read_text(path: &Path, bytes_max: usize) -> Result<Zeroizing<String>, FileError> {
    let bytes = read(path, bytes_max)?;
    text::decode(&bytes)
        .map_err(|error| at(path)(io::Error::new(io::ErrorKind::InvalidData, error)))
}

/// The start of every section of a PEM file.
pub const PEM_BEGIN: &str = "-----BEGIN ";

/// [`read`] that converts PEM texts to UTF-8 and returns other content unchanged.
///
/// # Errors
/// The file cannot be read, or is longer.
pub fn read_pem_or_der(path: &Path, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, FileError> {
    let bytes = read(path, bytes_max)?;
    Ok(match text::decode(&bytes) {
        Ok(text) if text.contains(PEM_BEGIN) => Zeroizing::new(text.as_bytes().to_vec()),
        _ => bytes,
    })
}

/// The lock of a folder, which is released when this is dropped.
///
/// It is released explicitly: a process that is being started has a copy of the file for a moment, and closing the file
/// here would leave the folder locked until then.
#[derive(Debug)]
pub struct FolderLock(fs::File);

impl Deref for FolderLock {
    type Target = fs::File;

    fn deref(&self) -> &fs::File {
        &self.0
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // If this fails, the lock ends with the file.
        let _ended = self.0.unlock();
    }
}

/// Locks a folder. `None` if another process holds the lock.
///
/// # Errors
/// The folder cannot be read.
pub fn lock_folder(folder: &Path) -> Result<Option<FolderLock>, FileError> {
    let file = fs::File::open(folder).map_err(at(folder))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(fs::TryLockError::WouldBlock) => return Ok(None),
        Err(fs::TryLockError::Error(source)) => return Err(at(folder)(source)),
    }
    // Meanwhile the folder may have been renamed, and replaced by another one.
    let now = fs::metadata(folder).map_err(at(folder))?;
    let held = file.metadata().map_err(at(folder))?;
    Ok((now.ino() == held.ino() && now.dev() == held.dev()).then_some(FolderLock(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that is being started has such a copy.
    #[test]
    fn released_folder_can_be_locked_although_its_file_has_a_copy() {
        let folder = tempfile::tempdir().unwrap();
        let lock = lock_folder(folder.path()).unwrap().unwrap();
        let _copy = lock.try_clone().unwrap();
        assert!(lock_folder(folder.path()).unwrap().is_none());
        drop(lock);
        assert!(lock_folder(folder.path()).unwrap().is_some());
    }
}
