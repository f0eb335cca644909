//! A PKCS#11 token as a provider. A name is a label; a wrapped value is a nonce, and the ciphertext of AES-GCM with its tag.

use std::{error::Error as _, path::Path, sync::Arc};

use caxton_files::{durable, secret_file};
use caxton_pkcs11::{Connection, TokenConfig, TokenError, TokenPlace};
use caxton_pki::{KeyAlgorithm, PublicKey};
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use crate::{
    backend::{Backend, Call, Cause, Failure, random},
    providers::OpenProvidersError,
    secrets::ID_TEXT,
};

const PIN_BYTES_MAX: usize = 4_096;

/// A module that hangs keeps one thread: all other calls wait for the lock, until their deadlines.
pub(crate) struct Pkcs11(Arc<Mutex<Connection>>);

impl Pkcs11 {
    pub(crate) fn open(
        module: &Path,
        token: &str,
        pin_file: &Path,
    ) -> Result<Self, OpenProvidersError> {
        secret_file::check(pin_file).map_err(durable::at(pin_file))??;
        let pin = durable::read_text(pin_file, PIN_BYTES_MAX)?;
        if pin.trim().is_empty() {
            return Err(OpenProvidersError::EmptyPin);
        }
        let config = TokenConfig {
            module: module.to_owned(),
            place: TokenPlace::Label(token.to_owned()),
            pin: pin
                .trim_end_matches(['\r', '\n'])
                .as_bytes()
                .to_vec()
                .into(),
        };
        Ok(Self(Arc::new(Mutex::new(Connection::new(config)))))
    }

    /// Runs `act` with its own copy of `label`.
    fn call<T: Send + 'static>(
        &self,
        label: &str,
        act: impl FnOnce(&mut Connection, &str) -> Result<T, TokenError> + Send + 'static,
    ) -> Call<'_, T> {
        let label = label.to_owned();
        Box::pin(async move {
            let mut connection = Arc::clone(&self.0).lock_owned().await;
            let done = tokio::task::spawn_blocking(move || act(&mut connection, &label)).await;
            done.map_err(|error| Cause::Unavailable.because(error.to_string()))?
                .map_err(|error| failure(&error))
        })
    }
}

fn failure(error: &TokenError) -> Failure {
    let cause = match error {
        TokenError::NoToken | TokenError::Token(_) => Cause::Unavailable,
        TokenError::Unsupported(_) => Cause::Unsupported,
        _ => Cause::Refused,
    };
    let source = error.source().map(|source| format!(": {source}"));
    cause.because(format!("{error}{}", source.unwrap_or_default()))
}

impl Backend for Pkcs11 {
    fn probe(&self) -> Call<'_, ()> {
        self.call("", |token, _| token.probe())
    }

    fn find<'a>(&'a self, name: &'a str, is_wrapping: bool) -> Call<'a, ()> {
        self.call(name, move |token, label| token.find(label, is_wrapping))
    }

    fn create_signing_key<'a>(
        &'a self,
        label: &'a str,
        algorithm: KeyAlgorithm,
    ) -> Call<'a, (String, PublicKey)> {
        self.call(label, move |token, label| {
            Ok((label.to_owned(), token.generate_key(label, algorithm)?))
        })
    }

    fn sign<'a>(
        &'a self,
        name: &'a str,
        public: &'a PublicKey,
        message: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        let (algorithm, message) = (public.key_algorithm(), message.to_vec());
        self.call(name, move |token, label| {
            token.sign(label, algorithm, &message)
        })
    }

    fn create_wrapping_key<'a>(&'a self, label: &'a str) -> Call<'a, String> {
        self.call(label, |token, label| {
            token
                .generate_wrapping_key(label)
                .map(|()| label.to_owned())
        })
    }

    fn identify<'a>(&'a self, name: &'a str) -> Call<'a, [u8; 8]> {
        self.call(name, |token, label| {
            let encrypted = token.encrypt(label, [0; 12], b"", ID_TEXT)?;
            Ok(encrypted.first_chunk().copied().unwrap_or_default())
        })
    }

    fn wrap<'a>(&'a self, name: &'a str, context: &'a [u8], plain: &'a [u8]) -> Call<'a, Vec<u8>> {
        let (context, plain) = (context.to_vec(), Zeroizing::new(plain.to_vec()));
        Box::pin(async move {
            let nonce = random()?;
            let sealed = self.call(name, move |token, label| {
                token.encrypt(label, nonce, &context, &plain)
            });
            Ok([&nonce[..], &sealed.await?].concat())
        })
    }

    fn unwrap<'a>(
        &'a self,
        name: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> Call<'a, Zeroizing<Vec<u8>>> {
        Box::pin(async move {
            let damaged = || {
                Cause::Damaged.because(format!("the value is damaged, or not of the key `{name}`"))
            };
            let (nonce, sealed) = wrapped.split_first_chunk().ok_or_else(damaged)?;
            let (nonce, context, sealed) = (*nonce, context.to_vec(), sealed.to_vec());
            let opened = self.call(name, move |token, label| {
                token.decrypt(label, nonce, &context, &sealed)
            });
            opened.await?.ok_or_else(damaged)
        })
    }
}
