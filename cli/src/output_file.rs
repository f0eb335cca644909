//! Writes a command's result to a file that the user names, such as a revocation list.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::FileExt as _,
    path::Path,
};

use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
    process::{Resource, getrlimit},
};

use crate::{error::CliError, exit::Exit, explain};

/// Writes a file completely, or leaves the path as it was.
///
/// An existing file is written in place, after the space for all of it is reserved. Renaming a new file over it would lose its
/// owner, ACL and label, and leave the old revocation lists in its links and in the containers that have mounted it.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let written = match fs::metadata(path) {
        Ok(found) if found.is_file() => overwrite(path, bytes),
        // A pipe or a device has no contents to keep.
        Ok(_) => fs::write(path, bytes),
        Err(_absent) => create(path, bytes),
    };
    written.map_err(|error| unwritten(path, &error))
}

fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    let written = reserve(&file, bytes.len()).and_then(|()| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    if written.is_err() {
        // The path can be a link, which stays.
        let _removed = fs::canonicalize(path).and_then(fs::remove_file);
    }
    written
}

fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let (old_length, new_length) = (file.metadata()?.len(), bytes.len() as u64);
    let mut overwritten = Vec::new();
    (&file).take(new_length).read_to_end(&mut overwritten)?;
    reserve(&file, bytes.len())?;
    // Some file systems cannot reserve space, or report a full disk only now.
    if let Err(error) = file.write_all_at(bytes, 0).and_then(|()| file.sync_all()) {
        let _shortened = file.set_len(old_length);
        let _restored = file.write_all_at(&overwritten, 0);
        return Err(error);
    }
    file.set_len(new_length)?;
    file.sync_all()
}

/// Reserves disk space for the first `length` bytes of a file, and does not change its contents.
fn reserve(file: &File, length: usize) -> io::Result<()> {
    let length = length as u64;
    // A write beyond `ulimit -f` would end the process, with half of the file written.
    if getrlimit(Resource::Fsize)
        .current
        .is_some_and(|limit| limit < length)
    {
        return Err(Errno::FBIG.into());
    }
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, length) {
        Err(full @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) => Err(full.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The error for a file or folder that cannot be written.
pub(crate) fn unwritten(path: &Path, error: &io::Error) -> CliError {
    let what = format!("{} cannot be written", path.display());
    let failed = CliError::new(&explain::OUTPUT, Exit::Failed, what).because(error);
    match error.kind() {
        io::ErrorKind::NotFound => failed.fix("create its folder, or write to another place"),
        io::ErrorKind::IsADirectory => failed.fix("name a file, not a folder"),
        _ => failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_path_is_not_taken_for_a_full_disk() {
        let folder = tempfile::tempdir().unwrap();
        let error = write(&folder.path().join("missing/lists.pem"), b"").unwrap_err();
        assert!(error.fix[0].to_string().starts_with("create its folder"));
        let error = write(folder.path(), b"").unwrap_err();
        assert!(error.fix[0].to_string().starts_with("name a file"));
    }

    /// An open file refers to the inode, as a bind mount does.
    #[test]
    fn existing_file_is_written_in_place() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lists.pem");
        write(&path, b"old and longer").unwrap();
        let reader = File::open(&path).unwrap();
        write(&path, b"new").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "new");
    }
}
