//! Reads files with a size limit, and creates new files without overwriting existing ones.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use crate::{error::CliError, exit::Exit, explain, node::text};

/// Maximum size of files with keys, tokens and log heads, which have a few lines.
pub(crate) const LINES_BYTES_MAX: usize = 64 << 10;

/// The largest message that a node can be set to accept.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The same for a program, and for the body of a request.
pub(crate) const BODY_BYTES_MAX: usize = 256 << 20;

/// Reads a file of at most `bytes_max`, even if it is a pipe or grows while it is read.
pub(crate) fn read(path: &Path, bytes_max: usize) -> Result<Vec<u8>, CliError> {
    let read = || {
        let file = fs::File::open(path)?;
        let length = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
        read_bounded(file, length, bytes_max)
    };
    read().map_err(|error| unreadable(path, &error))
}

/// Reads at most `bytes_max` to their end. With the right `length` it allocates once: a growing buffer would leave copies of a
/// key in memory.
pub(crate) fn read_bounded(
    from: impl io::Read,
    length: usize,
    bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let too_large = || io::Error::other(format!("the file has more than {bytes_max} bytes"));
    if length > bytes_max {
        return Err(too_large());
    }
    let mut bytes = Vec::with_capacity(length.saturating_add(1));
    let mut from = from.take(u64::try_from(bytes_max).unwrap_or(u64::MAX));
    // A pipe has no length. Doubling the buffer up to the limit would need twice the limit.
    let first = length.max(1 << 20);
    if from
        .by_ref()
        .take(first as u64 + 1)
        .read_to_end(&mut bytes)?
        > first
    {
        bytes.try_reserve_exact(bytes_max - bytes.len())?;
        from.read_to_end(&mut bytes)?;
    }
    // Read apart, so that one more byte does not double the buffer.
    if bytes.len() == bytes_max && io::copy(&mut from.into_inner().take(1), &mut io::sink())? > 0 {
        return Err(too_large());
    }
    Ok(bytes)
}

/// Reads a text file in any common encoding, also with a size limit.
pub(crate) fn read_text(path: &Path, bytes_max: usize) -> Result<String, CliError> {
    let text = text::decode(&read(path, bytes_max)?).map_err(|error| unreadable(path, &error))?;
    Ok(text.to_string())
}

/// A newly created file.
#[derive(Debug)]
pub(super) struct NewFile<'a> {
    path: &'a Path,
    file: fs::File,
}

impl<'a> NewFile<'a> {
    /// Creates the file; fails if the path exists.
    pub(super) fn create(path: &'a Path, mode: u32) -> Result<Self, CliError> {
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create_new(true).mode(mode).open(path);
        let file = file.map_err(|error| unwritable(path, &error))?;
        Ok(Self { path, file })
    }

    /// Writes the contents and flushes them to disk. After a failure the file is removed, so that it cannot be mistaken for complete.
    pub(super) fn write(mut self, contents: &[u8]) -> Result<(), CliError> {
        let written = self.file.write_all(contents);
        let Err(error) = written.and_then(|()| self.file.sync_all()) else {
            return Ok(());
        };
        let path = self.path;
        self.remove();
        Err(unwritable(path, &error))
    }

    /// Removes the file, if there is nothing to write.
    pub(super) fn remove(self) {
        // An empty file does no harm, and the caller reports why there was nothing to write.
        let _removed = fs::remove_file(self.path);
    }
}

/// The error of a file that cannot be read.
pub(crate) fn unreadable(path: &Path, error: &dyn std::error::Error) -> CliError {
    let what = format!("`{}` cannot be read", path.display());
    CliError::new(&explain::INPUT, Exit::Usage, what).because(error)
}

fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let what = format!("`{}` cannot be written", path.display());
    CliError::new(&explain::INPUT, Exit::Usage, what).because(error)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn files_over_the_size_limit_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        fs::write(&file, [b'x'; 11]).unwrap();
        assert_eq!(read(&file, 11).unwrap().len(), 11);
        let error = read(&file, 10).unwrap_err();
        assert_eq!(error.exit, Exit::Usage);
        assert_eq!(error.why, ["the file has more than 10 bytes"]);
        // Reports no size and never ends.
        assert!(read(Path::new("/dev/zero"), 10).is_err());
        assert!(read(&folder.path().join("absent"), 10).is_err());
    }

    #[test]
    fn files_that_are_not_text_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("text");
        fs::write(&file, [0xff]).unwrap();
        assert_eq!(read_text(&file, 10).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn new_files_never_overwrite_existing_ones() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        let new = NewFile::create(&file, 0o600).unwrap();
        new.write(b"cxk_1\n").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"cxk_1\n");
        let mode = fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(NewFile::create(&file, 0o600).is_err());
        assert_eq!(fs::read(&file).unwrap(), b"cxk_1\n");
        let other = folder.path().join("other");
        NewFile::create(&other, 0o600).unwrap().remove();
        assert!(!other.exists());
    }
}
