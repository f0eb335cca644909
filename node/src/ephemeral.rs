//! The data folder of an ephemeral node, which is removed when the node stops. The next ephemeral node removes the
//! folder of one that was killed.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use caxton_store::{DATABASE_FILE, Store};
use rustix::process::geteuid;

/// The prefix of these folders' names.
pub(crate) const PREFIX: &str = "ephemeral-";
/// Attempts to remove a folder: a thread that still runs can create a file in it meanwhile.
const ATTEMPTS: usize = 5;

/// A folder that is removed with its content when this is dropped.
#[derive(Debug)]
pub(crate) struct Scratch {
    folder: PathBuf,
    /// Shows other nodes that this one runs. `None` on a file system without locks.
    _lock: Option<File>,
}

impl Scratch {
    pub(crate) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            _lock: lock(folder),
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let is_removed = |removed: io::Result<()>| match removed {
            Ok(()) => true,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        let mut attempts = (0..ATTEMPTS).map(|_| fs::remove_dir_all(&self.folder));
        if !attempts.any(is_removed) {
            let folder = self.folder.display();
            tracing::error!(%folder, "cannot remove the folder of this ephemeral node, which contains its keys: delete it");
        }
    }
}

fn lock(folder: &Path) -> Option<File> {
    let folder = File::open(folder).ok()?;
    folder.try_lock().ok()?;
    Some(folder)
}

/// Removes the folders of this user's killed ephemeral nodes, because they contain keys.
pub(crate) fn remove_abandoned(base: &Path) {
    for entry in fs::read_dir(base).into_iter().flatten().flatten() {
        let folder = entry.path();
        if entry
            .file_name()
            .as_encoded_bytes()
            .starts_with(PREFIX.as_bytes())
            && is_abandoned(&folder)
        {
            drop(Scratch::new(&folder));
            tracing::info!(folder = %folder.display(), "removed the folder of a killed ephemeral node");
        }
    }
}

fn is_abandoned(folder: &Path) -> bool {
    // SECURITY: in a shared folder such as /tmp, other users can create a link or a folder of this name.
    let is_own = fs::symlink_metadata(folder)
        .is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw());
    // A node that is just starting has no store yet; older versions lock only the store.
    is_own
        && lock(folder).is_some()
        && folder.join(DATABASE_FILE).exists()
        && !Store::is_in_use(folder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::data_folder;
    use caxton_config::{Flags, load};
    use caxton_environment::Environment;

    #[test]
    fn folder_is_removed_with_its_node() {
        let base = tempfile::TempDir::new().unwrap();
        let folder = base.path().join("ephemeral-1");
        fs::create_dir_all(folder.join("pki")).unwrap();
        fs::write(folder.join("pki/mesh.key.pem"), "key").unwrap();
        drop(Scratch::new(&folder));
        assert!(!folder.exists());
        drop(Scratch::new(&folder));
    }

    #[test]
    fn only_folders_of_killed_nodes_are_removed() {
        let base = tempfile::TempDir::new().unwrap();
        let made = |name: &str, with_store: bool| {
            let folder = base.path().join(name);
            fs::create_dir(&folder).unwrap();
            if with_store {
                fs::write(folder.join(DATABASE_FILE), "").unwrap();
            }
            folder
        };
        let killed = made("ephemeral-1", true);
        let kept = [
            made("ephemeral-2", true),
            made("ephemeral-3", true),
            made("ephemeral-4", false),
            made("other", true),
        ];
        let _runs = Scratch::new(&kept[0]);
        let older = File::open(kept[1].join(DATABASE_FILE)).unwrap();
        older.try_lock().unwrap();
        let variables = |name: &str| match name {
            "CAXTON_NODE_EPHEMERAL" => Some("true".to_owned()),
            "HOME" => Some("/nowhere".to_owned()),
            _ => None,
        };
        let mut config = load(&Flags::default(), &variables).unwrap().config;
        config.node.data = base.path().to_owned();
        data_folder(&config, &Environment::new()).unwrap();
        assert!(!killed.exists());
        assert!(kept.iter().all(|folder| folder.exists()), "{kept:?}");
    }
}
