//! Encrypts small values, such as data keys, with AES-256 keys that never leave their token.
//!
//! A token in the network loses its sessions when it restarts, and some modules then find it only after they are initialized
//! again. That ends all sessions of the process, so one value has all keys that the process uses.

use std::sync::{Mutex, PoisonError};

use cryptoki::context::Pkcs11;
use cryptoki::object::ObjectHandle;
use zeroize::Zeroizing;

use crate::envelope::gcm;
use crate::token::{Token, TokenConfig, TokenError};

/// The nonce of the check values. No other text is encrypted with it.
const CHECK_NONCE: [u8; 12] = [0xff; 12];

/// AES-256 keys in one token that cannot be exported. Its calls block. The process MUST NOT use their module otherwise.
#[derive(Debug)]
pub struct WrappingKeys {
    config: TokenConfig,
    labels: Vec<String>,
    /// Identify the keys: after a restart of the token a label could name another one.
    check_values: Vec<Vec<u8>>,
    state: Mutex<State>,
    /// Keeps the module loaded between two logins: one that has threads must not be unloaded before it is finalized.
    module: Pkcs11,
}

#[derive(Debug)]
enum State {
    Open(Login),
    Closed,
    /// The token has rejected the PIN, and more attempts would lock it.
    Rejected,
}

/// A session, and the key of each label.
#[derive(Debug)]
struct Login {
    token: Token,
    keys: Vec<ObjectHandle>,
}

impl Login {
    fn open(config: &TokenConfig, labels: &[String]) -> Result<Self, TokenError> {
        let token = Token::open(config)?;
        let keys = labels
            .iter()
            .map(|label| token.envelope_key(label))
            .collect::<Result<_, _>>()?;
        Ok(Self { token, keys })
    }

    fn check_values(&self) -> Result<Vec<Vec<u8>>, TokenError> {
        self.keys
            .iter()
            .map(|key| self.encrypt(*key, CHECK_NONCE, b"check", b"value"))
            .collect()
    }

    fn encrypt(
        &self,
        key: ObjectHandle,
        mut nonce: [u8; 12],
        authenticated: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        let mechanism = gcm(&mut nonce, authenticated)?;
        Ok(self
            .token
            .with(|session| session.encrypt(&mechanism, key, plain))?)
    }

    fn decrypt(
        &self,
        key: ObjectHandle,
        mut nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        let mechanism = gcm(&mut nonce, authenticated)?;
        Ok(self
            .token
            .with(|session| session.decrypt(&mechanism, key, sealed))?)
    }
}

impl WrappingKeys {
    /// Logs in to a token, and finds the keys with these labels.
    ///
    /// # Errors
    /// The token cannot be opened, or a key is missing, of another kind, or may leave the token.
    pub fn open(config: TokenConfig, labels: Vec<String>) -> Result<Self, TokenError> {
        let login = Login::open(&config, &labels)?;
        Ok(Self {
            module: Pkcs11::new(&config.module)?,
            config,
            labels,
            check_values: login.check_values()?,
            state: Mutex::new(State::Open(login)),
        })
    }

    /// The ciphertext of AES-GCM with its tag. A nonce MUST NOT be used with two different texts.
    ///
    /// # Errors
    /// The token fails.
    pub fn encrypt(
        &self,
        label: &str,
        nonce: [u8; 12],
        authenticated: &[u8],
        plain: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        self.call(label, |login, key| {
            login.encrypt(key, nonce, authenticated, plain)
        })
    }

    /// The text that [`Self::encrypt`] was given.
    ///
    /// # Errors
    /// The token fails, or the ciphertext is damaged or of another key.
    pub fn decrypt(
        &self,
        label: &str,
        nonce: [u8; 12],
        authenticated: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, TokenError> {
        self.call(label, |login, key| {
            login.decrypt(key, nonce, authenticated, sealed)
        })
        .map(Into::into)
    }

    /// Logs in again, once, if the session has failed.
    fn call(
        &self,
        label: &str,
        act: impl Fn(&Login, ObjectHandle) -> Result<Vec<u8>, TokenError>,
    ) -> Result<Vec<u8>, TokenError> {
        let act = |login: &Login| {
            let key = self
                .labels
                .iter()
                .zip(&login.keys)
                .find(|(own, _)| *own == label);
            let (_, key) = key.ok_or_else(|| TokenError::NoKey {
                label: label.to_owned(),
            })?;
            act(login, *key)
        };
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match &*state {
            State::Open(login) => match act(login) {
                Err(_) if login.check_values().is_err() => *state = State::Closed,
                result => return result,
            },
            State::Closed => {}
            State::Rejected => return Err(TokenError::WrongPin),
        }
        let _not_initialized = self.module.clone().finalize();
        let login = Login::open(&self.config, &self.labels).inspect_err(|error| {
            if matches!(error, TokenError::WrongPin | TokenError::Locked) {
                *state = State::Rejected;
            }
        })?;
        if login.check_values()? != self.check_values {
            return Err(TokenError::Replaced);
        }
        let result = act(&login);
        *state = State::Open(login);
        result
    }
}
