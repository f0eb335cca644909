//! The private keys of an authority: creates, encrypts and decrypts them.

use std::{
    collections::HashMap,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_files::{
    durable::{self, at},
    secret_file,
};
use caxton_pki::{
    ClusterAuthority, ExportableKey, ListTerms, MlDsa87Key, OpenKeyError, P384Key, SealCost,
    SharedSigner, Signer, TrustBundle, open_key, pem, seal_key,
};
use zeroize::Zeroizing;

use super::{
    error::CaError,
    folder::{KEYS, OpenAuthorities},
    passphrase::Passphrase,
    state::{KeyEntry, KeyPurpose, State},
};

/// An encrypted key has 400 bytes as text.
pub(super) const KEY_BYTES_MAX: usize = 16 * 1024;

/// A key in any place: a plain or encrypted file, or a hardware token.
pub(super) type Key = Box<dyn Signer + Send + Sync>;

/// Decrypted keys by their encrypted text: decrypting one again would take a second of processor time.
#[derive(Clone, Default)]
pub(super) struct OpenedKeys(Arc<Mutex<HashMap<String, SharedSigner>>>);

/// An authority has a few keys, and replaces one a year.
const OPENED_MAX: usize = 64;

impl OpenedKeys {
    /// The key in an encrypted text, which is decrypted only the first time.
    fn open<K>(&self, sealed: &str, phrase: &[u8]) -> Result<SharedSigner, OpenKeyError>
    where
        K: ExportableKey + Send + Sync + 'static,
    {
        if let Some(key) = self.lock().get(sealed) {
            return Ok(key.clone());
        }
        let key = SharedSigner::new(open_key::<K>(sealed, phrase)?);
        let mut opened = self.lock();
        if opened.len() >= OPENED_MAX {
            opened.clear();
        }
        opened.insert(sealed.to_owned(), key.clone());
        Ok(key)
    }

    /// The number of keys that were decrypted.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, SharedSigner>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How new keys are stored.
#[derive(Debug)]
pub enum Protection {
    /// Encrypted with a passphrase, where each guess has this cost.
    Sealed(Passphrase, SealCost),
    /// Not encrypted: for development only.
    Plain,
}

impl Protection {
    /// Encrypted with this passphrase at the usual cost, or not at all.
    #[must_use]
    pub fn of(passphrase: Option<Passphrase>) -> Self {
        passphrase.map_or(Self::Plain, |phrase| {
            Self::Sealed(phrase, SealCost::default())
        })
    }

    /// The passphrase that decrypts existing keys.
    pub fn into_passphrase(self) -> Option<Passphrase> {
        match self {
            Self::Sealed(phrase, _) => Some(phrase),
            Self::Plain => None,
        }
    }

    pub(super) fn is_sealed(&self) -> bool {
        matches!(self, Self::Sealed(..))
    }

    /// Checks that new keys may be encrypted with the passphrase.
    pub(super) fn check_new(&self) -> Result<(), CaError> {
        match self {
            Self::Sealed(phrase, _) => phrase
                .unclear()
                .map_or(Ok(()), |error| Err(CaError::PassphraseUnclear(error))),
            Self::Plain => Ok(()),
        }
    }

    fn try_older(&mut self) -> bool {
        match self {
            Self::Sealed(phrase, _) => phrase.try_older(),
            Self::Plain => false,
        }
    }

    fn read<K>(&self, path: &Path) -> Result<Key, CaError>
    where
        K: ExportableKey + Send + Sync + 'static,
    {
        secret_file::check(path).map_err(at(path))??;
        let text = durable::read_text(path, KEY_BYTES_MAX)?;
        self.open::<K>(&text, path)
    }

    fn open<K>(&self, text: &str, path: &Path) -> Result<Key, CaError>
    where
        K: ExportableKey + Send + Sync + 'static,
    {
        let path = path.to_owned();
        Ok(match self {
            Self::Sealed(phrase, _) => {
                let key = phrase.opened().open::<K>(text, phrase.expose());
                Box::new(key.map_err(|source| CaError::OpenKey { path, source })?)
            }
            Self::Plain => {
                let key = pem::decode_key::<K>(text);
                Box::new(key.map_err(|source| CaError::ReadKey { path, source })?)
            }
        })
    }

    /// Writes a new key to the folder `keys` and reads it back, so that an unreadable key is found before anybody
    /// trusts it.
    fn make<K>(&self, place: KeyPurpose, key: &K, keys: &Path) -> Result<(KeyEntry, Key), CaError>
    where
        K: ExportableKey + Send + Sync + 'static,
    {
        let text = match self {
            Self::Sealed(phrase, cost) => {
                Zeroizing::new(seal_key(key, phrase.expose(), *cost).map_err(CaError::SealKey)?)
            }
            Self::Plain => pem::encode_key(key).map_err(CaError::MakeKey)?,
        };
        let fingerprint = key.public_key().fingerprint().to_string();
        let entry = KeyEntry { place, fingerprint };
        let path = keys.join(entry.file());
        durable::write_new(&path, text.as_bytes(), 0o600)?;
        Ok((entry, self.read::<K>(&path)?))
    }

    pub(super) fn make_mesh(
        &self,
        place: KeyPurpose,
        keys: &Path,
    ) -> Result<(KeyEntry, Key), CaError> {
        let key = MlDsa87Key::generate().map_err(CaError::MakeKey)?;
        self.make(place, &key, keys)
    }

    pub(super) fn make_web(&self, keys: &Path) -> Result<(KeyEntry, Key), CaError> {
        let key = P384Key::generate().map_err(CaError::MakeKey)?;
        self.make(KeyPurpose::WebRoot, &key, keys)
    }
}

/// As [`load`], but also for keys that an earlier release encrypted with the exact bytes of a passphrase file. Returns
/// whether they are such keys.
pub(super) fn load_any(
    folder: &Path,
    state: &State,
    bundle: &TrustBundle,
    protection: &mut Protection,
    terms: ListTerms,
) -> Result<(OpenAuthorities, bool), CaError> {
    let wrong = match load(folder, state, bundle, protection, terms) {
        Err(error @ CaError::OpenKey { .. }) => error,
        loaded => return loaded.map(|authority| (authority, false)),
    };
    while protection.try_older() {
        match load(folder, state, bundle, protection, terms) {
            Err(CaError::OpenKey { .. }) => {}
            loaded => return loaded.map(|authority| (authority, true)),
        }
    }
    Err(wrong)
}

/// Loads the available keys, and the authority that they form with the trust bundle.
pub(super) fn load(
    folder: &Path,
    state: &State,
    bundle: &TrustBundle,
    protection: &Protection,
    terms: ListTerms,
) -> Result<OpenAuthorities, CaError> {
    let (mut mesh, mut web) = (Vec::new(), None);
    for entry in &state.keys {
        let path = folder.join(KEYS).join(entry.file());
        if !path.exists() {
            if entry.place == KeyPurpose::MeshIntermediate {
                return Err(CaError::KeyGone(path));
            }
            continue;
        }
        let key = match entry.place {
            KeyPurpose::MeshRoot | KeyPurpose::MeshIntermediate => {
                protection.read::<MlDsa87Key>(&path)?
            }
            KeyPurpose::WebRoot => protection.read::<P384Key>(&path)?,
        };
        if key.public_key().fingerprint().to_string() != entry.fingerprint {
            return Err(CaError::WrongKey(path));
        }
        match entry.place {
            KeyPurpose::WebRoot => web = Some(key),
            KeyPurpose::MeshRoot | KeyPurpose::MeshIntermediate => mesh.push(key),
        }
    }
    ClusterAuthority::load(bundle, mesh, web, terms).map_err(CaError::Load)
}
