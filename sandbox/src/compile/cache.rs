//! The cache of compiled programs: one file each, named by the program's digest and by a hash of what its code
//! depends on (wasmtime's version, settings and this processor). A damaged or foreign file counts as
//! absent, and the program is compiled again.
//!
//! The folder is bounded: least recently used programs are evicted and compiled again if needed.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File};
use std::hash::{Hash, Hasher};
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use caxton_files::{Access, DataFile, data_file};
use sha2::{Digest as _, Sha256};

use crate::artifact::{About, Artifact, FORMAT};
use crate::clock;
use caxton_capabilities::Digest;

/// The extension of compiled programs.
const SUFFIX: &str = "caxton";
/// Interpreters whose last programs are remembered.
const BASES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Cache {
    folder: PathBuf,
    bytes_max: u64,
    /// A hash of everything that the code depends on.
    fit: String,
    next: AtomicU64,
    /// For the bytes before an argument, the last program that has them. The newest is first.
    bases: Mutex<VecDeque<(Digest, Digest)>>,
}

/// A hasher whose result does not change with the release of the Rust compiler.
struct Fit(Sha256);

impl Hasher for Fit {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
    fn finish(&self) -> u64 {
        let hash: [u8; 32] = self.0.clone().finalize().into();
        let first = hash.first_chunk::<8>().copied().unwrap_or_default();
        u64::from_be_bytes(first)
    }
}

impl Cache {
    /// Opens the folder, or creates it with access only for this user.
    pub(crate) fn open(
        folder: PathBuf,
        bytes_max: u64,
        engine: &wasmtime::Engine,
    ) -> std::io::Result<Self> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&folder)?;
        // SECURITY: these files are loaded as machine code. If other users could write to the folder, its
        // contents are deleted, because their hashes do not prove the origin.
        let mode = fs::metadata(&folder)?.permissions().mode();
        if mode & 0o022 != 0 {
            tracing::warn!(folder = %folder.display(), "program cache emptied: other users could write to it");
            for entry in fs::read_dir(&folder)? {
                fs::remove_file(entry?.path())?;
            }
        }
        if mode & 0o077 != 0 {
            fs::set_permissions(&folder, fs::Permissions::from_mode(0o700))?;
        }
        // Incomplete files of a process that was killed while writing. No other process uses this cache.
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "part")
            {
                fs::remove_file(path)?;
            }
        }
        let mut fit = Fit(Sha256::new());
        engine.precompile_compatibility_hash().hash(&mut fit);
        // Programs that were accepted under other rules or another contract are checked again.
        (
            FORMAT,
            env!("CARGO_PKG_VERSION"),
            include_str!("../../wit/agent.wit"),
        )
            .hash(&mut fit);
        let cache = Self {
            folder,
            bytes_max,
            fit: format!("{:016x}", fit.finish()),
            next: AtomicU64::new(0),
            bases: Mutex::default(),
        };
        // Programs compiled by another version or for another machine cannot be used.
        for entry in fs::read_dir(&cache.folder)? {
            let path = entry?.path();
            let is_code = path
                .extension()
                .is_some_and(|extension| extension == SUFFIX);
            if is_code && cache.digest_of(&path).is_none() {
                fs::remove_file(path)?;
            }
        }
        cache.trim(None);
        Ok(cache)
    }

    /// The cached programs, in no particular order.
    pub(crate) fn list(&self) -> std::io::Result<Vec<Digest>> {
        let entries = fs::read_dir(&self.folder)?;
        let paths = entries.flatten().map(|entry| entry.path());
        Ok(paths.filter_map(|path| self.digest_of(&path)).collect())
    }

    /// The digest in the name of a valid file; `None` for other files.
    fn digest_of(&self, path: &Path) -> Option<Digest> {
        let name = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
        let (digest, fit) = name.strip_suffix('.')?.split_once('-')?;
        Digest::from_hex(digest).filter(|_| fit == self.fit)
    }

    /// Evicts the least recently used programs until the folder is within its limit; never `new`.
    fn trim(&self, new: Option<Digest>) {
        let Ok(entries) = fs::read_dir(&self.folder) else {
            return;
        };
        let mut files: Vec<_> = entries
            .flatten()
            .filter_map(|entry| {
                let digest = self.digest_of(&entry.path())?;
                let about = entry.metadata().ok()?;
                Some((about.modified().ok()?, about.len(), digest))
            })
            .collect();
        files.sort_unstable_by_key(|(used, ..)| *used);
        let mut bytes: u64 = files.iter().map(|(_, bytes, _)| *bytes).sum();
        for (_, length, digest) in files {
            if bytes <= self.bytes_max {
                return;
            }
            // A file that cannot be removed now is tried again with the next program.
            if Some(digest) != new && self.forget(digest).is_ok() {
                bytes = bytes.saturating_sub(length);
            }
        }
    }

    pub(crate) fn path(&self, digest: Digest) -> PathBuf {
        self.folder
            .join(format!("{}-{}.{SUFFIX}", digest.to_hex(), self.fit))
    }

    /// The file and description of a cached program; `None` if it is missing or damaged.
    pub(crate) fn find(&self, digest: Digest) -> Option<(PathBuf, About)> {
        let path = self.path(digest);
        let bytes = data_file::read(&path).ok()?;
        match Artifact::read(&bytes) {
            Ok(artifact) if artifact.about.digest == digest => {
                // Records the time of use. If that fails, the program may be evicted earlier.
                let _noted = File::open(&path).and_then(|file| file.set_modified(clock::wall()));
                Some((path, artifact.about))
            }
            _ => {
                tracing::warn!(program = %digest, "cached program is damaged and will be compiled again");
                None
            }
        }
    }

    /// Removes a program; `false` if it was not cached.
    pub(crate) fn forget(&self, digest: Digest) -> std::io::Result<bool> {
        match data_file::remove(&self.path(digest)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn bases(&self) -> MutexGuard<'_, VecDeque<(Digest, Digest)>> {
        self.bases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Copies the machine code of a cached program that differs only in its argument. Returns `None` on a cache miss.
    pub(crate) fn derive(
        &self,
        base: Digest,
        digest: Digest,
        argument: Option<Arc<str>>,
    ) -> Option<std::io::Result<(PathBuf, About)>> {
        let (_, other) = *self.bases().iter().find(|(known, _)| *known == base)?;
        let bytes = data_file::read(&self.path(other)).ok()?;
        let Artifact { about, code } = Artifact::read(&bytes)
            .ok()
            .filter(|read| read.about.digest == other)?;
        let about = About {
            digest,
            argument,
            ..about
        };
        Some(
            self.keep(about.clone(), Some(base), code)
                .map(|path| (path, about)),
        )
    }

    /// Writes a program atomically, also with respect to a power failure.
    pub(crate) fn keep(
        &self,
        about: About,
        base: Option<Digest>,
        code: &[u8],
    ) -> std::io::Result<PathBuf> {
        let (path, digest) = (self.path(about.digest), about.digest);
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let own = format!("{}.{}.{number}.part", digest.to_hex(), std::process::id());
        let part = self.folder.join(own);
        let written = write_whole(&part, &Artifact { about, code }.write())
            .and_then(|()| data_file::rename(&part, &path))
            .and_then(|()| File::open(&self.folder)?.sync_all());
        if written.is_err() {
            // A file that cannot be removed now is removed when the folder is opened again.
            let _ = fs::remove_file(&part);
        }
        written?;
        if let Some(base) = base {
            let mut bases = self.bases();
            bases.retain(|(known, _)| *known != base);
            bases.push_front((base, digest));
            bases.truncate(BASES_MAX);
        }
        self.trim(Some(digest));
        Ok(path)
    }
}

fn write_whole(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let file = DataFile::open(path, Access::CreateNew(0o600))?;
    file.write_all_at(bytes, 0)?;
    file.sync_all()
}
