//! Keys outside the node, and keys that protect other keys.
//!
//! | file | responsibility |
//! |---|---|
//! | `providers` | the configured providers: deadlines, health, and the record of each use |
//! | `backend` | what a provider must do; `pkcs11`, `aws` and `google` do it, the last two through `https` |
//! | `signing` | signing keys in a provider, or wrapped by it |
//! | `data_folder` | the key-encryption key of the data folder |
//! | `secrets` | the encryption of tenants' secrets |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod aws;
mod backend;
pub mod data_folder;
mod google;
mod https;
mod pkcs11;
mod providers;
pub mod secrets;
mod signing;

pub use backend::{Cause, ProviderError};
pub use caxton_config::KeyProvider;
pub use providers::{KeyUse, OpenProvidersError, Providers};
pub use signing::{LastFailure, StoredKey};
