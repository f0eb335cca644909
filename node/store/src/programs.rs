//! Programs as files: `programs/<hash>.wasm` in the data folder, named by the hash of their content.
//!
//! A program is kept while an agent uses it, and for a while after its last request, which is the modification time of
//! the file. So a deployer has that time to use a program in an agent's record, even across restarts, and no lease is
//! needed.
//!
//! SECURITY: paths are made only from a [`Digest`], and content that does not match its hash is never returned.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use caxton_actors::ports::Digest;
use caxton_files::{
    Access, DataFile, data_file, durable,
    encryption::damaged_at,
    full_disk::{RESERVE_BYTES, has_less},
};
use sha2::{Digest as _, Sha256};

use super::file::{FILE_MODE, FOLDER_MODE};

const FOLDER: &str = "programs";
const SUFFIX: &str = ".wasm";
const DRAFT_SUFFIX: &str = ".tmp";

/// A program cannot be stored or read. Others are not affected.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    /// No program with this hash is stored.
    #[error("program `{0}` is not in the store")]
    Unknown(Digest),
    /// The content of the file does not match the hash in its name.
    #[error("`{path}` is damaged: deploy the program again, or restore the file from a backup")]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The file or the folder cannot be read or written.
    #[error("cannot access program file `{path}`")]
    Io {
        /// The file, or the folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The hash of a program's bytes.
#[must_use]
pub(super) fn digest(bytes: &[u8]) -> Digest {
    Digest(Sha256::digest(bytes).into())
}

/// The folder of programs.
#[derive(Debug)]
pub(super) struct ProgramFolder {
    folder: PathBuf,
    drafts: AtomicU64,
    /// Locked while a program is marked as requested, and while an unused one is removed.
    marking: Mutex<()>,
}

impl ProgramFolder {
    /// Opens the folder inside `data`, creates it if necessary, and removes drafts that a crash left.
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        let folder = data.join(FOLDER);
        DirBuilder::new()
            .recursive(true)
            .mode(FOLDER_MODE)
            .create(&folder)?;
        durable::sync_folder(data).map_err(|error| error.source)?;
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.to_string_lossy().ends_with(DRAFT_SUFFIX) {
                fs::remove_file(path)?;
            }
        }
        Ok(Self {
            folder,
            drafts: AtomicU64::new(0),
            marking: Mutex::new(()),
        })
    }

    /// Stores a program, once.
    pub(super) fn put(&self, bytes: &[u8], now: SystemTime) -> Result<Digest, ProgramError> {
        let digest = digest(bytes);
        self.mark(digest, now)?;
        match self.get(digest) {
            Ok(_) => return Ok(digest),
            Err(ProgramError::Unknown(_) | ProgramError::Damaged { .. }) => {}
            Err(error @ ProgramError::Io { .. }) => return Err(error),
        }
        let number = self.drafts.fetch_add(1, Ordering::Relaxed);
        let draft = self.folder.join(format!("{number}{DRAFT_SUFFIX}"));
        let kept = self.write(&draft, &self.path(digest), bytes, now);
        kept.map_err(|source| {
            // If this fails, opening the folder will remove the draft.
            let _ = fs::remove_file(&draft);
            ProgramError::Io {
                path: self.path(digest),
                source,
            }
        })?;
        Ok(digest)
    }

    fn write(&self, draft: &Path, path: &Path, bytes: &[u8], now: SystemTime) -> io::Result<()> {
        let needed = RESERVE_BYTES.saturating_add(bytes.len() as u64);
        if has_less(&self.folder, needed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = DataFile::open(draft, Access::CreateNew(FILE_MODE))?;
        file.write_all_at(bytes, 0)?;
        file.set_modified(now)?;
        file.sync_all()?;
        data_file::rename(draft, path)?;
        durable::sync_folder(&self.folder).map_err(|error| error.source)
    }

    /// The content of a program.
    pub(super) fn get(&self, wanted: Digest) -> Result<Vec<u8>, ProgramError> {
        let path = self.path(wanted);
        match data_file::read(&path) {
            Ok(bytes) if digest(&bytes) == wanted => Ok(bytes),
            Ok(_) => Err(ProgramError::Damaged { path }),
            Err(error) if damaged_at(&error).is_some() => Err(ProgramError::Damaged { path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(ProgramError::Unknown(wanted))
            }
            Err(source) => Err(ProgramError::Io { path, source }),
        }
    }

    /// The digests of all stored programs, sorted. Files with other names are ignored.
    pub(super) fn list(&self) -> Result<Vec<Digest>, ProgramError> {
        let list = || -> io::Result<Vec<Digest>> {
            let mut found = Vec::new();
            for entry in fs::read_dir(&self.folder)? {
                found.extend(entry?.file_name().to_str().and_then(parse_name));
            }
            found.sort();
            Ok(found)
        };
        list().map_err(|source| ProgramError::Io {
            path: self.folder.clone(),
            source,
        })
    }

    /// The size of a program.
    pub(super) fn bytes(&self, digest: Digest) -> Result<u64, ProgramError> {
        let path = self.path(digest);
        let found = DataFile::open(&path, Access::Read);
        found
            .and_then(|file| file.size())
            .map_err(|source| ProgramError::Io { path, source })
    }

    /// Records that a program was requested `now`. Returns `false` if it is not stored.
    pub(super) fn mark(&self, digest: Digest, now: SystemTime) -> Result<bool, ProgramError> {
        let _marking = self.marking.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.path(digest);
        let file = OpenOptions::new().write(true).open(&path);
        match file.and_then(|file| file.set_modified(now)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(ProgramError::Io { path, source }),
        }
    }

    /// Removes a program that was last requested before `horizon`. Returns `false` if it was requested since, or
    /// does not exist.
    pub(super) fn remove_unused(
        &self,
        digest: Digest,
        horizon: SystemTime,
    ) -> Result<bool, ProgramError> {
        let _marking = self.marking.lock().unwrap_or_else(PoisonError::into_inner);
        let path = self.path(digest);
        let requested = fs::metadata(&path).and_then(|file| file.modified());
        match requested {
            Ok(requested) if requested < horizon => self.remove(digest),
            Ok(_) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(ProgramError::Io { path, source }),
        }
    }

    fn remove(&self, digest: Digest) -> Result<bool, ProgramError> {
        let path = self.path(digest);
        let removed = data_file::remove(&path).and_then(|()| File::open(&self.folder)?.sync_all());
        match removed {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(ProgramError::Io { path, source }),
        }
    }

    fn path(&self, Digest(bytes): Digest) -> PathBuf {
        let mut name = String::with_capacity(64 + SUFFIX.len());
        for byte in bytes {
            for half in [byte >> 4, byte & 15] {
                name.extend(char::from_digit(u32::from(half), 16));
            }
        }
        self.folder.join(name + SUFFIX)
    }
}

/// The digest in a file name, which must be exactly 64 lower-case digits and the suffix.
fn parse_name(name: &str) -> Option<Digest> {
    let digits = name.strip_suffix(SUFFIX)?.as_bytes();
    let mut bytes = [0; 32];
    if digits.len() != 64 {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
        *byte = (digit(*high)? << 4) | digit(*low)?;
    }
    Some(Digest(bytes))
}

const fn digit(letter: u8) -> Option<u8> {
    match letter {
        b'0'..=b'9' => Some(letter - b'0'),
        b'a'..=b'f' => Some(letter - b'a' + 10),
        _ => None,
    }
}
