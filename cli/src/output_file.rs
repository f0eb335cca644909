//! Writes a command's result to a file that other programs read, such as a revocation list.

use std::{
    fs,
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, fchown},
    path::Path,
};

use tempfile::NamedTempFile;

use crate::{error::CliError, exit::Exit, explain};

/// Writes a file. An existing one is replaced atomically and keeps its owner and mode, so that a full disk does not destroy it.
/// Links, devices, mounted files, files with an ACL or label, and files that the user cannot replace are written in place.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    let existing = fs::symlink_metadata(path).ok();
    let has_attributes = rustix::fs::listxattr_query(path).is_ok_and(|bytes| bytes > 0);
    let existing = existing.filter(|file| file.is_file() && file.nlink() == 1 && !has_attributes);
    let written = match existing.map(|file| replace(path, &file, bytes)) {
        Some(Err(error)) if forbids_replacing(&error) => fs::write(path, bytes),
        Some(replaced) => replaced,
        None => fs::write(path, bytes),
    };
    written.map_err(|error| unwritten(path, &error))
}

/// The error for a file or folder that cannot be written.
pub(crate) fn unwritten(path: &Path, error: &io::Error) -> CliError {
    let what = format!("{} cannot be written", path.display());
    CliError::new(&explain::OUTPUT, Exit::Failed, what).because(error)
}

fn replace(path: &Path, existing: &fs::Metadata, bytes: &[u8]) -> io::Result<()> {
    let mut draft = NamedTempFile::new_in(path.with_file_name("."))?;
    fchown(&draft, Some(existing.uid()), Some(existing.gid()))?;
    draft.as_file().set_permissions(existing.permissions())?;
    draft.write_all(bytes)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    Ok(())
}

fn forbids_replacing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::ResourceBusy
            | ErrorKind::InvalidInput
            | ErrorKind::Unsupported
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn reader_keeps_the_old_content_and_the_file_its_mode() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lists.pem");
        write(&path, b"old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let reader = fs::File::open(&path).unwrap();
        write(&path, b"new").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn links_are_followed() {
        let folder = tempfile::tempdir().unwrap();
        let [file, soft, hard] = ["file", "soft", "hard"].map(|name| folder.path().join(name));
        write(&file, b"old").unwrap();
        symlink(&file, &soft).unwrap();
        fs::hard_link(&file, &hard).unwrap();
        for (link, text) in [(soft, b"soft"), (hard, b"hard")] {
            write(&link, text).unwrap();
            assert_eq!(fs::read(&file).unwrap(), text);
        }
    }
}
