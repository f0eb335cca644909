//! A sealed value: encrypted with a data key of its own, which a key-encryption key wraps (docs/internals/formats/encryption.md).
//!
//! Decision: a data key for each value, not one for each tenant. A row then opens by itself, whichever rows a restore or a merge of
//! documents has kept. The price is 80 bytes a row, and one call of a PKCS#11 token for each secret that a node first uses.

use std::error::Error as _;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_pkcs11::TokenError;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::keys::{Cipher, SecretKeys};

/// A value cannot be sealed or opened on this node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SealError {
    #[error("no key-encryption key for secrets is configured: set `secrets.key_file`")]
    NoKey,
    #[error(
        "the key-encryption key `{0}` is missing: set `secrets.key_file` to the key of the cluster's secrets"
    )]
    UnknownKey(String),
    #[error("the key-encryption key cannot be used: {0}")]
    Unavailable(String),
    #[error("the sealed value is damaged: set the secret again")]
    Damaged,
}

impl SealError {
    pub(super) fn of_token(error: TokenError) -> Self {
        let cause = error
            .source()
            .map(|cause| format!(": {cause}"))
            .unwrap_or_default();
        Self::Unavailable(format!("{error}{cause}"))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sealed {
    /// The id of the key-encryption key.
    pub kek: String,
    /// Nonce, ciphertext and tag in Base64, like `value`.
    key: String,
    value: String,
    /// When the data key was created.
    pub sealed_ms: u64,
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], SealError> {
    let mut bytes = [0; N];
    let filled = aws_lc_rs::rand::fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_unspecified| {
        SealError::Unavailable("the system's random generator failed".to_owned())
    })
}

fn encrypt(cipher: &Cipher, context: &[u8], plain: &[u8]) -> Result<String, SealError> {
    let nonce = random()?;
    Ok(STANDARD.encode([&nonce[..], &cipher.encrypt(nonce, context, plain)?].concat()))
}

fn decrypt(cipher: &Cipher, context: &[u8], text: &str) -> Result<Zeroizing<Vec<u8>>, SealError> {
    let bytes = STANDARD
        .decode(text)
        .map_err(|_malformed| SealError::Damaged)?;
    let (nonce, sealed) = bytes.split_first_chunk().ok_or(SealError::Damaged)?;
    cipher.decrypt(*nonce, context, sealed)
}

impl SecretKeys {
    /// Seals a value with a new data key. It opens only with the same `context`. Blocks.
    ///
    /// # Errors
    /// This node has no key that seals, or cannot use it.
    pub fn seal(&self, context: &[u8], value: &[u8], now_ms: u64) -> Result<Sealed, SealError> {
        let (kek, key) = (self.sealing()?, Zeroizing::new(random::<32>()?));
        Ok(Sealed {
            kek: kek.id.clone(),
            key: encrypt(&kek.cipher, context, &*key)?,
            value: encrypt(&Cipher::new(&*key)?, context, value)?,
            sealed_ms: now_ms,
        })
    }

    /// Blocks.
    ///
    /// # Errors
    /// This node lacks the key or cannot use it, or the value is damaged.
    pub fn unseal(&self, context: &[u8], sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let kek = self
            .find(&sealed.kek)
            .ok_or_else(|| SealError::UnknownKey(sealed.kek.clone()))?;
        let key = decrypt(&kek.cipher, context, &sealed.key)?;
        decrypt(&Cipher::new(&key)?, context, &sealed.value)
    }
}

#[cfg(test)]
mod tests {
    use caxton_files::encryption::Kek;

    use super::{super::keys::Key, *};

    fn keys(current: u8, previous: &[u8]) -> SecretKeys {
        let key = |byte: &u8| Key::of(&Kek::new(&[*byte; 32])).unwrap();
        let mut keys = SecretKeys::default();
        (keys.current, keys.previous) = (key(&current).into(), previous.iter().map(key).collect());
        keys
    }

    #[test]
    fn value_opens_only_with_its_key_and_context() {
        let sealed = keys(1, &[]).seal(b"acme/key", b"value", 5).unwrap();
        assert_eq!(
            **keys(2, &[1]).unseal(b"acme/key", &sealed).unwrap(),
            *b"value"
        );
        assert_eq!(
            keys(1, &[]).unseal(b"other/key", &sealed),
            Err(SealError::Damaged)
        );
        assert_eq!(
            keys(2, &[]).unseal(b"acme/key", &sealed),
            Err(SealError::UnknownKey(sealed.kek.clone()))
        );
        assert_eq!(
            SecretKeys::default().seal(b"", b"value", 5),
            Err(SealError::NoKey)
        );
    }

    #[test]
    fn each_flipped_bit_is_noticed() {
        let keys = keys(1, &[]);
        let sealed = keys.seal(b"", b"value", 5).unwrap();
        let flips = |text: &str| {
            let bytes = STANDARD.decode(text).unwrap();
            (0..8 * bytes.len()).map(move |bit| {
                let mut bytes = bytes.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                STANDARD.encode(bytes)
            })
        };
        let of_key = flips(&sealed.key).map(|key| Sealed {
            key,
            ..sealed.clone()
        });
        for damaged in of_key.chain(flips(&sealed.value).map(|value| Sealed {
            value,
            ..sealed.clone()
        })) {
            assert_eq!(keys.unseal(b"", &damaged), Err(SealError::Damaged));
        }
    }
}
