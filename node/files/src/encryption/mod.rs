//! Encryption at rest: the files of a data folder under AES-256-GCM, with keys that a key-encryption key wraps.
//!
//! | file | responsibility |
//! |---|---|
//! | `kek`, `keyring` | the key-encryption key; the data keys, and the file in which they are wrapped |
//! | `sectors` | the format of an encrypted file, which `docs/internals/formats/encryption.md` defines |
//! | `shared` | an open file, which may be converted while it is used |
//! | `vault` | an unlocked data folder; `protected`: the files in it that are encrypted |
//! | `maintenance` | encrypts existing files, and rotates the data key |
//!
//! The one idea to know first: a process unlocks a data folder once, as it would mount a file system. From then on
//! [`DataFile`](crate::DataFile) encrypts what is written there, and its callers handle no keys.
//!
//! Decision: each sector of the disk is encrypted by itself. A disk writes a sector completely or not at all, so the log, the
//! database and the audit log keep their own rules for a crash, and a key is rotated in place. The price is 7.6 % more space.

mod kek;
mod keyring;
mod maintenance;
mod protected;
pub(crate) mod sectors;
pub(crate) mod shared;
pub(crate) mod vault;

pub use kek::{Kek, KekError};
pub(crate) use keyring::DataKeys;
pub use keyring::{KEYRING_FILE, UnlockError};
pub use maintenance::Maintained;
pub use sectors::damaged_at;
pub use vault::{Status, Vault, is_encrypted};
