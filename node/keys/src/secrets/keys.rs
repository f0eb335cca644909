//! The key-encryption keys of secrets on this node.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use caxton_capabilities::hex::hex;
use caxton_config::{Config, KeyReference, Mode};
use caxton_files::{
    durable,
    encryption::{Kek, KekError},
};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};
use zeroize::Zeroizing;

use super::sealed::{SealError, random};
use crate::{Cause, ProviderError, Providers};

/// The file in which a development node creates its key, and the folder of the nodes that share it.
const DEVELOPMENT_FILE: &str = "secrets.key";
const DEVELOPMENT_NODES: &str = "caxton/dev";
/// Separates this use of a key file from that for the data folder.
const PURPOSE: &[u8] = b"caxton secrets 1";
/// The text whose ciphertext is the id of a key. Only it is encrypted with a nonce of zeroes.
pub(crate) const ID_TEXT: &[u8] = b"key id 1";

/// A configured key cannot be used. The node does not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenKeysError {
    #[error("`{0}` cannot be used")]
    Key(&'static str, #[source] KekError),
    #[error("`{0}` cannot be used")]
    Provider(&'static str, #[source] ProviderError),
    #[error(transparent)]
    Seal(#[from] SealError),
}

/// A key of AES-256-GCM in memory. A ciphertext has its nonce before it, and its tag behind it.
pub(super) struct Cipher(Box<LessSafeKey>);

impl Cipher {
    pub(super) fn new(key: &[u8]) -> Result<Self, SealError> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_length| SealError::Damaged)?;
        Ok(Self(Box::new(LessSafeKey::new(key))))
    }

    pub(super) fn encrypt_with(
        &self,
        nonce: [u8; 12],
        context: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        let mut bytes = Vec::with_capacity(plain.len() + AES_256_GCM.tag_len());
        bytes.extend_from_slice(plain);
        let sealed = self.0.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut bytes,
        );
        sealed.map(|()| bytes).map_err(|_length| SealError::Damaged)
    }

    pub(super) fn encrypt(&self, context: &[u8], plain: &[u8]) -> Result<Vec<u8>, SealError> {
        let nonce = random()?;
        Ok([&nonce[..], &self.encrypt_with(nonce, context, plain)?].concat())
    }

    pub(super) fn decrypt(
        &self,
        context: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let (nonce, sealed) = sealed.split_first_chunk().ok_or(SealError::Damaged)?;
        self.decrypt_with(*nonce, context, sealed)
    }

    pub(super) fn decrypt_with(
        &self,
        nonce: [u8; 12],
        context: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let mut bytes = Zeroizing::new(sealed.to_vec());
        let opened = self.0.open_in_place(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut bytes,
        );
        let length = opened.map_err(|_tag| SealError::Damaged)?.len();
        bytes.truncate(length);
        Ok(bytes)
    }
}

enum Place {
    Memory(Cipher),
    Provider(Providers, KeyReference),
}

/// A key-encryption key.
pub(super) struct Key {
    /// The same on each node that has the key, wherever it keeps it. Unknown until its provider has answered.
    id: OnceLock<String>,
    place: Place,
}

impl Key {
    pub(super) fn of(kek: &Kek) -> Result<Self, SealError> {
        forbid_core_dumps();
        let cipher = Cipher::new(kek.derive(PURPOSE).as_ref())?;
        let encrypted = cipher.encrypt_with([0; 12], b"", ID_TEXT)?;
        Ok(Self {
            id: hex(encrypted.get(..ID_TEXT.len()).unwrap_or_default()).into(),
            place: Place::Memory(cipher),
        })
    }

    /// A provider that is down or rejects the credentials is asked again later. One that works must accept the key.
    fn in_provider(providers: &Providers, key: &KeyReference) -> Result<Self, ProviderError> {
        let key = Self {
            id: OnceLock::new(),
            place: Place::Provider(providers.clone(), key.clone()),
        };
        match key.identify() {
            Err(error)
                if error.cause != Cause::Unavailable && !providers.is_down(error.provider) =>
            {
                Err(error)
            }
            Ok(_) | Err(_) => Ok(key),
        }
    }

    /// Its id. Blocks while that is unknown.
    pub(super) fn identify(&self) -> Result<&str, ProviderError> {
        if let (None, Place::Provider(providers, key)) = (self.id.get(), &self.place) {
            let _same = self.id.set(hex(&providers.identify(key, "secrets")?));
        }
        Ok(self.id.get().map_or("", String::as_str))
    }

    pub(super) fn wrap(
        &self,
        secret: &str,
        context: &[u8],
        key: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        match &self.place {
            Place::Memory(cipher) => cipher.encrypt(context, key),
            Place::Provider(providers, own) => {
                Ok(providers.wrap(own, &format!("secret {secret}"), context, key)?)
            }
        }
    }

    pub(super) fn unwrap(
        &self,
        secret: &str,
        context: &[u8],
        wrapped: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        match &self.place {
            Place::Memory(cipher) => cipher.decrypt(context, wrapped),
            Place::Provider(providers, own) => {
                Ok(providers.unwrap(own, &format!("secret {secret}"), context, wrapped)?)
            }
        }
    }
}

/// Keeps this process's memory out of core dumps, and away from debuggers of the same user.
pub fn forbid_core_dumps() {
    let limit = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    let _lowering_cannot_fail = setrlimit(Resource::Core, limit);
    // The limit does not apply where the kernel passes dumps to a program.
    let _cannot_fail = set_dumpable_behavior(DumpableBehavior::NotDumpable);
}

/// The keys of this node: one that seals, and others that only open.
#[derive(Default)]
pub struct SecretKeys {
    pub(super) current: OnceLock<Key>,
    pub(super) previous: Vec<Key>,
    /// The file in which this node creates a key when it first needs one.
    development: Mutex<Option<PathBuf>>,
}

impl fmt::Debug for SecretKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SecretKeys")
            .field(&self.current_id())
            .finish()
    }
}

impl SecretKeys {
    /// Reads the configured keys, and identifies those of providers. Blocks.
    ///
    /// # Errors
    /// See [`OpenKeysError`].
    pub fn open(
        config: &Config,
        providers: &Providers,
        data: &Path,
    ) -> Result<Self, OpenKeysError> {
        let read = |setting, file: &Path, data: &Path| {
            let kek = Kek::read(file, data).map_err(|error| OpenKeysError::Key(setting, error))?;
            Ok::<_, OpenKeysError>(Key::of(&kek)?)
        };
        let settings = &config.secrets;
        let in_provider = |setting, key: &Option<KeyReference>| {
            let key = key.as_ref().map(|key| Key::in_provider(providers, key));
            key.map(|key| key.map_err(|error| OpenKeysError::Provider(setting, error)))
        };
        let shared = data.parent().filter(|all| all.ends_with(DEVELOPMENT_NODES));
        let own = shared.unwrap_or(data).join(DEVELOPMENT_FILE);
        // A development node keeps its key beside its data, like those of its CA.
        let created = own
            .exists()
            .then(|| read(DEVELOPMENT_FILE, &own, Path::new("")));
        let configured = settings
            .key_file
            .as_deref()
            .map(|file| read("secrets.key_file", file, data));
        let configured = configured.or_else(|| in_provider("secrets.key", &settings.key));
        let (current, created) = if configured.is_some() {
            (configured, created)
        } else {
            (created, None)
        };
        let previous = settings
            .previous_key_file
            .as_deref()
            .map(|file| read("secrets.previous_key_file", file, data));
        let previous = [
            previous,
            in_provider("secrets.previous_key", &settings.previous_key),
            created,
        ];
        Ok(Self {
            current: current.transpose()?.map(OnceLock::from).unwrap_or_default(),
            previous: previous.into_iter().flatten().collect::<Result<_, _>>()?,
            development: Mutex::new((config.node.mode == Mode::Development).then_some(own)),
        })
    }

    /// The id of the key that seals.
    pub fn current_id(&self) -> Option<&str> {
        self.current.get()?.id.get().map(String::as_str)
    }

    /// Whether this node can open what the key with this id has sealed.
    pub fn has(&self, id: &str) -> bool {
        self.find(id).is_ok()
    }

    /// Whether the key with this id is in memory, so that using it does not block.
    pub fn is_local(&self, id: &str) -> bool {
        self.find(id)
            .is_ok_and(|key| matches!(key.place, Place::Memory(_)))
    }

    /// The key that seals, which another development node may have created since the start.
    fn current(&self) -> Option<&Key> {
        self.current.get().or_else(|| {
            let file = self.development().clone()?;
            let key = Key::of(&Kek::read(&file, Path::new("")).ok()?).ok()?;
            Some(self.current.get_or_init(|| key))
        })
    }

    fn development(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.development
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn all(&self) -> impl Iterator<Item = &Key> {
        self.current().into_iter().chain(&self.previous)
    }

    pub(super) fn find(&self, id: &str) -> Result<&Key, SealError> {
        let found = self
            .all()
            .find(|key| key.id.get().is_some_and(|own| own == id));
        found.ok_or_else(|| self.missing(id))
    }

    /// The error for a key that this node does not have.
    pub fn missing(&self, id: &str) -> SealError {
        if self.are_identified() {
            SealError::UnknownKey(id.to_owned())
        } else {
            SealError::Unavailable(
                "its provider has not answered since the node started".to_owned(),
            )
        }
    }

    /// Whether the ids of all keys are known.
    pub fn are_identified(&self) -> bool {
        self.all().all(|key| key.id.get().is_some())
    }

    /// Asks providers for the ids that are not known. Blocks.
    pub fn identify(&self) {
        for key in self.all() {
            let _shown_by_its_check = key.identify();
        }
    }

    /// Whether this node has a key that seals, or would create one.
    pub fn can_seal(&self) -> bool {
        self.current.get().is_some() || self.development().is_some()
    }

    pub(super) fn sealing(&self) -> Result<&Key, SealError> {
        if let Some(key) = self.current() {
            return Ok(key);
        }
        let development = self.development();
        if let Some(key) = self.current.get() {
            return Ok(key);
        }
        let (file, bytes) = (
            // A file that cannot be read must not be replaced.
            development
                .as_ref()
                .filter(|file| !file.exists())
                .ok_or(SealError::NoKey)?,
            Zeroizing::new(random::<32>()?),
        );
        let text = Zeroizing::new(hex(&*bytes) + "\n");
        durable::write(file, text.as_bytes(), 0o600)
            .map_err(|error| SealError::Unavailable(format!("{error}: {}", error.source)))?;
        let key = Key::of(&Kek::new(&bytes))?;
        Ok(self.current.get_or_init(|| key))
    }
}

#[cfg(test)]
mod tests {
    use caxton_config::{Flags, load};

    use super::*;

    #[test]
    fn unusable_credentials_do_not_stop_the_start() {
        let flags = Flags {
            config: Some("/dev/null".into()),
            data: Some("/dev/null/data".into()),
            ..Flags::default()
        };
        // The credentials cannot be read, so no request is sent.
        let environment = |name: &str| {
            let value = match name {
                "CAXTON_KEYS_AWS_KMS_REGION" => "eu-central-1",
                "CAXTON_KEYS_AWS_KMS_CREDENTIALS_FILE" => "/dev/null/credentials",
                "CAXTON_SECRETS_KEY" => "aws-kms:alias/secrets",
                _ => return None,
            };
            Some(value.to_owned())
        };
        let mut config = load(&flags, &environment).unwrap().config;
        config.keys.aws_kms.endpoint = Some(String::new());
        let providers = Providers::open(&config).unwrap();
        let keys = SecretKeys::open(&config, &providers, &config.node.data).unwrap();
        assert!(!keys.are_identified());
        let reason = providers.health().remove("aws-kms").flatten().unwrap();
        assert!(reason.contains("credentials_file"), "{reason}");
    }
}
