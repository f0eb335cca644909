//! The data keys of a node, and the file in which its key-encryption key wraps them.
//!
//! The file has the same record twice, because without it all data is lost.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    digest, hmac,
};
use zeroize::Zeroizing;

use super::Kek;
use crate::{FileError, durable};

/// The name of the file in the data folder.
pub const KEYRING_FILE: &str = "encryption.keys";

const MAGIC: &[u8; 14] = b"caxton-keys/1\n";
const KEK_ID_BYTES: usize = 8;
/// Id, time and secret of a key.
const KEY_BYTES: usize = 4 + 8 + 32;
/// Room for 10,000 keys. A keyring has more than three only if its key-encryption key changes during a rotation.
const FILE_BYTES_MAX: usize = 1 << 20;

/// A data folder cannot be unlocked. Its files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum UnlockError {
    /// The folder or the keyring cannot be accessed.
    #[error(transparent)]
    File(#[from] FileError),
    /// Another key-encryption key wraps the keyring.
    #[error(
        "`{0}` was encrypted with another key-encryption key: set encryption.key_file to that key. To replace a key, set encryption.previous_key_file to the old one"
    )]
    WrongKey(PathBuf),
    /// Both records of the keyring are damaged.
    #[error("`{0}` is damaged: restore the data folder from a backup")]
    Damaged(PathBuf),
    /// The folder has encrypted files, but no keyring.
    #[error(
        "`{0}` is missing, and the files beside it cannot be decrypted without it: restore the data folder from a backup"
    )]
    Missing(PathBuf),
}

/// A key for the files of a node.
#[derive(Clone)]
pub(crate) struct DataKey {
    pub(crate) id: u32,
    /// In seconds since the Unix epoch.
    pub(super) created: u64,
    secret: Zeroizing<[u8; 32]>,
    pub(super) deriving: hmac::Key,
}

impl DataKey {
    fn of(id: u32, created: u64, secret: Zeroizing<[u8; 32]>) -> Self {
        Self {
            id,
            created,
            deriving: hmac::Key::new(hmac::HMAC_SHA256, &*secret),
            secret,
        }
    }

    pub(super) fn generate(id: u32, created: u64) -> io::Result<Self> {
        Ok(Self::of(id, created, Zeroizing::new(random()?)))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (id, rest) = bytes.split_first_chunk()?;
        let (created, secret) = rest.split_first_chunk()?;
        let secret = Zeroizing::new(secret.try_into().ok()?);
        let (id, created) = (u32::from_le_bytes(*id), u64::from_le_bytes(*created));
        Some(Self::of(id, created, secret))
    }
}

/// The data keys.
#[derive(Clone)]
pub(crate) struct Keyring {
    /// The key for everything that is written.
    pub(crate) current: DataKey,
    /// The oldest first.
    pub(super) earlier: Vec<DataKey>,
    /// Whether files may still have sectors under an earlier key.
    pub(super) is_rotating: bool,
}

impl Keyring {
    pub(super) fn generate(now: u64) -> io::Result<Self> {
        Ok(Self {
            current: DataKey::generate(1, now)?,
            earlier: Vec::new(),
            is_rotating: false,
        })
    }

    pub(super) fn find(&self, id: u32) -> Option<&DataKey> {
        self.all().find(|key| key.id == id)
    }

    fn all(&self) -> impl Iterator<Item = &DataKey> {
        self.earlier.iter().chain([&self.current])
    }

    /// The content of the file.
    pub(super) fn wrap(&self, kek: &Kek) -> io::Result<Vec<u8>> {
        // With room for the tag: a growing buffer would leave copies of the keys in memory.
        let room = 1 + KEY_BYTES * (self.earlier.len() + 2);
        let mut keys = Zeroizing::new(Vec::with_capacity(room));
        keys.push(u8::from(self.is_rotating));
        for key in self.all() {
            keys.extend(key.id.to_le_bytes());
            keys.extend(key.created.to_le_bytes());
            keys.extend_from_slice(&*key.secret);
        }
        let nonce = random::<NONCE_LEN>()?;
        let unique = Nonce::assume_unique_for_key(nonce);
        wrapping(kek)?
            .seal_in_place_append_tag(unique, Aad::from(MAGIC), &mut *keys)
            .map_err(io::Error::other)?;
        let mut record = [MAGIC.as_slice(), &id_of(kek), &nonce, &keys].concat();
        record.extend_from_slice(digest::digest(&digest::SHA256, &record).as_ref());
        Ok(record.repeat(2))
    }

    /// Reads the file. The `bool` is `true` if both records are intact.
    pub(super) fn read(path: &Path, kek: &Kek) -> Result<(Self, bool), UnlockError> {
        let file = durable::read(path, FILE_BYTES_MAX)?;
        let (first, second) = file.split_at(file.len() / 2);
        let damaged = || UnlockError::Damaged(path.to_owned());
        let record = verified(first).or_else(|| verified(second));
        let rest = record.and_then(|record| record.strip_prefix(MAGIC));
        let (id, rest) = rest
            .and_then(<[u8]>::split_first_chunk)
            .ok_or_else(damaged)?;
        if *id != id_of(kek) {
            return Err(UnlockError::WrongKey(path.to_owned()));
        }
        Ok((
            Self::decrypt(rest, kek).ok_or_else(damaged)?,
            first == second,
        ))
    }

    fn decrypt(wrapped: &[u8], kek: &Kek) -> Option<Self> {
        let (nonce, keys) = wrapped.split_first_chunk()?;
        let (nonce, mut keys) = (
            Nonce::assume_unique_for_key(*nonce),
            Zeroizing::new(keys.to_vec()),
        );
        let opened = wrapping(kek)
            .ok()?
            .open_in_place(nonce, Aad::from(MAGIC), &mut keys);
        let (is_rotating, keys) = opened.ok()?.split_first()?;
        let keys = keys.chunks(KEY_BYTES).map(DataKey::decode);
        let mut earlier: Vec<_> = keys.collect::<Option<_>>()?;
        Some(Self {
            current: earlier.pop()?,
            earlier,
            is_rotating: *is_rotating != 0,
        })
    }
}

/// The keyring in use. Clones share it.
#[derive(Clone)]
pub(crate) struct DataKeys(Arc<RwLock<Arc<Keyring>>>);

impl fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKeys(..)")
    }
}

impl DataKeys {
    pub(super) fn new(keyring: Keyring) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(keyring))))
    }

    /// A key that exists only in this process.
    pub(crate) fn temporary() -> io::Result<Self> {
        Keyring::generate(0).map(Self::new)
    }

    pub(super) fn get(&self) -> Arc<Keyring> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set(&self, keyring: Keyring) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keyring);
    }
}

/// A record without its checksum, if that is correct.
fn verified(record: &[u8]) -> Option<&[u8]> {
    let (rest, sum) = record.split_last_chunk::<32>()?;
    (digest::digest(&digest::SHA256, rest).as_ref() == sum).then_some(rest)
}

fn id_of(kek: &Kek) -> [u8; KEK_ID_BYTES] {
    let id = kek.derive(b"caxton keyring id");
    id.as_ref().first_chunk().copied().unwrap_or_default()
}

fn wrapping(kek: &Kek) -> io::Result<LessSafeKey> {
    cipher(&kek.derive(b"caxton keyring"))
}

/// AES-256-GCM with a derived key.
pub(super) fn cipher(key: &hmac::Tag) -> io::Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, key.as_ref());
    key.map(LessSafeKey::new).map_err(io::Error::other)
}

pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}
