//! Encryption of tenants' secrets. Their rows are in the access state, so every node has them, sealed.
//!
//! | file | responsibility |
//! |---|---|
//! | `keys` | this node's key-encryption keys: from files, or in a provider |
//! | `sealed` | the envelope: a data key for each value, wrapped by such a key |

mod keys;
mod sealed;

pub(crate) use keys::ID_TEXT;
pub use keys::{OpenKeysError, SecretKeys, forbid_core_dumps};
pub use sealed::{SealError, Sealed};
