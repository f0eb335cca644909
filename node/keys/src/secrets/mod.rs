//! Encryption of tenants' secrets. Their rows are in the access state, so every node has them, sealed.
//!
//! | file | responsibility |
//! |---|---|
//! | `content` | the key of a tenant's restricted content, which is sealed like a secret |
//! | `keys` | this node's key-encryption keys: from files, or in a provider |
//! | `sealed` | the envelope: a data key for each value, wrapped by such a key |

mod content;
mod keys;
mod sealed;

pub use content::ContentKey;
pub(crate) use keys::ID_TEXT;
pub use keys::{OpenKeysError, SecretKeys, forbid_core_dumps};
pub use sealed::{SealError, Sealed};
