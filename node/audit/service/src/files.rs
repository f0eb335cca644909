//! The files of a node's audit log: its folder, its signing key, and the key with which the node cosigns other logs.

use std::{
    io,
    path::{Path, PathBuf},
};

use caxton_audit::{AuditKey, KeyKind, Log, Opened, Origin, Retention};

use super::{Owner, StartAuditError};
use caxton_files::durable;

/// The log's folder in the data folder, and the key that signs its checkpoints. It differs from the node's own key.
const FOLDER: &str = "audit";
const KEY: &str = "audit.key";
/// The public half, to be copied elsewhere: beside the log it proves nothing.
const PUBLIC: &str = "audit.pub";
/// The key with which this node cosigns the logs of other members, and its public half.
const WITNESS: &str = "audit.witness.key";
const WITNESS_PUBLIC: &str = "audit.witness.pub";

/// The file of a key has one line.
const KEY_BYTES_MAX: usize = 4_096;

/// The folder and the keys of a node's audit log.
pub(super) struct AuditFiles {
    pub(super) folder: PathBuf,
    data: PathBuf,
    pub(super) origin: Origin,
    retention: Retention,
}

impl AuditFiles {
    pub(super) fn of(data: &Path, owner: &Owner<'_>) -> Result<Self, StartAuditError> {
        let (domain, node) = owner.parts();
        let unnamed = |_bad| StartAuditError::Name(owner.id.to_owned());
        let origin = Origin::of_node(domain, node).map_err(unnamed)?;
        let files = Self {
            folder: data.join(FOLDER),
            data: data.to_owned(),
            origin,
            retention: owner.retention,
        };
        files.key()?;
        Ok(files)
    }

    /// The log's signing key, created at the first start.
    fn key(&self) -> Result<AuditKey, StartAuditError> {
        key(&self.data, KEY, PUBLIC, self.origin.as_str(), KeyKind::Log)
    }

    /// The key with which this node cosigns the logs of other members, created at the first start.
    pub(super) fn witness(&self) -> Result<AuditKey, StartAuditError> {
        let name = witness_name(&self.origin);
        key(&self.data, WITNESS, WITNESS_PUBLIC, &name, KeyKind::Witness)
    }

    pub(super) fn open(&self) -> Result<(Log, Opened), StartAuditError> {
        let key = self.key()?;
        let opened = Log::open(&self.folder, &self.origin, key);
        let (mut log, opened) = opened.map_err(|source| StartAuditError::Open {
            folder: self.folder.clone(),
            source,
        })?;
        log.set_retention(self.retention);
        if let Some(repair) = &opened.repair {
            tracing::warn!(%repair, "the audit log was repaired");
        }
        Ok((log, opened))
    }
}

/// The witness name of the node whose log is `origin`: `<trust domain>/node/<name>/witness`.
pub fn witness_name(origin: &Origin) -> String {
    let node = origin.as_str().trim_end_matches("/audit");
    format!("{node}/witness")
}

/// Reads a key from a file of the folder. If there is none, creates it with its public half beside it.
fn key(
    data: &Path,
    file: &str,
    public: &str,
    name: &str,
    kind: KeyKind,
) -> Result<AuditKey, StartAuditError> {
    let path = data.join(file);
    let unreadable = |source| StartAuditError::Key {
        path: path.clone(),
        source,
    };
    let bad = || StartAuditError::BadKey(path.clone());
    if !path.exists() {
        let made = AuditKey::generate(name, kind).map_err(|_bad| bad())?;
        let verifier = format!("{}\n", made.verifier());
        durable::write(&data.join(public), verifier.as_bytes(), 0o644)
            .and_then(|()| durable::write(&path, made.to_text().as_bytes(), 0o600))
            .map_err(|error| unreadable(io::Error::other(error.to_string())))?;
    }
    let text =
        durable::read_text(&path, KEY_BYTES_MAX).map_err(|error| unreadable(error.source))?;
    let key = AuditKey::from_text(text.trim()).map_err(|_bad| bad())?;
    if key.name() == name && key.kind() == kind {
        Ok(key)
    } else {
        Err(bad())
    }
}
