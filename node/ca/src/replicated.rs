//! The files of an authority as they are replicated: every node that can sign has them, and writes them into its own
//! folder before it acts as the cluster's authority.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::SystemTime,
};

use caxton_files::durable::{self, at};
use caxton_pki::{CertificateDer, CertificateSummary};

use super::{
    error::CaError,
    folder::{CaFolder, CaView, KEYS, STATE, TRUST},
    keys::{KEY_BYTES_MAX, KeyAccess},
    state::{KeyEntry, KeyPurpose, State, seconds},
};

/// The contents of an authority's files by name: `ca.json` and `keys/…`. `trust.pem` follows from them.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Marks a folder whose contents come from the replicated state. It never founds a control group.
const REPLICATED: &str = "replicated";

impl CaFolder {
    /// Changes with every change of the files.
    pub const fn edition(&self) -> u64 {
        self.edition
    }

    /// The files, if they differ from those of an earlier edition, which had these keys.
    ///
    /// # Errors
    /// A key cannot be read.
    pub fn changed_files(&self, edition: u64, keys: &Files) -> Result<Option<Files>, CaError> {
        let names = key_names(&self.folder, &self.state);
        let is_same = edition == self.edition && names.iter().eq(keys.keys());
        if is_same {
            return Ok(None);
        }
        files(&self.folder, &self.state, keys).map(Some)
    }
}

/// The keys among these files.
pub fn keys_of(files: &Files) -> Files {
    let keys = files.iter().filter(|(name, _)| *name != STATE);
    keys.map(|(name, key)| (name.clone(), key.clone()))
        .collect()
}

fn state_of(files: &Files) -> Option<State> {
    Some(State::decode(files.get(STATE)?).ok()?.0)
}

/// Whether these files are enough to sign with some key.
pub fn are_plain(files: &Files) -> bool {
    state_of(files).is_some_and(|state| state.is_plain())
}

impl KeyAccess {
    /// Has the providers look for the keys that these files refer to.
    pub fn require<'a>(&self, files: impl Iterator<Item = &'a [u8]>) {
        let keys =
            files.filter_map(|bytes| caxton_keys::StoredKey::decode(str::from_utf8(bytes).ok()?));
        self.providers.require(&Vec::from_iter(keys));
    }

    /// As [`CaView::opened_by`], for the authority in these files.
    #[must_use]
    pub fn for_files(&self, files: &Files) -> Option<Self> {
        self.for_state(&state_of(files)?)
    }
}

impl CaView {
    /// The start of the newest intermediate's validity.
    pub fn valid_from(&self) -> Option<SystemTime> {
        let intermediates = self.bundle.intermediates().iter();
        let parsed = intermediates.filter_map(|one| CertificateSummary::parse(one).ok());
        parsed.map(|one| one.not_before).max()
    }

    /// Whether the folder is a copy of the replicated authority.
    pub fn is_replicated(&self) -> bool {
        self.folder.join(REPLICATED).exists()
    }

    /// Marks the folder as a copy, which never founds a control group.
    ///
    /// # Errors
    /// The mark cannot be written.
    pub fn mark_replicated(&self) -> Result<(), CaError> {
        replace(&self.folder.join(REPLICATED), b"", 0o600)
    }

    /// Whether it has one of these roots.
    pub fn has_root(&self, roots: &[CertificateDer<'static>]) -> bool {
        let mut own = self.bundle.mesh_roots().iter();
        own.any(|root| roots.contains(root))
    }

    /// Whether this authority has everything that the authority in `files` has, and possibly more: certificates, steps
    /// and revocation lists. An older copy lacks some of them.
    pub fn continues(&self, files: &Files, now: SystemTime) -> bool {
        let Some(Ok((earlier, bundle))) = files.get(STATE).map(|bytes| State::decode(bytes)) else {
            return false;
        };
        let now = seconds(now);
        let own: BTreeSet<&str> = (self.state.issued.iter())
            .map(|noted| noted.serial.as_str())
            .collect();
        let mut issued = (earlier.issued.iter()).filter(|noted| noted.not_after_s > now);
        let last = earlier.steps.last();
        let mut lists = bundle.revocations().lists();
        issued.all(|noted| own.contains(noted.serial.as_str()))
            && last.is_none_or(|last| self.state.steps.contains(last))
            && lists.all(|list| {
                let own = self.bundle.revocations().list(list.issuer());
                own.is_none_or(|own| own.number() >= list.number())
            })
    }

    /// The files of the authority.
    ///
    /// # Errors
    /// A key cannot be read.
    pub fn files(&self) -> Result<Files, CaError> {
        files(&self.folder, &self.state, &Files::new())
    }
}

/// Reads the files, except for keys that are known: the name of a key contains its fingerprint.
fn files(folder: &Path, state: &State, known: &Files) -> Result<Files, CaError> {
    let mut files = Files::from([(STATE.to_owned(), state.encode())]);
    for name in key_names(folder, state) {
        let key = match known.get(&name) {
            Some(key) => key.clone(),
            None => durable::read(&folder.join(&name), KEY_BYTES_MAX)?.to_vec(),
        };
        files.insert(name, key);
    }
    Ok(files)
}

/// The names of the keys in use. An operator may have moved the key of a mesh root elsewhere; all others must stay.
fn key_names(folder: &Path, state: &State) -> BTreeSet<String> {
    let is_elsewhere = |entry: &&KeyEntry| {
        let keys = folder.join(KEYS);
        entry.place == KeyPurpose::MeshRoot && keys.exists() && !keys.join(entry.file()).exists()
    };
    let entries = state.keys.iter().filter(|entry| !is_elsewhere(entry));
    entries
        .map(|entry| format!("{KEYS}/{}", entry.file()))
        .collect()
}

/// Replaces the authority in a folder by these files. Files that are the same are not written.
///
/// SECURITY: only names that follow from `ca.json` are written, so no file leaves the folder.
///
/// # Errors
/// The files contain no valid authority, another process uses the folder, or a file cannot be written.
pub fn write_files(folder: &Path, files: &Files) -> Result<(), CaError> {
    let bytes = files
        .get(STATE)
        .ok_or_else(|| CaError::NoCa(folder.to_owned()))?;
    let (state, bundle) = State::decode(bytes).map_err(|source| CaError::State {
        path: folder.to_owned(),
        source,
    })?;
    durable::make_folder(&folder.join(KEYS))?;
    let _lock = durable::lock_folder(folder)?.ok_or_else(|| CaError::Busy(folder.to_owned()))?;
    // The state comes last, because it names the keys.
    for entry in &state.keys {
        let name = format!("{KEYS}/{}", entry.file());
        if let Some(key) = files.get(&name) {
            replace(&folder.join(&name), key, 0o600)?;
        }
    }
    replace(&folder.join(STATE), bytes, 0o600)?;
    replace(&folder.join(TRUST), bundle.to_pem().as_bytes(), 0o644)?;
    replace(&folder.join(REPLICATED), b"", 0o600)?;
    let keys = folder.join(KEYS);
    for entry in fs::read_dir(&keys).map_err(at(&keys))? {
        let entry = entry.map_err(at(&keys))?;
        let name = format!("{KEYS}/{}", entry.file_name().to_string_lossy());
        if !files.contains_key(&name) {
            let _left_behind = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// The same for a folder that founds a control group.
pub(super) fn write_original(folder: &Path, files: &Files) -> Result<(), CaError> {
    write_files(folder, files)?;
    let mark = folder.join(REPLICATED);
    Ok(fs::remove_file(&mark).map_err(at(&mark))?)
}

fn replace(path: &Path, contents: &[u8], mode: u32) -> Result<(), CaError> {
    let is_same = fs::read(path).is_ok_and(|held| held == contents);
    if !is_same {
        durable::write(path, contents, mode)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use caxton_environment::Environment;

    use super::*;
    use crate::{Protection, Terms, authority_folder};

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn replicated_authority_replaces_an_older_copy() {
        let (data, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let now = Environment::new().now();
        let folder = authority_folder(data.path());
        CaFolder::create(
            &folder,
            "acme.example",
            Protection::Plain,
            Terms::default(),
            now,
        )
        .unwrap();
        let copy = authority_folder(other.path());
        let old = CaView::read(&folder).unwrap().files().unwrap();
        write_files(&copy, &old).unwrap();
        assert!(CaView::read(&copy).unwrap().is_replicated());
        let original = CaView::read(&folder).unwrap();
        assert!(!original.is_replicated());
        let mut ca = CaFolder::open(&folder, None).unwrap();
        let before = ca.edition();
        ca.rotate_root(now).unwrap();
        ca.retire(now).unwrap();
        assert!(ca.edition() > before);
        let files = ca.changed_files(before, &keys_of(&old)).unwrap().unwrap();
        assert_ne!(files, old);
        write_files(&copy, &files).unwrap();
        let copied = CaFolder::open(&copy, None).unwrap();
        assert_eq!(CaView::read(&copy).unwrap().files().unwrap(), files);
        assert_eq!(copied.bundle().unwrap(), ca.bundle().unwrap());
        let kept = fs::read_dir(copy.join(KEYS)).unwrap().count();
        assert_eq!(kept, files.len() - 1, "retired keys are removed");
        assert_eq!(copied.changed_files(0, &keys_of(&files)).unwrap(), None);
        original.mark_replicated().unwrap();
        assert!(original.is_replicated());
        // Only the key of a root may be kept elsewhere.
        fs::rename(copy.join(KEYS), other.path().join("away")).unwrap();
        assert_eq!(copied.changed_files(0, &keys_of(&files)).unwrap(), None);
        fs::rename(other.path().join("away"), copy.join(KEYS)).unwrap();
        let root = files.keys().find(|name| name.contains("mesh-root"));
        let root = root.unwrap().clone();
        fs::remove_file(copy.join(&root)).unwrap();
        let fewer = copied.changed_files(0, &keys_of(&files)).unwrap().unwrap();
        assert_eq!(fewer.len(), files.len() - 1);
        assert!(!fewer.contains_key(&root));
        let busy = write_files(&copy, &old);
        assert!(matches!(busy, Err(CaError::Busy(_))), "{busy:?}");
    }

    #[test]
    fn older_copy_does_not_continue_an_authority() {
        let data = tempfile::tempdir().unwrap();
        let now = Environment::new().now();
        let folder = authority_folder(data.path());
        CaFolder::create(
            &folder,
            "acme.example",
            Protection::Plain,
            Terms::default(),
            now,
        )
        .unwrap();
        // Keys of retired authorities are removed, so the files are read at once.
        let version = || {
            let view = CaView::read(&folder).unwrap();
            let files = view.files().unwrap();
            (view, files)
        };
        let mut versions = vec![version()];
        let mut ca = CaFolder::open(&folder, None).unwrap();
        ca.set_list_lifetime(3 * DAY, now).unwrap();
        versions.push(version());
        ca.rotate_intermediate(now).unwrap();
        versions.push(version());
        ca.retire(now).unwrap();
        versions.push(version());
        drop(ca);
        for (one, (view, _)) in versions.iter().enumerate() {
            for (other, (_, files)) in versions.iter().enumerate() {
                assert_eq!(view.continues(files, now), one >= other, "{one} {other}");
            }
        }
    }
}
