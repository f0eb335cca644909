//! The key-encryption key: 256 bits from a file that is not on the data disk.

use std::{
    fmt::{self, Write as _},
    fs, io,
    path::{Path, PathBuf},
};

use aws_lc_rs::hmac;
use zeroize::Zeroizing;

use crate::{
    FileError, durable,
    secret_file::{self, ExposedError},
};

/// A file with 64 digits in UTF-16 and some line ends is far smaller.
const FILE_BYTES_MAX: usize = 4_096;

/// A key-encryption key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KekError {
    /// The file cannot be read.
    #[error("cannot read the key-encryption key")]
    File(#[from] FileError),
    /// Other users can read the file.
    #[error(transparent)]
    Exposed(#[from] ExposedError),
    /// The file has other content.
    #[error(
        "`{0}` contains no key-encryption key: expected 64 hexadecimal digits, as `openssl rand -hex 32` prints them"
    )]
    Malformed(PathBuf),
    /// The setting has the key instead of its file. It is not repeated.
    #[error(
        "the key-encryption key is given directly: save it in a file with mode 0600, and set that file's path"
    )]
    NotAPath,
    /// The file is inside the folder that it should protect.
    #[error(
        "the key-encryption key `{0}` is in the data folder, where it protects nothing: move it to another disk, or pass it as a systemd credential"
    )]
    InDataFolder(PathBuf),
}

/// A key-encryption key.
#[derive(Clone)]
pub struct Kek(hmac::Key);

impl fmt::Debug for Kek {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kek(..)")
    }
}

impl Kek {
    /// The key with these bytes.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// Reads the key for the data folder `data` from a text file.
    ///
    /// # Errors
    /// The file cannot be read, contains no key, or does not keep it secret.
    pub fn read(path: &Path, data: &Path) -> Result<Self, KekError> {
        if !path.exists()
            && path
                .file_name()
                .and_then(|name| parse(name.to_str()?))
                .is_some()
        {
            return Err(KekError::NotAPath);
        }
        if path.is_dir() {
            return Err(KekError::Malformed(path.to_owned()));
        }
        secret_file::check(path).map_err(durable::at(path))??;
        if let (Ok(file), Ok(data)) = (fs::canonicalize(path), fs::canonicalize(data))
            && file.starts_with(data)
        {
            return Err(KekError::InDataFolder(path.to_owned()));
        }
        let text = crate::text::decode(&durable::read(path, FILE_BYTES_MAX)?);
        let bytes = text.ok().and_then(|text| parse(text.trim()));
        let bytes = bytes.ok_or_else(|| KekError::Malformed(path.to_owned()))?;
        Ok(Self::new(&bytes))
    }

    /// Writes a new random key to a file that does not exist yet, with access only for its owner.
    ///
    /// # Errors
    /// The file exists, or cannot be written. No incomplete key is left.
    pub fn create(path: &Path) -> Result<(), FileError> {
        let bytes = Zeroizing::new(super::keyring::random::<32>().map_err(durable::at(path))?);
        let mut text = Zeroizing::new(String::with_capacity(2 * bytes.len()));
        for byte in bytes.iter() {
            let _infallible = write!(text, "{byte:02x}");
        }
        durable::make_folder(&durable::parent(path))?;
        durable::write_new(path, text.as_bytes(), 0o600).inspect_err(|error| {
            if error.source.kind() != io::ErrorKind::AlreadyExists {
                let _never_created = fs::remove_file(path);
            }
        })
    }

    /// A key or an id for one purpose.
    #[must_use]
    pub fn derive(&self, purpose: &[u8]) -> hmac::Tag {
        hmac::sign(&self.0, purpose)
    }
}

fn parse(text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let mut key = Zeroizing::new([0; 32]);
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    for byte in key.iter_mut() {
        *byte = u8::try_from(16 * digits.next()?? + digits.next()??).ok()?;
    }
    digits.next().is_none().then_some(key)
}
