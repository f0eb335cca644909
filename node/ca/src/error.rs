//! Errors of the certificate authority, and who has to act.

use std::path::PathBuf;

use caxton_files::{durable::FileError, secret_file::ExposedError};
use caxton_pki::{
    ClusterError, IssueError, KeyError, LoadClusterError, OpenKeyError, ParseSpiffeIdError,
    SealKeyError, TrustBundleError, pem,
};

use super::{
    passphrase::UnclearPassphrase,
    state::{ISSUED_MAX, StateError},
};

/// What kind of problem an error is, and so who has to act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responsible {
    /// The input is not usable.
    Input,
    /// The target exists already or is in use.
    Conflict,
    /// The target does not exist.
    NotFound,
    /// The current state does not allow the operation.
    Refused,
    /// A key provider does not work.
    Provider,
}

/// The operation failed. The authority is unchanged, unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("`{0}` already contains a certificate authority")]
    Exists(PathBuf),
    #[error("`{0}` is not empty: choose an empty folder for the new certificate authority")]
    NotEmpty(PathBuf),
    #[error("`{0}` contains no certificate authority")]
    NoCa(PathBuf),
    #[error(
        "`{0}` is in use by another process; if that is a running node, omit --dir to use its API"
    )]
    Busy(PathBuf),
    /// Other users can read or change the folder.
    #[error("`{0}` is accessible to other users: chmod go-rwx `{0}`")]
    Exposed(PathBuf),
    /// Other users can read a key.
    #[error(transparent)]
    KeyExposed(#[from] ExposedError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the certificate authority in `{path}` cannot be read")]
    State { path: PathBuf, source: StateError },
    #[error("the keys of this authority are encrypted, and no passphrase was given")]
    PassphraseNeeded,
    /// Other programs could read the passphrase file differently.
    #[error("the passphrase cannot be used to encrypt new keys")]
    PassphraseUnclear(#[source] UnclearPassphrase),
    #[error("the keys of this authority are not encrypted: omit the passphrase")]
    PassphraseUnneeded,
    #[error("the key in `{path}` cannot be decrypted")]
    OpenKey { path: PathBuf, source: OpenKeyError },
    #[error("`{path}` contains no usable key")]
    ReadKey {
        path: PathBuf,
        source: pem::PemError,
    },
    #[error("`{0}` contains a key that is not this authority's")]
    WrongKey(PathBuf),
    /// The key of an intermediate, which signs certificates, is missing.
    #[error("the key `{0}` is missing; only root keys may be kept elsewhere")]
    KeyGone(PathBuf),
    #[error(transparent)]
    Provider(#[from] caxton_keys::ProviderError),
    #[error("a key could not be encrypted")]
    SealKey(#[source] SealKeyError),
    #[error("a key could not be generated")]
    MakeKey(#[source] KeyError),
    #[error("`{name}` is not a valid trust domain")]
    TrustDomain {
        name: String,
        source: ParseSpiffeIdError,
    },
    #[error("certificates and keys in the folder do not belong together")]
    Load(#[source] LoadClusterError),
    #[error("the certificate authority refused the change")]
    Cluster(#[from] ClusterError),
    #[error("the certificate could not be issued")]
    Issue(#[from] IssueError),
    #[error("the trust bundle is too large")]
    Bundle(#[source] TrustBundleError),
    #[error("limit of {ISSUED_MAX} unexpired certificates reached: wait until some expire")]
    Full,
    /// Some input is not usable.
    #[error("{0}")]
    Input(String),
    /// The target does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The folder is in use.
    #[error("{0}")]
    Taken(String),
    /// The current state does not allow the operation.
    #[error("{0}")]
    Refused(String),
}

impl CaError {
    /// What kind of problem this is.
    #[must_use]
    pub fn fault(&self) -> Responsible {
        match self {
            Self::Exists(_) | Self::NotEmpty(_) | Self::Busy(_) | Self::Taken(_) => {
                Responsible::Conflict
            }
            Self::NoCa(_) | Self::NotFound(_) => Responsible::NotFound,
            Self::PassphraseNeeded
            | Self::PassphraseUnneeded
            | Self::PassphraseUnclear(_)
            | Self::OpenKey { .. }
            | Self::TrustDomain { .. }
            | Self::SealKey(SealKeyError::Passphrase)
            | Self::Input(_) => Responsible::Input,
            Self::Provider(_) => Responsible::Provider,
            _ => Responsible::Refused,
        }
    }
}
