//! A data folder that this process has unlocked: its keys, and its open files.

use std::{
    collections::HashMap,
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    DataKeys, KEYRING_FILE, Kek, UnlockError, keyring::Keyring, protected, sectors,
    shared::SharedFile,
};
use crate::durable::{self, at};

/// The unlocked folders, each with its path as it was given and without links. One is locked again when its [`Vault`] is dropped.
static UNLOCKED: Mutex<Vec<([PathBuf; 2], Weak<Vault>)>> = Mutex::new(Vec::new());

/// The largest private key has 7 KiB.
const KEY_BYTES_MAX: usize = 64 << 10;

/// Open files by device and inode.
pub(super) type OpenFiles = HashMap<(u64, u64), Weak<SharedFile>>;

/// The state of the encryption of a data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The number of the current data key, from 1.
    pub key: u32,
    /// When it was created.
    pub created: SystemTime,
    /// Whether files are being encrypted again with it.
    pub is_rotating: bool,
    /// Files that are known not to be encrypted yet.
    pub plain_files: usize,
    /// Whether the previous key-encryption key is still needed.
    pub needs_previous_kek: bool,
    /// Why the last maintenance failed.
    pub trouble: Option<String>,
}

/// What remains to be done in a folder.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) plain_files: usize,
    pub(super) needs_previous_kek: bool,
    pub(super) is_keyring_damaged: bool,
    pub(super) trouble: Option<String>,
}

/// An unlocked data folder.
#[derive(Debug)]
pub struct Vault {
    pub(super) folder: PathBuf,
    pub(super) kek: Kek,
    pub(super) keys: DataKeys,
    /// Locked while a file is opened, replaced or removed.
    open: Mutex<OpenFiles>,
    pub(super) pending: Mutex<Pending>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

pub(super) fn seconds(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// Whether a data folder needs a key-encryption key.
#[must_use]
pub fn is_encrypted(folder: &Path) -> bool {
    folder.join(KEYRING_FILE).exists()
}

impl Vault {
    /// Unlocks a data folder for this process with `kek`, or else with `previous`. Nothing is written.
    ///
    /// # Errors
    /// The keyring cannot be read, or belongs to neither key.
    pub fn unlock(
        folder: &Path,
        kek: Kek,
        previous: Option<&Kek>,
    ) -> Result<Arc<Self>, UnlockError> {
        let path = folder.join(KEYRING_FILE);
        let ((keyring, is_intact), needs_previous_kek) =
            match (Keyring::read(&path, &kek), previous) {
                (Err(UnlockError::WrongKey(_)), Some(previous)) => {
                    (Keyring::read(&path, previous)?, true)
                }
                (read, _) => (read?, false),
            };
        let vault = Arc::new(Self {
            folder: fs::canonicalize(folder).map_err(at(folder))?,
            kek,
            keys: DataKeys::new(keyring),
            open: Mutex::default(),
            pending: Mutex::new(Pending {
                plain_files: count_files(folder, false).map_err(at(folder))?,
                needs_previous_kek,
                is_keyring_damaged: !is_intact,
                trouble: None,
            }),
        });
        let mut unlocked = lock(&UNLOCKED);
        unlocked.retain(|(_, other)| other.strong_count() > 0);
        unlocked.push((
            [folder.to_owned(), vault.folder.clone()],
            Arc::downgrade(&vault),
        ));
        Ok(vault)
    }

    /// Creates the keyring of an existing data folder, unless it has one. From then on the folder needs `kek`.
    ///
    /// # Errors
    /// The keyring cannot be written, or the folder has lost the one that it had.
    pub fn create(folder: &Path, kek: &Kek, now: SystemTime) -> Result<(), UnlockError> {
        if is_encrypted(folder) {
            return Ok(());
        }
        Self::refuse_lost_keyring(folder)?;
        let path = folder.join(KEYRING_FILE);
        let draft = folder.join(format!("{KEYRING_FILE}.{}.draft", std::process::id()));
        let bytes = Keyring::generate(seconds(now)).and_then(|keyring| keyring.wrap(kek));
        let _none = fs::remove_file(&draft);
        let written = durable::write_new(&draft, &bytes.map_err(at(&path))?, 0o600);
        let created = written.and_then(|()| {
            match renameat_with(CWD, &draft, CWD, &path, RenameFlags::NOREPLACE) {
                // Another process was faster.
                Ok(()) | Err(rustix::io::Errno::EXIST) => durable::sync_folder(folder),
                Err(error) => Err(at(&path)(error.into())),
            }
        });
        let _gone = fs::remove_file(&draft);
        Ok(created?)
    }

    /// For a folder without a keyring. Otherwise its encrypted files would pass for damaged ones, and some would be discarded.
    ///
    /// # Errors
    /// The folder has encrypted files.
    pub fn refuse_lost_keyring(folder: &Path) -> Result<(), UnlockError> {
        match count_files(folder, true) {
            Ok(1..) => Err(UnlockError::Missing(folder.join(KEYRING_FILE))),
            // Whoever needs a file that cannot be read reports it.
            Ok(0) | Err(_) => Ok(()),
        }
    }

    /// The present state.
    #[must_use]
    pub fn status(&self) -> Status {
        let (keys, pending) = (self.keys.get(), lock(&self.pending));
        let created = UNIX_EPOCH.checked_add(Duration::from_secs(keys.current.created));
        Status {
            key: keys.current.id,
            created: created.unwrap_or(UNIX_EPOCH),
            is_rotating: keys.is_rotating,
            plain_files: pending.plain_files,
            needs_previous_kek: pending.needs_previous_kek,
            trouble: pending.trouble.clone(),
        }
    }

    /// The private keys of the node that fail their authentication.
    #[must_use]
    pub fn damaged_keys(&self) -> Vec<PathBuf> {
        let mut paths = protected::list(&self.folder).unwrap_or_default();
        paths.retain(|path| {
            let is_damaged = |error| sectors::damaged_at(&error).is_some();
            protected::is_key(path)
                && durable::read(path, KEY_BYTES_MAX).is_err_and(|error| is_damaged(error.source))
        });
        paths
    }

    /// The vault that encrypts the file with this path.
    pub(crate) fn of(path: &Path) -> Option<Arc<Self>> {
        if lock(&UNLOCKED).is_empty() {
            return None;
        }
        let resolved = fs::canonicalize(durable::parent(path)).ok();
        let resolved = resolved.map(|folder| folder.join(path.file_name().unwrap_or_default()));
        // A folder in the data folder may be a link to another disk, so the path is also compared as it is.
        let is_in = |folder: &PathBuf| {
            let mut paths = [Some(path), resolved.as_deref()].into_iter().flatten();
            paths.any(|path| path.strip_prefix(folder).is_ok_and(protected::is_protected))
        };
        let unlocked = lock(&UNLOCKED);
        let mut around = (unlocked.iter().rev()).filter(|(folders, _)| folders.iter().any(is_in));
        around.find_map(|(_, vault)| vault.upgrade())
    }

    /// Keeps others from opening, replacing and removing files.
    pub(super) fn open_files(&self) -> MutexGuard<'_, OpenFiles> {
        lock(&self.open)
    }

    /// Runs a change of names while no file is being replaced by its encrypted copy.
    pub(crate) fn change_names<T>(&self, change: impl FnOnce() -> T) -> T {
        let _open = self.open_files();
        change()
    }

    /// The shared state of the file that `open` opens.
    pub(crate) fn share(
        &self,
        open: impl FnOnce() -> io::Result<File>,
    ) -> io::Result<Arc<SharedFile>> {
        let mut files = self.open_files();
        let file = open()?;
        let identity = identity(&file.metadata()?);
        if let Some(shared) = files.get(&identity).and_then(Weak::upgrade) {
            return Ok(shared);
        }
        let shared = Arc::new(SharedFile::new(file, self.keys.clone())?);
        files.retain(|_, other| other.strong_count() > 0);
        files.insert(identity, Arc::downgrade(&shared));
        Ok(shared)
    }
}

/// Counts the protected files with content that are encrypted, or those that are plain.
pub(super) fn count_files(folder: &Path, encrypted: bool) -> io::Result<usize> {
    let mut count = 0;
    for path in protected::list(folder)? {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let is_counted = !sectors::is_new(&file)? && sectors::header(&file)?.is_some() == encrypted;
        count += usize::from(is_counted);
    }
    Ok(count)
}
