//! Writes a command's result to a file that the user names, such as a revocation list.

use std::{fs, io, path::Path};

use crate::{error::CliError, exit::Exit, explain};

/// Writes a file in place, as a shell's `>` does, so a failure can leave it incomplete.
///
/// Replacing it atomically would lose its owner, ACL and label, detach its links and bind mounts, and ignore that it is read-only.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    fs::write(path, bytes).map_err(|error| unwritten(path, &error))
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
        let reader = fs::File::open(&path).unwrap();
        write(&path, b"new").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "new");
    }
}
