//! The keys of one token by their labels, for as long as the process runs.
//!
//! A token in the network loses its sessions when it restarts, and some modules then find it only after they are initialized
//! again. That ends all sessions of the process, so one value has all keys that the process uses.

use std::collections::HashMap;

use caxton_pki::{KeyAlgorithm, PublicKey, Signer as _};
use cryptoki::context::Pkcs11;
use cryptoki::mechanism::{Mechanism, aead::GcmParams};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use zeroize::Zeroizing;

use crate::key::{Pkcs11Key, sign};
use crate::token::{Token, TokenConfig, TokenError};

/// The nonce of the check values. No other text is encrypted with it.
const CHECK_NONCE: [u8; 12] = [0xff; 12];
const TAG_BITS: u64 = 128;

/// A token that is logged in to when it is needed. Its calls block. The process MUST NOT use the module otherwise.
#[derive(Debug)]
pub struct Connection {
    config: TokenConfig,
    login: Option<Login>,
    /// The token has rejected the PIN, and more attempts would lock it.
    is_rejected: bool,
    /// Identify the AES keys: after a restart of the token a label could name another one.
    check_values: HashMap<String, Vec<u8>>,
    /// Keeps the module loaded between two logins: one that has threads must not be unloaded before it is finalized.
    module: Option<Pkcs11>,
}

/// A session, and the AES keys that were checked in it.
#[derive(Debug)]
struct Login {
    token: Token,
    keys: HashMap<String, ObjectHandle>,
}

impl Connection {
    /// Nothing is loaded yet.
    #[must_use]
    pub fn new(config: TokenConfig) -> Self {
        Self {
            config,
            login: None,
            is_rejected: false,
            check_values: HashMap::new(),
            module: None,
        }
    }

    /// Checks that the token is there, and that the login lasts.
    ///
    /// # Errors
    /// The token cannot be opened.
    pub fn probe(&mut self) -> Result<(), TokenError> {
        self.call(|own| own.login()?.token.probe())
    }

    /// Checks that the token has a private key with this label, or an AES key.
    ///
    /// # Errors
    /// The token fails, or lacks the key.
    pub fn find(&mut self, label: &str, is_wrapping: bool) -> Result<(), TokenError> {
        let class = if is_wrapping {
            ObjectClass::SECRET_KEY
        } else {
            ObjectClass::PRIVATE_KEY
        };
        self.call(|own| own.login()?.token.find(class, label).map(drop))
    }

    /// Creates a key pair.
    ///
    /// # Errors
    /// [`TokenError::Unsupported`] if the token lacks the algorithm.
    pub fn generate_key(
        &mut self,
        label: &str,
        algorithm: KeyAlgorithm,
    ) -> Result<PublicKey, TokenError> {
        self.call(|own| {
            Ok(Pkcs11Key::generate_as(&own.login()?.token, label, algorithm)?.public_key())
        })
    }

    /// A signature as X.509 has it. The caller verifies it.
    ///
    /// # Errors
    /// The token fails, or lacks the key.
    pub fn sign(
        &mut self,
        label: &str,
        algorithm: KeyAlgorithm,
        message: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        self.call(|own| {
            let token = &own.login()?.token;
            sign(
                token,
                token.find(ObjectClass::PRIVATE_KEY, label)?,
                algorithm,
                message,
            )
        })
    }

    /// Creates an AES-256 key.
    ///
    /// # Errors
    /// The token fails, or the label is in use.
    pub fn generate_wrapping_key(&mut self, label: &str) -> Result<(), TokenError> {
        let template = [
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Encrypt(true),
            Attribute::Decrypt(true),
            Attribute::KeyType(KeyType::AES),
            Attribute::ValueLen(32.into()),
            Attribute::Label(label.as_bytes().to_vec()),
        ];
        self.call(|own| {
            let token = &own.login()?.token;
            token.expect_free(ObjectClass::SECRET_KEY, label)?;
            token.with(|session| session.generate_key(&Mechanism::AesKeyGen, &template))?;
            Ok(())
        })
    }

    /// The ciphertext of AES-GCM with its tag. A nonce MUST NOT be used with two different texts.
    ///
    /// # Errors
    /// The token fails, or the key is missing, of another kind, or can be exported.
    pub fn encrypt(
        &mut self,
        label: &str,
        nonce: [u8; 12],
        authenticated: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        self.call(|own| {
            let key = own.wrapping_key(label)?;
            encrypt(&own.login()?.token, key, nonce, authenticated, plain)
        })
    }

    /// The text that [`Self::encrypt`] was given; `None` if the ciphertext is damaged or of another key.
    ///
    /// # Errors
    /// As [`Self::encrypt`].
    pub fn decrypt(
        &mut self,
        label: &str,
        nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Option<Zeroizing<Vec<u8>>>, TokenError> {
        self.call(|own| {
            let (key, mut nonce) = (own.wrapping_key(label)?, nonce);
            let (token, mechanism) = (&own.login()?.token, gcm(&mut nonce, authenticated)?);
            match token.with(|session| session.decrypt(&mechanism, key, sealed)) {
                Ok(plain) => Ok(Some(plain.into())),
                // Tokens report a wrong tag with different codes, among them a general error.
                Err(_) => check_value(token, key).map(|_works| None),
            }
        })
    }

    /// Logs in again, once, if an earlier session fails.
    fn call<T>(
        &mut self,
        act: impl Fn(&mut Self) -> Result<T, TokenError>,
    ) -> Result<T, TokenError> {
        let had_login = self.login.is_some();
        match act(self) {
            Err(TokenError::Token(_) | TokenError::NoKey { .. } | TokenError::NoToken)
                if had_login =>
            {
                self.login = None;
                act(self)
            }
            result => result,
        }
    }

    fn login(&mut self) -> Result<&mut Login, TokenError> {
        if self.is_rejected {
            return Err(TokenError::WrongPin);
        }
        let login = match self.login.take() {
            Some(login) => login,
            None => {
                match &self.module {
                    Some(module) => drop(module.clone().finalize()),
                    None => self.module = Pkcs11::new(&self.config.module).ok(),
                }
                let token = Token::open(&self.config);
                self.is_rejected = matches!(token, Err(TokenError::WrongPin | TokenError::Locked));
                Login {
                    token: token?,
                    keys: HashMap::new(),
                }
            }
        };
        Ok(self.login.insert(login))
    }

    fn wrapping_key(&mut self, label: &str) -> Result<ObjectHandle, TokenError> {
        let login = self.login()?;
        if let Some(key) = login.keys.get(label) {
            return Ok(*key);
        }
        let token = &login.token;
        let key = token.find(ObjectClass::SECRET_KEY, label)?;
        token.expect_kept(key, label)?;
        let found = token.attributes(key, &[AttributeType::KeyType, AttributeType::ValueLen])?;
        if !found.contains(&Attribute::KeyType(KeyType::AES))
            || !found.contains(&Attribute::ValueLen(32.into()))
        {
            return Err(TokenError::WrongKind {
                label: label.to_owned(),
                expected: "AES-256",
            });
        }
        let value = check_value(token, key)?;
        if *self
            .check_values
            .entry(label.to_owned())
            .or_insert_with(|| value.clone())
            != value
        {
            return Err(TokenError::Replaced);
        }
        self.login()?.keys.insert(label.to_owned(), key);
        Ok(key)
    }
}

fn check_value(token: &Token, key: ObjectHandle) -> Result<Vec<u8>, TokenError> {
    encrypt(token, key, CHECK_NONCE, b"check", b"value")
}

fn encrypt(
    token: &Token,
    key: ObjectHandle,
    mut nonce: [u8; 12],
    authenticated: &[u8],
    plain: &[u8],
) -> Result<Vec<u8>, TokenError> {
    let mechanism = gcm(&mut nonce, authenticated)?;
    Ok(token.with(|session| session.encrypt(&mechanism, key, plain))?)
}

fn gcm<'a>(nonce: &'a mut [u8], authenticated: &'a [u8]) -> Result<Mechanism<'a>, TokenError> {
    Ok(Mechanism::AesGcm(GcmParams::new(
        nonce,
        authenticated,
        TAG_BITS.into(),
    )?))
}
