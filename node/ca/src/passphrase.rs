//! Reads passphrases from a file or standard input, never from a command line, which other users can read. A passphrase
//! is overwritten in memory when it is dropped; copies that the operating system swaps out are not.
//!
//! A passphrase is text, read like any other ([`caxton_files::text`]), without the end of its last line. Some
//! authorities have keys that were encrypted with the exact bytes of such a file, with a byte-order mark and in any
//! encoding. They can still be opened: if the text does not fit, other readings of the same bytes are tried.

use std::{
    fmt, fs,
    io::{self, Read},
    mem,
    path::Path,
};

use caxton_files::{
    secret_file::{self, ExposedError},
    text::{self, TextError},
};
use caxton_pki::{Derivations, PASSPHRASE_BYTES_MAX, PASSPHRASE_BYTES_MIN};
use zeroize::Zeroizing;

const UTF8_MARK: &[u8] = "\u{feff}".as_bytes();
/// Text of the longest passphrase in UTF-16, with a byte-order mark and a line end.
const SOURCE_BYTES_MAX: usize = 2 * PASSPHRASE_BYTES_MAX + 6;

/// A passphrase, which its debug output does not reveal.
pub struct Passphrase {
    bytes: Zeroizing<Vec<u8>>,
    /// Other readings of the source, with which an earlier release may have encrypted keys.
    older: Vec<Zeroizing<Vec<u8>>>,
    /// Why no new keys are encrypted with it.
    unclear: Option<UnclearPassphrase>,
    derivations: Derivations,
}

/// The passphrase decrypts existing keys, but encrypts no new ones: another program could read its source differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnclearPassphrase {
    /// The encoding is not known.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The text is too short without the byte-order mark.
    #[error(
        "a passphrase must have at least {PASSPHRASE_BYTES_MIN} bytes, not counting a byte-order mark"
    )]
    Short,
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(..)")
    }
}

/// No passphrase could be read.
#[derive(Debug, thiserror::Error)]
pub enum PassphraseError {
    #[error("the passphrase in {place} cannot be read")]
    Read {
        /// A file, or standard input.
        place: String,
        source: io::Error,
    },
    /// Other users can read the file.
    #[error(transparent)]
    Exposed(#[from] ExposedError),
    #[error("a passphrase must have {PASSPHRASE_BYTES_MIN} to {PASSPHRASE_BYTES_MAX} bytes")]
    Length,
}

impl Passphrase {
    /// Reads the text of a file, without the end of its last line.
    ///
    /// # Errors
    /// The file cannot be read, other users can read it, or the text is too short or too long.
    pub fn from_file(path: &Path) -> Result<Self, PassphraseError> {
        let failed = |source| PassphraseError::Read {
            place: format!("`{}`", path.display()),
            source,
        };
        let file = fs::File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        // The mode of a pipe, such as `<(pass show ca)`, has no meaning.
        if metadata.is_file() {
            secret_file::check_metadata(path, &metadata)?;
        }
        Self::read(file, &format!("`{}`", path.display()))
    }

    /// Reads the text of `input`, without the end of its last line. Errors name the source as `place`.
    ///
    /// # Errors
    /// As [`Self::from_file`].
    pub fn read(input: impl Read, place: &str) -> Result<Self, PassphraseError> {
        // Allocated at once: a growing buffer would leave copies behind.
        let mut bytes = Zeroizing::new(vec![0; SOURCE_BYTES_MAX + 1]);
        let (mut input, mut length) = (input, 0);
        while let Some(rest) = bytes.get_mut(length..).filter(|rest| !rest.is_empty()) {
            match input.read(rest) {
                Ok(0) => break,
                Ok(read) => length += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => {
                    let place = place.to_owned();
                    return Err(PassphraseError::Read { place, source });
                }
            }
        }
        bytes.truncate(length);
        Self::of(&bytes)
    }

    fn of(source: &[u8]) -> Result<Self, PassphraseError> {
        let usable = |bytes: &[u8]| {
            (PASSPHRASE_BYTES_MIN..=PASSPHRASE_BYTES_MAX).contains(&bytes.len())
                && source.len() <= SOURCE_BYTES_MAX
        };
        let owned = |bytes: &[u8]| Zeroizing::new(bytes.to_vec());
        let verbatim = source
            .strip_suffix(b"\n")
            .map_or(source, |line| line.strip_suffix(b"\r").unwrap_or(line));
        let (bytes, unclear) = match text::decode(source) {
            Ok(text) => (owned(text.trim_end_matches('\n').as_bytes()), None),
            // Random bytes are a valid passphrase; text in an unknown encoding is not.
            Err(error) => (owned(verbatim), is_text(verbatim).then_some(error.into())),
        };
        if !usable(&bytes) {
            return if usable(verbatim) {
                Ok(Self {
                    bytes: owned(verbatim),
                    older: Vec::new(),
                    unclear: Some(UnclearPassphrase::Short),
                    derivations: Derivations::default(),
                })
            } else {
                Err(PassphraseError::Length)
            };
        }
        let marked = Zeroizing::new([UTF8_MARK, &bytes].concat());
        let older = [marked, owned(verbatim)].into_iter();
        let mut older: Vec<_> = older
            .filter(|older| **older != *bytes && usable(older))
            .collect();
        older.dedup();
        Ok(Self {
            bytes,
            older,
            unclear,
            derivations: Derivations::default(),
        })
    }

    /// Whether two passphrases are equal, for one that is typed twice.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }

    /// The same passphrase. Both share what either has derived from it, so that opening an authority again takes no
    /// time.
    pub fn share(&self) -> Self {
        Self {
            bytes: self.bytes.clone(),
            older: self.older.clone(),
            unclear: self.unclear,
            derivations: self.derivations.clone(),
        }
    }

    pub(super) const fn derivations(&self) -> &Derivations {
        &self.derivations
    }

    /// Its bytes, to derive a key.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.bytes
    }

    /// Why no new keys may be encrypted with it.
    pub(super) const fn unclear(&self) -> Option<UnclearPassphrase> {
        self.unclear
    }

    /// Switches to the next reading of the source that an earlier release may have used. Returns whether there was one.
    pub(super) fn try_older(&mut self) -> bool {
        let next = self.older.pop();
        next.map(|next| mem::replace(&mut self.bytes, next))
            .is_some()
    }
}

/// Whether bytes that are not UTF-8 are text in another encoding: mostly ASCII, without control characters.
fn is_text(bytes: &[u8]) -> bool {
    let visible = bytes
        .iter()
        .filter(|byte| matches!(byte, b' '..=b'~'))
        .count();
    let is_utf16 = text::decode(bytes) == Err(TextError::UnmarkedUtf16);
    let foreign = |byte: &u8| byte.is_ascii_control() && !b"\t\r\n".contains(byte);
    is_utf16 || (visible * 4 >= bytes.len() * 3 && !bytes.iter().any(foreign))
}
