//! Reads files with certificates and keys.

use std::{
    error::Error as _,
    path::{Path, PathBuf},
};

use caxton_files::{
    FileError, durable,
    secret_file::{self, ExposedError},
};
use caxton_pki::pem;
use zeroize::Zeroizing;

/// The node's certificates cannot be loaded. Files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// Other users can read a key.
    #[error(transparent)]
    KeyExposed(#[from] ExposedError),
    /// A file has invalid contents.
    #[error("`{path}`: {reason}")]
    Content { path: PathBuf, reason: String },
    /// A certificate or key could not be issued or used.
    #[error("the node's certificate or key cannot be issued or used: {0}")]
    Issue(String),
}

/// SECURITY: refuses a key that other users can read.
pub fn refuse_exposed(path: &Path) -> Result<(), IdentityError> {
    Ok(secret_file::check(path).map_err(durable::at(path))??)
}

/// Reads a text file that a person or a secret store may have written.
pub fn read_text(path: &Path) -> Result<Zeroizing<String>, IdentityError> {
    Ok(durable::read_text(path, pem::PEM_BYTES_MAX)?)
}

/// An error with its cause in one line, where only a text can be passed on.
pub fn with_cause(error: &IdentityError) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn file_that_is_not_a_text_is_refused_with_the_cause() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ca.pem");
        let refused = |content: &[u8]| {
            fs::write(&file, content).unwrap();
            with_cause(&read_text(&file).unwrap_err())
        };
        let text = refused(b"a\nb\xfc\n");
        assert!(text.contains("ca.pem"), "{text}");
        assert!(
            text.ends_with("line 2 is not UTF-8: save the text as UTF-8"),
            "{text}"
        );
        let text = refused("a".repeat(pem::PEM_BYTES_MAX + 1).as_bytes());
        assert!(
            text.ends_with("file is larger than 1048576 bytes"),
            "{text}"
        );
    }
}
