//! The key-encryption keys of secrets on this node.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use caxton_capabilities::hex::hex;
use caxton_config::{Config, Mode, TokenSettings};
use caxton_files::{
    FileError, durable,
    encryption::{Kek, KekError},
    secret_file::{self, ExposedError},
};
use caxton_pkcs11::{TokenConfig, TokenError, TokenPlace, WrappingKeys};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};
use zeroize::Zeroizing;

use super::sealed::{SealError, random};

/// The file in which a development node creates its key, and the folder of the nodes that share it.
const DEVELOPMENT_FILE: &str = "secrets.key";
const DEVELOPMENT_NODES: &str = "caxton/dev";
/// Separates this use of a key file from that for the data folder.
const PURPOSE: &[u8] = b"caxton secrets 1";
/// The text whose ciphertext is the id of a key. Only it is encrypted with a nonce of zeroes.
const ID_TEXT: &[u8] = b"key id 1";
const PIN_BYTES_MAX: usize = 4_096;

pub(super) type GcmNonce = [u8; 12];

/// A configured key cannot be used. The node does not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenKeysError {
    #[error("`{0}` cannot be used")]
    Key(&'static str, #[source] KekError),
    #[error("`secrets.pkcs11.pin_file` cannot be read")]
    Pin(#[from] FileError),
    #[error("`secrets.pkcs11.pin_file`: {0}")]
    Exposed(#[from] ExposedError),
    #[error("`secrets.pkcs11` cannot be used")]
    Token(#[from] TokenError),
    #[error(transparent)]
    Seal(#[from] SealError),
}

/// A key of AES-256-GCM.
pub(super) enum Cipher {
    Memory(Box<LessSafeKey>),
    /// With its label.
    Token(Arc<WrappingKeys>, String),
}

impl Cipher {
    pub(super) fn new(key: &[u8]) -> Result<Self, SealError> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_length| SealError::Damaged)?;
        Ok(Self::Memory(Box::new(LessSafeKey::new(key))))
    }

    pub(super) fn encrypt(
        &self,
        nonce: GcmNonce,
        context: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        match self {
            Self::Token(keys, label) => keys
                .encrypt(label, nonce, context, plain)
                .map_err(SealError::of_token),
            Self::Memory(key) => {
                let mut bytes = Vec::with_capacity(plain.len() + AES_256_GCM.tag_len());
                bytes.extend_from_slice(plain);
                let sealed = key.seal_in_place_append_tag(
                    Nonce::assume_unique_for_key(nonce),
                    Aad::from(context),
                    &mut bytes,
                );
                sealed.map(|()| bytes).map_err(|_length| SealError::Damaged)
            }
        }
    }

    pub(super) fn decrypt(
        &self,
        nonce: GcmNonce,
        context: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        match self {
            Self::Token(keys, label) => keys
                .decrypt(label, nonce, context, sealed)
                .map_err(SealError::of_token),
            Self::Memory(key) => {
                let mut bytes = Zeroizing::new(sealed.to_vec());
                let opened = key.open_in_place(
                    Nonce::assume_unique_for_key(nonce),
                    Aad::from(context),
                    &mut bytes,
                );
                let length = opened.map_err(|_tag| SealError::Damaged)?.len();
                bytes.truncate(length);
                Ok(bytes)
            }
        }
    }
}

/// A key-encryption key.
pub(super) struct Key {
    /// The same on each node that has the key, wherever it keeps it.
    pub(super) id: String,
    pub(super) cipher: Cipher,
}

impl Key {
    fn new(cipher: Cipher) -> Result<Self, SealError> {
        forbid_core_dumps();
        let encrypted = cipher.encrypt([0; 12], b"", ID_TEXT)?;
        let id = hex(encrypted.get(..ID_TEXT.len()).unwrap_or_default());
        Ok(Self { id, cipher })
    }

    pub(super) fn of(kek: &Kek) -> Result<Self, SealError> {
        Self::new(Cipher::new(kek.derive(PURPOSE).as_ref())?)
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
    /// Reads the configured keys, and logs in to the token. Blocks.
    ///
    /// # Errors
    /// See [`OpenKeysError`].
    pub fn open(config: &Config, data: &Path) -> Result<Self, OpenKeysError> {
        let read = |setting, file: &Path, data: &Path| {
            let kek = Kek::read(file, data).map_err(|error| OpenKeysError::Key(setting, error))?;
            Ok::<_, OpenKeysError>(Key::of(&kek)?)
        };
        let (settings, token) = (&config.secrets, open_token(&config.secrets_token)?);
        let in_token = |label: &str| {
            let token = token.clone().filter(|_| !label.is_empty());
            token.map(|token| Ok(Key::new(Cipher::Token(token, label.to_owned()))?))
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
        let configured = configured.or_else(|| in_token(&config.secrets_token.key));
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
            in_token(&config.secrets_token.previous_key),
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
        self.current.get().map(|key| key.id.as_str())
    }

    /// Whether this node can open what the key with this id has sealed.
    pub fn has(&self, id: &str) -> bool {
        self.find(id).is_some()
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

    pub(super) fn find(&self, id: &str) -> Option<&Key> {
        self.current()
            .into_iter()
            .chain(&self.previous)
            .find(|key| key.id == id)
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

fn open_token(settings: &TokenSettings) -> Result<Option<Arc<WrappingKeys>>, OpenKeysError> {
    let (Some(module), Some(pin_file)) = (&settings.module, &settings.pin_file) else {
        return Ok(None);
    };
    secret_file::check(pin_file).map_err(durable::at(pin_file))??;
    let pin = durable::read_text(pin_file, PIN_BYTES_MAX)?;
    let config = TokenConfig {
        module: module.clone(),
        place: TokenPlace::Label(settings.token.clone()),
        pin: pin
            .trim_end_matches(['\r', '\n'])
            .as_bytes()
            .to_vec()
            .into(),
    };
    let labels = [&settings.key, &settings.previous_key]
        .into_iter()
        .filter(|label| !label.is_empty());
    Ok(Some(Arc::new(WrappingKeys::open(
        config,
        labels.cloned().collect(),
    )?)))
}
