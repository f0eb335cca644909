//! Encrypts small values, such as data keys, with an AES-256 key that never leaves its token.

use cryptoki::object::ObjectHandle;
use zeroize::Zeroizing;

use crate::envelope::gcm;
use crate::token::{Token, TokenError};

/// An AES-256 key in a token that cannot be exported. Its calls block.
#[derive(Clone, Debug)]
pub struct WrappingKey {
    token: Token,
    key: ObjectHandle,
}

impl Token {
    /// The key with this label.
    ///
    /// # Errors
    /// The key is missing, of another kind, or may leave the token.
    pub fn wrapping_key(&self, label: &str) -> Result<WrappingKey, TokenError> {
        let key = self.envelope_key(label)?;
        Ok(WrappingKey {
            token: self.clone(),
            key,
        })
    }
}

impl WrappingKey {
    /// The ciphertext of AES-GCM with its tag. A nonce MUST NOT be used with two different texts.
    ///
    /// # Errors
    /// The token fails.
    pub fn encrypt(
        &self,
        mut nonce: [u8; 12],
        authenticated: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        let mechanism = gcm(&mut nonce, authenticated)?;
        Ok(self
            .token
            .with(|session| session.encrypt(&mechanism, self.key, plain))?)
    }

    /// The text that [`Self::encrypt`] was given.
    ///
    /// # Errors
    /// The token fails, or the ciphertext is damaged or of another key.
    pub fn decrypt(
        &self,
        mut nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, TokenError> {
        let mechanism = gcm(&mut nonce, authenticated)?;
        Ok(self
            .token
            .with(|session| session.decrypt(&mechanism, self.key, sealed))?
            .into())
    }
}
