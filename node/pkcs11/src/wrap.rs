//! Encrypts small values, such as data keys, with an AES-256 key that never leaves its token.
//!
//! A token in the network loses its sessions when it restarts. So after a failure the key is opened again, once for each call.

use std::sync::{Arc, Mutex, PoisonError};

use cryptoki::object::ObjectHandle;
use zeroize::Zeroizing;

use crate::envelope::gcm;
use crate::token::{Token, TokenConfig, TokenError};

/// The nonce of the check value. No other text is encrypted with it.
const CHECK_NONCE: [u8; 12] = [0xff; 12];

/// An AES-256 key in a token that cannot be exported. Its calls block.
#[derive(Debug)]
pub struct WrappingKey {
    config: Arc<TokenConfig>,
    label: String,
    /// Identifies the key: after a restart of the token the label could name another one.
    check_value: Vec<u8>,
    /// `None` after the token has rejected the PIN: more attempts would lock it.
    opened: Mutex<Option<OpenKey>>,
}

#[derive(Debug)]
struct OpenKey {
    token: Token,
    key: ObjectHandle,
}

impl OpenKey {
    /// Returns the key and its check value.
    fn open(config: &TokenConfig, label: &str) -> Result<(Self, Vec<u8>), TokenError> {
        let token = Token::open(config)?;
        let key = token.envelope_key(label)?;
        let opened = Self { token, key };
        let check_value = opened.encrypt(CHECK_NONCE, b"check", b"value")?;
        Ok((opened, check_value))
    }

    fn encrypt(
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

    fn decrypt(
        &self,
        mut nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        let mechanism = gcm(&mut nonce, authenticated)?;
        Ok(self
            .token
            .with(|session| session.decrypt(&mechanism, self.key, sealed))?)
    }
}

impl WrappingKey {
    /// Logs in to a token, and finds the key with this label.
    ///
    /// # Errors
    /// The token cannot be opened, or the key is missing, of another kind, or may leave the token.
    pub fn open(config: Arc<TokenConfig>, label: &str) -> Result<Self, TokenError> {
        let (opened, check_value) = OpenKey::open(&config, label)?;
        Ok(Self {
            config,
            label: label.to_owned(),
            check_value,
            opened: Mutex::new(Some(opened)),
        })
    }

    /// The ciphertext of AES-GCM with its tag. A nonce MUST NOT be used with two different texts.
    ///
    /// # Errors
    /// The token fails.
    pub fn encrypt(
        &self,
        nonce: [u8; 12],
        authenticated: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        self.call(|key| key.encrypt(nonce, authenticated, plain))
    }

    /// The text that [`Self::encrypt`] was given.
    ///
    /// # Errors
    /// The token fails, or the ciphertext is damaged or of another key.
    pub fn decrypt(
        &self,
        nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, TokenError> {
        self.call(|key| key.decrypt(nonce, authenticated, sealed))
            .map(Into::into)
    }

    fn call(
        &self,
        act: impl Fn(&OpenKey) -> Result<Vec<u8>, TokenError>,
    ) -> Result<Vec<u8>, TokenError> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(bytes) = act(opened.as_ref().ok_or(TokenError::WrongPin)?) {
            return Ok(bytes);
        }
        match OpenKey::open(&self.config, &self.label) {
            Ok((key, check_value)) if check_value == self.check_value => act(opened.insert(key)),
            Ok(_) => Err(TokenError::Replaced {
                label: self.label.clone(),
            }),
            Err(error @ (TokenError::WrongPin | TokenError::Locked)) => {
                *opened = None;
                Err(error)
            }
            Err(error) => Err(error),
        }
    }
}
