//! The certificate authority of a cluster, in a folder. All operations here are offline: no node takes part.
//!
//! `caxton security …` and `caxton cluster init` use this crate; a node with the ca role opens the same folder. The
//! contents of certificates are defined by `caxton-pki`.
//!
//! ```text
//! DIR/            0700, locked while a command uses it
//!   ca.json       the whole state: trust domain, order of the keys, revocation lists, issued certificates
//!   keys/         private keys, encrypted with a passphrase, or references to keys in a provider; those of roots may be kept elsewhere
//!   trust.pem     the trust bundle for members, derived from ca.json
//! ```
//!
//! - `folder`: [`CaFolder`], opened with its keys; [`CaView`], read without them
//! - `keys`: creates, encrypts and decrypts keys; `error`: the errors of this module
//! - `state`: the contents of `ca.json`
//! - `issue`: certificates for nodes; `revoke`: revocation and its lists; `rotate`, `rotation`: new authorities
//! - `service`: the operations of a node with the ca role; `restore`: after a restore from a backup
//! - `replicated`: the files that every node that can sign has
//! - `inspect`: shows files and verifies chains
//! - `node_files`: a node's certificate in the files that its configuration names
//! - `passphrase`: reads passphrases; `report`: the certificates and lists of an authority, for people
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

mod error;
mod folder;
mod inspect;
mod inventory;
mod issue;
mod keys;
mod node_files;
mod passphrase;
mod plan;
mod replicated;
mod report;
mod restore;
mod revoke;
mod rotate;
mod rotation;
mod service;
mod state;
#[cfg(test)]
mod tests;

pub use caxton_files::FileError;
pub use caxton_keys::Providers;
pub use error::{CaError, Responsible};
pub use folder::{CaFolder, CaView, Terms, authority_folder, refuse_early, refuse_full};
pub use inspect::{ChainReport, InspectedItem, look, verify};
pub use inventory::{ListedCertificate, list_certificates};
pub use issue::{Issue, IssuedCertificate, Renew, Renewal, server_names};
pub use keys::{KeyAccess, Protection};
pub use passphrase::{Passphrase, PassphraseError, UnclearPassphrase};
pub use replicated::{Files, are_plain, keys_of, write_files};
pub use report::{AuthorityRow, CaReport, CertificateRow, ListRow};
pub use revoke::{Lists, REASONS, Revoked, Which};
pub use rotation::Rotation;
pub use service::{Chains, Members};
pub use state::StateError;
