//! Keys of authorities outside this process's files: in a PKCS#11 token, or in an envelope that only a token
//! opens.
//!
//! A [`Token`] is a loaded module, a slot in it, and a login. It yields one of two signers for
//! [`caxton_pki::CertificateAuthority`], with different guarantees:
//!
//! | signer | where the private key is | what a stolen disk yields | what a compromised process yields |
//! |---|---|---|---|
//! | [`Pkcs11Key`] | in the token, always | nothing | signatures, as long as the login lasts |
//! | [`EnvelopedKey`] | sealed on disk; in memory once opened | nothing without the token | the key |
//!
//! The first needs a token that supports ML-DSA (PKCS#11 3.2); the second any token with AES-GCM.
//! [`caxton_pki::Custody`] names the two, for logs and pages that show a key.
//!
//! [`WrappingKeys`] encrypt the data keys of secrets in the token.
//!
//! A module is native code in this process, so its crash is ours. Its answers are checked: a signature is
//! verified before it is used. Creating tokens, PINs and backups is left to the token's own tools. A PIN is
//! tried only once, because tokens lock after a few wrong ones.

#![forbid(unsafe_code)]

mod envelope;
mod key;
mod token;
mod wrap;

pub use envelope::{EnvelopeError, EnvelopedKey};
pub use key::Pkcs11Key;
pub use token::{Token, TokenConfig, TokenError, TokenPlace};
pub use wrap::WrappingKeys;
