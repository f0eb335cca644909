//! The private keys of an authority, in files or in a provider: creates them, and opens each as a signer.

use std::path::Path;

use caxton_files::{
    durable::{self, at},
    secret_file,
};
use caxton_keys::{KeyProvider, LastFailure, Providers, StoredKey};
use caxton_pki::{
    ClusterAuthority, ExportableKey, KeyAlgorithm, KeyError, ListTerms, MlDsa87Key, P384Key,
    PublicKey, SealCost, Signer, TrustBundle, pem,
};
use zeroize::Zeroizing;

use super::{
    error::CaError,
    folder::{KEYS, OpenAuthorities},
    passphrase::Passphrase,
    state::{KeyEntry, KeyPurpose, ProviderName, State},
};

/// An encrypted key has 400 bytes as text, and the file of a provider's key 4 KiB.
pub(super) const KEY_BYTES_MAX: usize = 16 * 1024;

/// A key in any place: a plain or encrypted file, or a provider.
pub(super) type Key = Box<dyn Signer + Send + Sync>;

/// How the keys of a new authority are stored.
#[derive(Debug)]
pub enum Protection {
    /// Encrypted with a passphrase, where each guess has this cost.
    Sealed(Passphrase, SealCost),
    /// In one of these providers.
    Provider(Providers, KeyProvider),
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

    /// Checks that new keys may be encrypted with the passphrase.
    pub(super) fn check_new(&self) -> Result<(), CaError> {
        let unclear = match self {
            Self::Sealed(phrase, _) => phrase.unclear(),
            Self::Provider(..) | Self::Plain => None,
        };
        unclear.map_or(Ok(()), |error| Err(CaError::PassphraseUnclear(error)))
    }
}

/// What opens the keys of an authority.
#[derive(Debug, Default)]
pub struct KeyAccess {
    pub passphrase: Option<Passphrase>,
    pub providers: Providers,
}

impl From<Option<Passphrase>> for KeyAccess {
    fn from(passphrase: Option<Passphrase>) -> Self {
        Self {
            passphrase,
            providers: Providers::default(),
        }
    }
}

impl From<Protection> for KeyAccess {
    fn from(protection: Protection) -> Self {
        match protection {
            Protection::Sealed(phrase, _) => Some(phrase).into(),
            Protection::Provider(providers, _) => Self {
                passphrase: None,
                providers,
            },
            Protection::Plain => Self::default(),
        }
    }
}

impl KeyAccess {
    /// The part that this authority needs; `None` if its passphrase or a provider is missing.
    pub(super) fn for_state(&self, state: &State) -> Option<Self> {
        let passphrase = self.passphrase.as_ref().filter(|_| state.sealed);
        let mut providers = state.keys.iter().filter_map(|entry| entry.provider);
        let is_complete = (passphrase.is_some() || !state.needs_passphrase())
            && providers.all(|provider| self.providers.expect(provider.0).is_ok());
        is_complete.then(|| Self {
            passphrase: passphrase.map(Passphrase::share),
            providers: self.providers.clone(),
        })
    }
}

/// Creates and opens the keys of one authority.
pub(super) struct KeyStore {
    access: KeyAccess,
    /// Whether keys in files are encrypted.
    is_sealed: bool,
    cost: SealCost,
    failure: LastFailure,
}

impl KeyStore {
    /// For a new authority, with the provider of its keys.
    pub(super) fn new(protection: Protection) -> (Self, Option<KeyProvider>) {
        let (is_sealed, cost, provider) = match &protection {
            Protection::Sealed(_, cost) => (true, *cost, None),
            Protection::Provider(_, provider) => (true, SealCost::default(), Some(*provider)),
            Protection::Plain => (false, SealCost::default(), None),
        };
        let (access, failure) = (protection.into(), LastFailure::default());
        (
            Self {
                access,
                is_sealed,
                cost,
                failure,
            },
            provider,
        )
    }

    pub(super) fn open(access: KeyAccess, state: &State) -> Result<Self, CaError> {
        match &access.passphrase {
            None if state.needs_passphrase() => Err(CaError::PassphraseNeeded),
            Some(_) if !state.sealed => Err(CaError::PassphraseUnneeded),
            None | Some(_) => Ok(Self {
                access,
                is_sealed: state.sealed,
                cost: SealCost::default(),
                failure: LastFailure::default(),
            }),
        }
    }

    pub(super) const fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The reason of the provider, if an error comes from a signature that it has not made.
    pub(super) fn explain(&self, error: impl Into<CaError>) -> CaError {
        self.failure
            .take()
            .map_or_else(|| error.into(), CaError::Provider)
    }

    /// The passphrase of keys in files; `None` if they are not encrypted.
    fn passphrase(&self) -> Result<Option<&Passphrase>, CaError> {
        let phrase = self.access.passphrase.as_ref();
        self.is_sealed
            .then(|| phrase.ok_or(CaError::PassphraseNeeded))
            .transpose()
    }

    /// Checks that keys can be created in this provider, or in files.
    pub(super) fn check(&self, provider: Option<KeyProvider>) -> Result<(), CaError> {
        match provider {
            Some(provider) => Ok(self.access.providers.expect(provider)?),
            None => self.passphrase().map(drop),
        }
    }

    fn read(&self, entry: &KeyEntry, path: &Path) -> Result<Key, CaError> {
        secret_file::check(path).map_err(at(path))??;
        let text = durable::read_text(path, KEY_BYTES_MAX)?;
        let key: Key = match (entry.provider, entry.place.algorithm()) {
            (Some(_), _) => {
                let stored =
                    StoredKey::decode(&text).ok_or_else(|| CaError::WrongKey(path.to_owned()))?;
                Box::new(stored.signer(
                    &self.access.providers,
                    entry.place.name(),
                    &self.failure,
                )?)
            }
            (None, KeyAlgorithm::MlDsa87) => self.decode::<MlDsa87Key>(&text, path)?,
            (None, KeyAlgorithm::P384) => self.decode::<P384Key>(&text, path)?,
        };
        if key.public_key().fingerprint().to_string() != entry.fingerprint {
            return Err(CaError::WrongKey(path.to_owned()));
        }
        Ok(key)
    }

    fn decode<K>(&self, text: &str, path: &Path) -> Result<Key, CaError>
    where
        K: ExportableKey + Send + Sync + 'static,
    {
        let path = path.to_owned();
        Ok(match self.passphrase()? {
            Some(phrase) => {
                let key = phrase.derivations().open_key::<K>(text, phrase.expose());
                Box::new(key.map_err(|source| CaError::OpenKey { path, source })?)
            }
            None => {
                let key = pem::decode_key::<K>(text);
                Box::new(key.map_err(|source| CaError::ReadKey { path, source })?)
            }
        })
    }

    /// The text of a new key's file, and its public half.
    fn encode(
        &self,
        key: Result<impl ExportableKey, KeyError>,
    ) -> Result<(Zeroizing<String>, PublicKey), CaError> {
        let key = key.map_err(CaError::MakeKey)?;
        let text = match self.passphrase()? {
            Some(phrase) => Zeroizing::new(
                (phrase.derivations())
                    .seal_key(&key, phrase.expose(), self.cost)
                    .map_err(CaError::SealKey)?,
            ),
            None => pem::encode_key(&key).map_err(CaError::MakeKey)?,
        };
        Ok((text, key.public_key()))
    }

    /// Writes a new key to the folder `keys` and reads it back, so that an unreadable key is found before it is trusted.
    pub(super) fn make(
        &self,
        provider: Option<KeyProvider>,
        place: KeyPurpose,
        keys: &Path,
    ) -> Result<(KeyEntry, Key), CaError> {
        let (text, public) = match (provider, place.algorithm()) {
            (Some(provider), algorithm) => {
                let stored =
                    StoredKey::create(&self.access.providers, provider, place.name(), algorithm)?;
                (Zeroizing::new(stored.encode()), stored.public().clone())
            }
            (None, KeyAlgorithm::MlDsa87) => self.encode(MlDsa87Key::generate())?,
            (None, KeyAlgorithm::P384) => self.encode(P384Key::generate())?,
        };
        let entry = KeyEntry {
            place,
            fingerprint: public.fingerprint().to_string(),
            provider: provider.map(ProviderName),
        };
        let path = keys.join(entry.file());
        durable::write_new(&path, text.as_bytes(), 0o600)?;
        let key = self.read(&entry, &path)?;
        Ok((entry, key))
    }

    /// As [`Self::load`], but also for keys that an earlier release encrypted with the exact bytes of a passphrase file.
    /// Returns whether they are such keys.
    pub(super) fn load_any(
        &mut self,
        folder: &Path,
        state: &State,
        bundle: &TrustBundle,
        terms: ListTerms,
    ) -> Result<(OpenAuthorities, bool), CaError> {
        let wrong = match self.load(folder, state, bundle, terms) {
            Err(error @ CaError::OpenKey { .. }) => error,
            loaded => return loaded.map(|authority| (authority, false)),
        };
        while self
            .access
            .passphrase
            .as_mut()
            .is_some_and(Passphrase::try_older)
        {
            match self.load(folder, state, bundle, terms) {
                Err(CaError::OpenKey { .. }) => {}
                loaded => return loaded.map(|authority| (authority, true)),
            }
        }
        Err(wrong)
    }

    /// Loads the available keys, and the authority that they form with the trust bundle. No provider is called.
    pub(super) fn load(
        &self,
        folder: &Path,
        state: &State,
        bundle: &TrustBundle,
        terms: ListTerms,
    ) -> Result<OpenAuthorities, CaError> {
        let (mut mesh, mut web) = (Vec::new(), Vec::new());
        for entry in &state.keys {
            let path = folder.join(KEYS).join(entry.file());
            match entry.place {
                KeyPurpose::MeshIntermediate if !path.exists() => {
                    return Err(CaError::KeyGone(path));
                }
                _ if !path.exists() => {}
                KeyPurpose::WebRoot => web.push(self.read(entry, &path)?),
                KeyPurpose::MeshRoot | KeyPurpose::MeshIntermediate => {
                    mesh.push(self.read(entry, &path)?)
                }
            }
        }
        ClusterAuthority::load(bundle, mesh, web, terms).map_err(CaError::Load)
    }
}
