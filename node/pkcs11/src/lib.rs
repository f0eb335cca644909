//! Keys in a PKCS#11 token, which cannot be exported.
//!
//! A [`Token`] is a loaded module, a slot in it, and a login; a [`Pkcs11Key`] signs as long as that lasts. ML-DSA needs
//! PKCS#11 3.2. A [`Connection`] uses keys by their labels, and logs in again when the token returns.
//!
//! A module is native code in this process, so its crash is ours. Its answers are checked: a signature is
//! verified before it is used. Creating tokens, PINs and backups is left to the token's own tools. A PIN is
//! tried only once, because tokens lock after a few wrong ones.

#![forbid(unsafe_code)]

mod connection;
mod key;
mod token;

pub use connection::Connection;
pub use key::Pkcs11Key;
pub use token::{Token, TokenConfig, TokenError, TokenPlace};
