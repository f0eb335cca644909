//! The key of a tenant, which encrypts its restricted content (docs/internals/formats/encryption.md).

use aws_lc_rs::hmac;
use zeroize::Zeroizing;

use super::{
    keys::Cipher,
    sealed::{SealError, random},
};

const SALT_BYTES: usize = 16;

/// SECURITY: each ciphertext has an AES key of its own. Random nonces under one key are safe for only 2³² messages.
#[derive(Debug)]
pub struct ContentKey(hmac::Key);

impl ContentKey {
    /// The salt and the tag.
    pub const OVERHEAD: usize = SALT_BYTES + 16;

    /// The bytes of a new key.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate() -> Result<Zeroizing<Vec<u8>>, SealError> {
        Ok(Zeroizing::new(Zeroizing::new(random::<32>()?).to_vec()))
    }

    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    fn cipher(&self, salt: &[u8; SALT_BYTES]) -> Result<Cipher, SealError> {
        Cipher::new(hmac::sign(&self.0, salt).as_ref())
    }

    /// The ciphertext, behind `head`.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn seal(&self, head: &[u8], content: &[u8]) -> Result<Vec<u8>, SealError> {
        let salt = random()?;
        let sealed = self.cipher(&salt)?.encrypt_with([0; 12], b"", content)?;
        Ok([head, &salt, &sealed].concat())
    }

    /// # Errors
    /// The ciphertext is damaged, or of another key.
    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (salt, sealed) = sealed.split_first_chunk().ok_or(SealError::Damaged)?;
        let mut content = self.cipher(salt)?.decrypt_with([0; 12], b"", sealed)?;
        Ok(std::mem::take(&mut content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_opens_only_whole_and_with_its_key() {
        let key = ContentKey::new(&[1; 32]);
        let sealed = key.seal(b"", b"salary").unwrap();
        assert_eq!(sealed.len(), 6 + ContentKey::OVERHEAD);
        assert_ne!(sealed, key.seal(b"", b"salary").unwrap());
        assert_eq!(key.open(&sealed).unwrap(), b"salary");
        assert!(ContentKey::new(&[2; 32]).open(&sealed).is_err());
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert!(key.open(&damaged).is_err() && key.open(&sealed[..at]).is_err());
        }
    }
}
