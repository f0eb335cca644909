//! What a provider must do, and how it can fail.

use caxton_config::KeyProvider;
use caxton_pki::{KeyAlgorithm, PublicKey};
use futures_util::future::BoxFuture;
use zeroize::Zeroizing;

/// The longest reason, in characters: it may quote a server.
const REASON_CHARS_MAX: usize = 400;

/// The class of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The provider does not answer, or not now.
    Unavailable,
    /// It rejects the credentials, or the use of this key, or has no such key.
    Refused,
    /// It has no keys of this algorithm.
    Unsupported,
    /// The ciphertext is damaged, or of another key.
    Damaged,
}

impl Cause {
    /// A failure of this class. The reason is cut to one line.
    pub(crate) fn because(self, reason: impl AsRef<str>) -> Failure {
        let letters = reason.as_ref().chars().take(REASON_CHARS_MAX);
        let letters = letters.map(|letter| if letter.is_control() { ' ' } else { letter });
        Failure {
            cause: self,
            reason: letters.collect(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) reason: String,
}

impl Failure {
    pub(crate) fn of(self, provider: KeyProvider) -> ProviderError {
        ProviderError {
            provider,
            cause: self.cause,
            reason: self.reason,
        }
    }
}

/// A provider has not done what was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key provider `{provider}`: {reason}")]
pub struct ProviderError {
    pub provider: KeyProvider,
    pub cause: Cause,
    /// One line, without secrets.
    pub reason: String,
}

pub(crate) type Call<'a, T> = BoxFuture<'a, Result<T, Failure>>;

/// One provider. No key that it creates can be exported, and none is ever deleted.
pub(crate) trait Backend: Send + Sync + 'static {
    /// Checks that it answers and accepts the credentials, without using a key.
    fn probe(&self) -> Call<'_, ()>;

    /// Checks that it has a key, without using it. A service is only asked for one that signs: others would need a further right.
    fn find<'a>(&'a self, name: &'a str, is_wrapping: bool) -> Call<'a, ()>;

    /// Returns the name of a new key pair, and its public half.
    fn create_signing_key<'a>(
        &'a self,
        label: &'a str,
        algorithm: KeyAlgorithm,
    ) -> Call<'a, (String, PublicKey)>;

    /// A signature as X.509 has it.
    fn sign<'a>(
        &'a self,
        name: &'a str,
        public: &'a PublicKey,
        message: &'a [u8],
    ) -> Call<'a, Vec<u8>>;

    /// Returns the name of a new AES-256 key.
    fn create_wrapping_key<'a>(&'a self, label: &'a str) -> Call<'a, String>;

    /// Eight bytes that are the same for every name of a wrapping key. From then on the name stands for this key only.
    fn identify<'a>(&'a self, name: &'a str) -> Call<'a, [u8; 8]>;

    fn wrap<'a>(&'a self, name: &'a str, context: &'a [u8], plain: &'a [u8]) -> Call<'a, Vec<u8>>;

    fn unwrap<'a>(
        &'a self,
        name: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> Call<'a, Zeroizing<Vec<u8>>>;
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    let filled = aws_lc_rs::rand::fill(&mut bytes);
    filled
        .map(|()| bytes)
        .map_err(|_unspecified| Cause::Unavailable.because("the system's random generator failed"))
}
