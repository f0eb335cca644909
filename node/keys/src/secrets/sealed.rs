//! A sealed value: encrypted with a data key of its own, which a key-encryption key wraps (docs/internals/formats/encryption.md).
//!
//! Decision: a data key for each value, not one for each tenant. A row then opens by itself, whichever rows a restore
//! has kept. The price is 80 bytes a row, and one call of a provider for each secret that a node first uses.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::keys::{Cipher, SecretKeys};
use crate::{Cause, ProviderError};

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

impl From<ProviderError> for SealError {
    fn from(error: ProviderError) -> Self {
        match error.cause {
            Cause::Damaged => Self::Damaged,
            Cause::Unavailable | Cause::Refused | Cause::Unsupported => {
                Self::Unavailable(error.to_string())
            }
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sealed {
    /// The id of the key-encryption key.
    pub kek: String,
    /// The wrapped data key in Base64, like `value`.
    key: String,
    value: String,
    /// When the data key was created.
    pub sealed_ms: u64,
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], SealError> {
    crate::backend::random().map_err(|failure| SealError::Unavailable(failure.reason))
}

fn decoded(text: &str) -> Result<Vec<u8>, SealError> {
    STANDARD
        .decode(text)
        .map_err(|_malformed| SealError::Damaged)
}

impl SecretKeys {
    /// Seals a value with a new data key. It opens only with the same `context`; `name` is for the audit log. Blocks.
    ///
    /// # Errors
    /// This node has no key that seals, or cannot use it.
    pub fn seal(
        &self,
        name: &str,
        context: &[u8],
        value: &[u8],
        now_ms: u64,
    ) -> Result<Sealed, SealError> {
        let (kek, key) = (self.sealing()?, Zeroizing::new(random::<32>()?));
        Ok(Sealed {
            kek: kek.identify()?.to_owned(),
            key: STANDARD.encode(kek.wrap(name, context, &*key)?),
            value: STANDARD.encode(Cipher::new(&*key)?.encrypt(context, value)?),
            sealed_ms: now_ms,
        })
    }

    /// Blocks.
    ///
    /// # Errors
    /// This node lacks the key or cannot use it, or the value is damaged.
    pub fn unseal(
        &self,
        name: &str,
        context: &[u8],
        sealed: &Sealed,
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let key = self
            .find(&sealed.kek)?
            .unwrap(name, context, &decoded(&sealed.key)?)?;
        Cipher::new(&key)?.decrypt(context, &decoded(&sealed.value)?)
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
        let sealed = keys(1, &[]).seal("", b"acme/key", b"value", 5).unwrap();
        assert_eq!(
            **keys(2, &[1]).unseal("", b"acme/key", &sealed).unwrap(),
            *b"value"
        );
        assert_eq!(
            keys(1, &[]).unseal("", b"other/key", &sealed),
            Err(SealError::Damaged)
        );
        assert_eq!(
            keys(2, &[]).unseal("", b"acme/key", &sealed),
            Err(SealError::UnknownKey(sealed.kek.clone()))
        );
        assert_eq!(
            SecretKeys::default().seal("", b"", b"value", 5),
            Err(SealError::NoKey)
        );
    }

    #[test]
    fn each_flipped_bit_is_noticed() {
        let keys = keys(1, &[]);
        let sealed = keys.seal("", b"", b"value", 5).unwrap();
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
            assert_eq!(keys.unseal("", b"", &damaged), Err(SealError::Damaged));
        }
    }
}
