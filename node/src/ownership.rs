//! Ownership of the files in a data folder. A node runs as a separate user, but root may work in its folder while it is
//! stopped. New files of root get the folder's owner, because otherwise the node could not start again.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};

use caxton_files::full_disk::is_caused_by;
use caxton_store::DATABASE_FILE;
use rustix::{
    fs::{CWD, Dir, Mode, OFlags, openat},
    process::{getegid, geteuid},
};

use crate::parts::StartNodeError;

/// Maximum depth of folders; a data folder has three levels.
const DEPTH_MAX: usize = 8;
/// Files that an error names; further ones are counted.
const NAMED_MAX: usize = 3;

/// When dropped, gives files that root created in a folder to the folder's owner.
#[derive(Debug)]
#[must_use = "files change their owner when this is dropped, which must be after the work"]
pub struct Handover {
    folder: PathBuf,
    /// User and group; `None` if there is nothing to do.
    owner: Option<(u32, u32)>,
}

impl Handover {
    /// For work in `folder`, which may not exist yet: then the owner is that of the data folder around it.
    pub fn of(folder: &Path) -> Self {
        let owner = if geteuid().is_root() {
            owner(folder)
        } else {
            None
        };
        Self {
            folder: folder.to_owned(),
            owner,
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        let Some((user, group)) = self.owner else {
            return;
        };
        if !self.folder.exists() {
            return;
        }
        let mut give = |file: &File| fchown(file, Some(user), Some(group));
        if let Err(error) = walk(&self.folder, 0, &mut give) {
            let folder = self.folder.display();
            tracing::warn!(%folder, %error, "cannot give files of root to the owner of the folder");
        }
    }
}

/// The owner of a folder, or of the data folder around it. `None` if that is root.
fn owner(folder: &Path) -> Option<(u32, u32)> {
    let folder = std::path::absolute(folder).ok()?;
    let is_data = |above: &&Path| above.join(DATABASE_FILE).exists() || above.join("pki").exists();
    let mut candidates = std::iter::once(folder.as_path())
        .filter(|folder| folder.exists())
        .chain(folder.ancestors().skip(1).filter(is_data));
    candidates.find_map(|folder| {
        let metadata = fs::metadata(folder).ok()?;
        (metadata.uid() != 0).then(|| (metadata.uid(), metadata.gid()))
    })
}

/// Calls `take` with `folder` and every folder and file in it that belongs to `user`, opened.
///
/// SECURITY: the owner of the folder can put anything into it, and root must give away nothing else. So each name is
/// opened relative to its folder, symbolic links are not followed, and files with several hard links are skipped,
/// because one may be a file of root elsewhere.
fn walk(folder: &Path, user: u32, take: &mut dyn FnMut(&File) -> io::Result<()>) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let opened = openat(CWD, folder, flags, Mode::empty())?;
    visit(&File::from(opened), user, DEPTH_MAX, take)
}

fn visit(
    file: &File,
    user: u32,
    depth: usize,
    take: &mut dyn FnMut(&File) -> io::Result<()>,
) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.is_dir() && depth > 0 {
        for entry in Dir::read_from(file)? {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            // Opening pipes and devices must not block. Entries that were deleted meanwhile are skipped.
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let Ok(inner) = openat(file, name, flags, Mode::empty()) else {
                continue;
            };
            visit(&File::from(inner), user, depth - 1, take)?;
        }
    }
    let is_plain = metadata.is_dir() || (metadata.is_file() && metadata.nlink() == 1);
    if is_plain && metadata.uid() == user {
        take(file)
    } else {
        Ok(())
    }
}

/// Adds to a start error about missing permissions the files that belong to another user, and the fix.
pub(crate) fn explain(error: StartNodeError, data: &Path) -> StartNodeError {
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    match is_denied(&error).then(|| foreign(data, user)) {
        Some(found) if !found.is_empty() => StartNodeError::Foreign {
            what: named(&found),
            fix: chown_command(data, user, group),
            source: Box::new(error),
        },
        Some(_) | None => error,
    }
}

fn is_denied(error: &StartNodeError) -> bool {
    is_caused_by(error, |error| {
        error.kind() == io::ErrorKind::PermissionDenied
    })
}

/// Files and folders in `data` that do not belong to `user`, including unreadable ones.
fn foreign(data: &Path, user: u32) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // systemd makes the state folder a symbolic link that belongs to root. Check the folder behind it.
    let data = fs::canonicalize(data).unwrap_or_else(|_unreadable| data.to_owned());
    let mut folders = vec![(data, DEPTH_MAX)];
    while let Some((folder, depth)) = folders.pop() {
        let is_foreign =
            |path: &Path| fs::symlink_metadata(path).is_ok_and(|found| found.uid() != user);
        if is_foreign(&folder) {
            found.push(folder.clone());
        }
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() && depth > 0 => folders.push((entry.path(), depth - 1)),
                _ if is_foreign(&entry.path()) => found.push(entry.path()),
                _ => {}
            }
        }
    }
    found.sort();
    found
}

fn named(files: &[PathBuf]) -> String {
    let names = files.iter().take(NAMED_MAX);
    let names: Vec<String> = names.map(|path| format!("`{}`", path.display())).collect();
    match files.len().saturating_sub(NAMED_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// The shell command that changes the owner. `chown -R` does not follow a symbolic link that it is given, which a state
/// folder of systemd is, so the command has the resolved path.
fn chown_command(data: &Path, user: u32, group: u32) -> String {
    let data = fs::canonicalize(data).unwrap_or_else(|_unreadable| data.to_owned());
    let quoted = data.display().to_string().replace('\'', r"'\''");
    format!("sudo chown -R {user}:{group} '{quoted}'")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use caxton_testing::needs;

    use super::*;

    const USER: u32 = 61_234;

    fn owner_of(path: &Path) -> u32 {
        fs::symlink_metadata(path).unwrap().uid()
    }

    #[test]
    fn only_files_in_the_data_folder_change_their_owner() {
        needs!(Root);
        let around = tempfile::tempdir().unwrap();
        let (data, outside) = (around.path().join("data"), around.path().join("outside"));
        fs::create_dir(&data).unwrap();
        fs::write(&outside, b"root's own").unwrap();
        fs::write(data.join(DATABASE_FILE), b"").unwrap();
        chown(&data, Some(USER), Some(USER)).unwrap();
        let made = Handover::of(&data.join("pki/ca"));
        fs::create_dir_all(data.join("pki/ca")).unwrap();
        fs::write(data.join("pki/ca/ca.json"), b"{}").unwrap();
        drop(made);
        assert_eq!(owner_of(&data.join("pki/ca")), USER);
        assert_eq!(owner_of(&data.join("pki/ca/ca.json")), USER);
        // Links with which the folder's owner may refer to files of root.
        fs::hard_link(&outside, data.join("hard")).unwrap();
        symlink(&outside, data.join("soft")).unwrap();
        drop(Handover::of(&data));
        assert_eq!(owner_of(&data.join(DATABASE_FILE)), USER);
        assert_eq!(owner_of(&outside), 0);
    }

    #[test]
    fn folder_of_root_keeps_its_owner() {
        needs!(Root);
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Handover::of(&folder.path().join("new/ca")).owner, None);
    }

    #[test]
    fn foreign_files_are_reported_with_the_command_that_fixes_them() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("it's data");
        fs::create_dir(&data).unwrap();
        for name in ["a", "b", "c", "d"] {
            fs::write(data.join(name), b"").unwrap();
        }
        let own = owner_of(&data);
        assert_eq!(foreign(&data, own), Vec::<PathBuf>::new());
        // For another user, all files here are foreign.
        let found = foreign(&data, own + 1);
        assert_eq!(found.len(), 5);
        assert!(
            named(&found).ends_with("b` and 2 more"),
            "{}",
            named(&found)
        );
        let fix = chown_command(&data, 7, 8);
        assert!(fix.starts_with("sudo chown -R 7:8 '/"), "{fix}");
        assert!(fix.ends_with(r"/it'\''s data'"), "{fix}");
    }

    #[test]
    fn link_to_the_data_folder_may_belong_to_root() {
        needs!(Root);
        let around = tempfile::tempdir().unwrap();
        let (data, link) = (around.path().join("private"), around.path().join("data"));
        fs::create_dir(&data).unwrap();
        chown(&data, Some(USER), Some(USER)).unwrap();
        symlink(&data, &link).unwrap();
        assert_eq!(foreign(&link, USER), Vec::<PathBuf>::new());
    }

    #[test]
    fn only_permission_errors_are_attributed_to_file_owners() {
        let error = |kind: io::ErrorKind| StartNodeError::Data {
            path: "/data".into(),
            source: kind.into(),
        };
        assert!(is_denied(&error(io::ErrorKind::PermissionDenied)));
        assert!(!is_denied(&error(io::ErrorKind::StorageFull)));
    }
}
