//! Credentials for a node: API keys and client certificates, and the files from which they are read.

use std::{fmt, path::Path};

use serde::{Deserialize, Serialize};

use crate::commands::files;
use crate::{
    error::CliError,
    exit::Exit,
    explain,
    node::{secret_file, text},
};

/// The largest file with a key or with certificates. A bundle of all public CAs has 220 KB.
const FILE_BYTES_MAX: usize = 4 << 20;

/// A text that is never shown in debug output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Takes a text.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Reads the API key from a text that a person or a secret store provided at `place`.
    ///
    /// # Errors
    /// The text is not an API key, or contains more than one.
    pub fn api_key(text: &str, place: &str) -> Result<Self, CliError> {
        text::word(text).map(Self::new).map_err(|error| {
            let what = format!("the API key in {place} is not valid");
            CliError::new(&explain::INPUT, Exit::Usage, what).because(&error)
        })
    }

    /// The text itself.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// A client certificate, shown to the node in the handshake.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCertificate {
    /// The chain, leaf first, PEM.
    pub chain_pem: String,
    /// The leaf's private key, PEM.
    pub key_pem: Secret,
}

impl ClientCertificate {
    /// Reads both files.
    ///
    /// # Errors
    /// One of them cannot be read, or other users can read the private key.
    pub fn read(chain: &Path, key: &Path) -> Result<Self, CliError> {
        Ok(Self {
            chain_pem: read_text(chain)?,
            key_pem: Secret::new(read_secret_text(key)?),
        })
    }
}

/// Reads a file with a secret.
///
/// # Errors
/// The file cannot be read, or other users can read it.
pub fn read_secret_text(path: &Path) -> Result<String, CliError> {
    let text = read_text(path)?;
    if let Ok(Err(exposed)) = secret_file::check(path) {
        let what = format!("{} is readable by other users", path.display());
        return Err(
            CliError::new(&explain::INPUT, Exit::Usage, what).fix(exposed.remedy.to_string())
        );
    }
    Ok(text)
}

/// Reads the API key in a file.
///
/// # Errors
/// The file cannot be read, other users can read it, or it does not contain an API key.
pub fn read_api_key(path: &Path) -> Result<Secret, CliError> {
    Secret::api_key(&read_secret_text(path)?, &path.display().to_string())
}

/// Reads a text file that the user named, in any common encoding.
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read_text(path: &Path) -> Result<String, CliError> {
    let unreadable = |error: &dyn std::error::Error| {
        let what = format!("{} cannot be read", path.display());
        CliError::new(&explain::INPUT, Exit::Usage, what).because(error)
    };
    let bytes = files::read(path, FILE_BYTES_MAX)?;
    let text = text::decode(&bytes).map_err(|error| unreadable(&error))?;
    Ok(text.to_string())
}
