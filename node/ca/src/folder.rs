//! The folder of a certificate authority: creates, opens and changes it.
//!
//! INVARIANT: a result is on disk, in `ca.json`, before it is returned. A change is made in memory, written, and then
//! returned. If writing fails, the next change first restores the last written state, on disk and in memory: a full
//! disk stops the authority only while it is full, and an unwritten change is never used.

use std::{
    fmt, fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use caxton_files::durable::{self, FolderLock, at, is_exposed};
use caxton_pki::{
    AuthorityLifetimes, ClusterAuthority, ListTerms, TrustBundle, TrustDomain, sign_statement,
};

use super::{
    error::CaError,
    keys::{Key, KeyAccess, KeyStore, Protection},
    report::{self, CaReport, certificates},
    state::{KeyEntry, KeyPurpose, ProviderName, STATE_BYTES_MAX, State},
};
use caxton_api::types::DryRun;

pub(super) const STATE: &str = "ca.json";
pub(super) const KEYS: &str = "keys";
pub(super) const TRUST: &str = "trust.pem";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Roots are valid for ten years.
pub(super) const LIFETIMES: AuthorityLifetimes = AuthorityLifetimes {
    root: Duration::from_secs(3_653 * DAY.as_secs()),
    intermediate: Duration::from_secs(731 * DAY.as_secs()),
};
/// Longest lifetime of a leaf certificate. A revoked one stays on its list for as long.
pub(super) const LEAF_LIFETIME_MAX: Duration = Duration::from_secs(100 * DAY.as_secs());
/// A week: the cluster works for at least three and a half days while the node with the ca role is down.
pub(super) const LIST_LIFETIME: Duration = Duration::from_secs(7 * DAY.as_secs());
/// The longer a list is valid, the longer a revocation can be withheld from a member.
const LIST_LIFETIME_MAX: Duration = Duration::from_secs(30 * DAY.as_secs());
const LIST_LIFETIME_MIN: Duration = Duration::from_secs(60 * 60);

const VERBATIM: &str = "the keys of this authority were encrypted with the exact bytes of a passphrase file, including its byte-order mark. This release also accepts the text without them; keep that file unchanged as long as an earlier release may need it";

/// The authority's folder in this data folder.
pub fn authority_folder(data: &Path) -> PathBuf {
    data.join("pki/ca")
}

/// The authorities in the folder.
pub(super) type OpenAuthorities = ClusterAuthority<Key, Key>;

/// Settings that an operator chooses when an authority is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// How long the revocation list of an intermediate or web root is valid: an hour to 30 days, by default a week. A
    /// node that receives no new list for this long trusts no certificate.
    pub list_lifetime: Option<Duration>,
}

fn check_list_lifetime(lifetime: Duration) -> Result<(), CaError> {
    if (LIST_LIFETIME_MIN..=LIST_LIFETIME_MAX).contains(&lifetime) {
        return Ok(());
    }
    let what = "the lifetime of revocation lists must be between an hour and 30 days";
    Err(CaError::Input(what.to_owned()))
}

fn list_terms(list_lifetime: Duration) -> ListTerms {
    ListTerms {
        issuing: list_lifetime,
        remember: LEAF_LIFETIME_MAX,
        ..ListTerms::default()
    }
}

/// An opened authority: its folder is locked by this process, and the available keys are loaded.
pub struct CaFolder {
    pub(super) folder: PathBuf,
    _lock: FolderLock,
    pub(super) key_store: KeyStore,
    pub(super) state: State,
    pub(super) authority: OpenAuthorities,
    /// The authority in memory differs from the state that was last written.
    is_ahead: bool,
    /// Counts the changes of the files.
    pub(super) edition: u64,
    /// Its keys were encrypted by a release that used the exact bytes of a passphrase file.
    is_verbatim: bool,
}

impl fmt::Debug for CaFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaFolder")
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// The parts of an authority that can be read without its keys.
#[derive(Debug)]
pub struct CaView {
    pub(super) folder: PathBuf,
    pub(super) state: State,
    pub(super) bundle: TrustBundle,
}

impl CaView {
    /// Whether `path` leads to the state, the trust bundle or a key of this authority.
    #[must_use]
    pub fn owns(&self, path: &Path) -> bool {
        let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        let keys = self.state.keys.iter();
        let keys = keys.map(|key| self.folder.join(KEYS).join(key.file()));
        let mut own = keys.chain([STATE, TRUST].map(|name| self.folder.join(name)));
        inode(path).is_some_and(|file| own.any(|own| inode(&own) == Some(file)))
    }

    /// Reads the authority in a folder.
    ///
    /// # Errors
    /// The folder contains no authority, or it cannot be read.
    pub fn read(folder: &Path) -> Result<Self, CaError> {
        let path = folder.join(STATE);
        let bytes = match durable::read(&path, STATE_BYTES_MAX) {
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => {
                return Err(CaError::NoCa(folder.to_owned()));
            }
            read => read?,
        };
        let (state, bundle) = State::decode(&bytes).map_err(|source| CaError::State {
            path: folder.to_owned(),
            source,
        })?;
        Ok(Self {
            folder: folder.to_owned(),
            state,
            bundle,
        })
    }

    /// Reads the authority in a folder; none if there is none.
    ///
    /// # Errors
    /// The authority cannot be read.
    pub fn find(folder: &Path) -> Result<Option<Self>, CaError> {
        match Self::read(folder) {
            Err(CaError::NoCa(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// A report of its certificates, keys and revocation lists.
    #[must_use]
    pub fn report(&self) -> CaReport {
        report::report(&self.folder, &self.state, &self.bundle)
    }

    /// Whether some of its keys are encrypted with a passphrase.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.state.needs_passphrase()
    }

    /// Whether some of its keys are in files, and not encrypted.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.state.is_plain()
    }

    /// Whether some of its keys are in a provider.
    #[must_use]
    pub fn has_provider(&self) -> bool {
        self.state.keys.iter().any(|entry| entry.provider.is_some())
    }

    /// The part of `access` that opens it; `None` if its passphrase or a provider is missing.
    #[must_use]
    pub fn opened_by(&self, access: &KeyAccess) -> Option<KeyAccess> {
        access.for_state(&self.state)
    }
}

impl CaFolder {
    /// Creates an authority in an empty or new folder: roots and an intermediate with their keys, the first revocation
    /// lists, and the trust bundle.
    ///
    /// It is created beside the folder and renamed, so a crash leaves no partial authority.
    ///
    /// # Errors
    /// The folder is not empty, or something cannot be created or written.
    pub fn create(
        folder: &Path,
        trust_domain: &str,
        protection: Protection,
        terms: Terms,
        now: SystemTime,
    ) -> Result<Self, CaError> {
        let domain: TrustDomain = trust_domain.parse().map_err(|source| {
            let name = trust_domain.to_owned();
            CaError::TrustDomain { name, source }
        })?;
        protection.check_new()?;
        terms.list_lifetime.map_or(Ok(()), check_list_lifetime)?;
        refuse_full(folder)?;
        let folder = fs::canonicalize(folder).unwrap_or_else(|_new| folder.to_owned());
        let name = folder
            .file_name()
            .ok_or_else(|| CaError::NotEmpty(folder.clone()))?;
        let above = durable::parent(&folder);
        durable::make_folder(&above)?;
        let draft = above.join(format!(".{}.draft", name.to_string_lossy()));
        let lock = fresh_draft(&draft)?;
        let made = make(&draft, &domain, protection, terms, now, lock);
        let moved = made.and_then(|mut made| {
            fs::rename(&draft, &folder).map_err(at(&folder))?;
            durable::sync_folder(&above)?;
            made.folder.clone_from(&folder);
            Ok(made)
        });
        if moved.is_err() {
            let _left_behind = fs::remove_dir_all(&draft);
        }
        moved
    }

    /// Opens the authority in a folder, with the keys that are there.
    ///
    /// # Errors
    /// There is no authority, another process uses it, other users can access it, or a key cannot be decrypted.
    pub fn open(folder: &Path, access: impl Into<KeyAccess>) -> Result<Self, CaError> {
        if !folder.join(STATE).exists() {
            return Err(CaError::NoCa(folder.to_owned()));
        }
        let lock = durable::lock_folder(folder)?.ok_or_else(|| CaError::Busy(folder.to_owned()))?;
        if is_exposed(&lock.metadata().map_err(at(folder))?) {
            return Err(CaError::Exposed(folder.to_owned()));
        }
        let CaView { state, bundle, .. } = CaView::read(folder)?;
        let mut key_store = KeyStore::open(access.into(), &state)?;
        let terms = list_terms(state.list_lifetime());
        let (authority, is_verbatim) = key_store.load_any(folder, &state, &bundle, terms)?;
        Ok(Self {
            folder: folder.to_owned(),
            _lock: lock,
            key_store,
            state,
            authority,
            is_ahead: false,
            edition: 0,
            is_verbatim,
        })
    }

    /// A note for the operator about the passphrase that opened it.
    #[must_use]
    pub fn passphrase_note(&self) -> Option<&'static str> {
        self.is_verbatim.then_some(VERBATIM)
    }

    /// A report of its certificates, keys and revocation lists.
    ///
    /// # Errors
    /// The revocation lists are too large for a trust bundle.
    pub fn report(&self) -> Result<CaReport, CaError> {
        let bundle = self.bundle()?;
        Ok(report::report(&self.folder, &self.state, &bundle))
    }

    /// Its trust domain.
    #[must_use]
    pub fn trust_domain(&self) -> &TrustDomain {
        self.authority.trust_domain()
    }

    /// The trust bundle for members.
    ///
    /// # Errors
    /// The revocation lists are too large for a trust bundle.
    pub fn bundle(&self) -> Result<TrustBundle, CaError> {
        self.authority.bundle().map_err(CaError::Bundle)
    }

    /// Signs a statement to the whole cluster with the key of the intermediate.
    ///
    /// # Errors
    /// The key cannot sign.
    pub fn sign_statement(&self, context: &str, body: &[u8]) -> Result<Vec<u8>, CaError> {
        let signer = self.authority.mesh_intermediate();
        sign_statement(signer, context, body).map_err(|error| self.key_store.explain(error))
    }

    /// Sets the lifetime of revocation lists, and signs new ones at once.
    ///
    /// # Errors
    /// The lifetime is out of bounds, or the lists cannot be signed or written.
    pub fn set_list_lifetime(
        &mut self,
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<(), CaError> {
        check_list_lifetime(lifetime)?;
        let seconds = lifetime.as_secs();
        let what = format!("revocation lists are valid for {seconds} s");
        self.change(Some((what, "")), now, |authority, state| {
            authority.set_list_lifetime(lifetime);
            state.choose_list_lifetime(lifetime);
            Ok(authority.renew_lists(now)?)
        })
    }

    /// The effect of [`Self::set_list_lifetime`].
    ///
    /// # Errors
    /// The lifetime is out of bounds.
    pub fn plan_list_lifetime(&self, lifetime: Duration) -> Result<DryRun, CaError> {
        check_list_lifetime(lifetime)?;
        let [from, to] = [self.state.list_lifetime(), lifetime].map(|time| time.as_secs() / 3_600);
        Ok(DryRun::new(format!(
            "signs new revocation lists, valid for {to} h instead of {from} h"
        )))
    }

    /// Whether writing the last change failed, so that it may be on disk.
    pub(super) fn is_ahead(&self) -> bool {
        self.is_ahead
    }

    pub(super) fn keys(&self) -> PathBuf {
        self.folder.join(KEYS)
    }

    /// Makes a change and writes it. `remembered` is the entry in the history of steps, with its reason.
    ///
    /// # Errors
    /// The change is refused or cannot be written. It has no effect, and the next change starts from the previous
    /// state.
    pub(super) fn change<T>(
        &mut self,
        remembered: Option<(String, &str)>,
        now: SystemTime,
        step: impl FnOnce(&mut OpenAuthorities, &mut State) -> Result<T, CaError>,
    ) -> Result<T, CaError> {
        if self.is_ahead {
            self.restore()?;
            tracing::info!("the certificate authority's folder is writable again");
        }
        let mut state = self.state.clone();
        // Every change of an authority changes its revocation lists.
        let before = self.authority.revocations().clone();
        let result = match step(&mut self.authority, &mut state) {
            Ok(result) => result,
            Err(error) => {
                // A provider can fail between two signatures.
                self.is_ahead = *self.authority.revocations() != before && self.restore().is_err();
                return Err(self.key_store.explain(error));
            }
        };
        self.is_ahead = true;
        let bundle = self.bundle()?;
        let gone = drop_keys(&mut state, &bundle);
        state.set_bundle(&bundle);
        state.forget_expired(now);
        if let Some((what, reason)) = remembered {
            state.add_step(what, reason, now);
        }
        write(&self.folder, &state, &bundle)?;
        for entry in gone {
            let _left_behind = fs::remove_file(self.keys().join(entry.file()));
        }
        self.state = state;
        self.edition += 1;
        self.is_ahead = false;
        Ok(result)
    }

    /// Restores the last state that was written completely. The disk comes first: while it cannot be written, no key is
    /// decrypted, which costs a second of processor time.
    fn restore(&mut self) -> Result<(), CaError> {
        let source = |source| CaError::State {
            path: self.folder.clone(),
            source,
        };
        let bundle = self.state.bundle().map_err(source)?;
        write(&self.folder, &self.state, &bundle)?;
        let terms = list_terms(self.state.list_lifetime());
        self.authority = self
            .key_store
            .load(&self.folder, &self.state, &bundle, terms)?;
        self.is_ahead = false;
        Ok(())
    }
}

/// Checks that this machine's clock can be right, before a command creates an authority.
///
/// # Errors
/// It is before this release.
pub fn refuse_early(now: SystemTime) -> Result<(), CaError> {
    let wrong = caxton_environment::clocks::release::wrong(now);
    wrong.map_or(Ok(()), |wrong| Err(CaError::Refused(wrong)))
}

/// Checks that a folder is empty or does not exist.
///
/// # Errors
/// The folder is not empty, or cannot be read.
pub fn refuse_full(folder: &Path) -> Result<(), CaError> {
    if folder.join(STATE).exists() {
        return Err(CaError::Exists(folder.to_owned()));
    }
    match fs::read_dir(folder).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(CaError::NotEmpty(folder.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(at(folder)(error).into()),
    }
}

/// Creates and locks an empty draft folder, in place of what an interrupted command has left.
///
/// SECURITY: existing contents are not used, because somebody else may have created them.
fn fresh_draft(draft: &Path) -> Result<FolderLock, CaError> {
    let busy = || CaError::Busy(draft.to_owned());
    if draft.exists() {
        let left = durable::lock_folder(draft)?.ok_or_else(busy)?;
        fs::remove_dir_all(draft).map_err(at(draft))?;
        drop(left);
    }
    durable::make_new_folder(draft)?;
    durable::lock_folder(draft)?.ok_or_else(busy)
}

fn make(
    draft: &Path,
    domain: &TrustDomain,
    protection: Protection,
    terms: Terms,
    now: SystemTime,
    lock: FolderLock,
) -> Result<CaFolder, CaError> {
    let keys = draft.join(KEYS);
    durable::make_new_folder(&keys)?;
    let (key_store, provider) = KeyStore::new(protection);
    let (root_entry, root) = key_store.make(provider, KeyPurpose::MeshRoot, &keys)?;
    let (below_entry, below) = key_store.make(provider, KeyPurpose::MeshIntermediate, &keys)?;
    let (web_entry, web) = key_store.make(provider, KeyPurpose::WebRoot, &keys)?;
    let lists = list_terms(terms.list_lifetime.unwrap_or(LIST_LIFETIME));
    let authority = ClusterAuthority::generate(domain, [root, below], web, LIFETIMES, lists, now);
    let authority = authority.map_err(|error| key_store.explain(error))?;
    let bundle = authority.bundle().map_err(CaError::Bundle)?;
    let mut state = State::new(&bundle, key_store.is_sealed(), terms);
    state.provider = provider.map(ProviderName);
    state.keys = vec![root_entry, below_entry, web_entry];
    state.add_step("made".to_owned(), "", now);
    write(draft, &state, &bundle)?;
    Ok(CaFolder {
        folder: draft.to_owned(),
        _lock: lock,
        key_store,
        state,
        authority,
        is_ahead: false,
        edition: 0,
        is_verbatim: false,
    })
}

/// Writes the state first, because `trust.pem` is derived from it.
fn write(folder: &Path, state: &State, bundle: &TrustBundle) -> Result<(), CaError> {
    durable::write(&folder.join(STATE), &state.encode(), 0o600)?;
    durable::write(&folder.join(TRUST), bundle.to_pem().as_bytes(), 0o644)?;
    Ok(())
}

/// Removes the keys of retired authorities from the state, and returns them.
fn drop_keys(state: &mut State, bundle: &TrustBundle) -> Vec<KeyEntry> {
    let known: Vec<String> = certificates(bundle)
        .filter_map(|der| caxton_pki::CertificateSummary::parse(der).ok())
        .map(|summary| summary.key_fingerprint.to_string())
        .collect();
    let is_gone = |entry: &mut KeyEntry| !known.contains(&entry.fingerprint);
    state.keys.extract_if(.., is_gone).collect()
}
