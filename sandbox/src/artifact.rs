//! The file format of compiled programs: a header with a hash, a description, and machine code.
//!
//! ```text
//! "CXAF" | format: u16 LE | 0: u16 | SHA-256 of all that follows: 32 bytes
//! length of about: u32 LE | about: JSON | machine code
//! ```
//!
//! The hash detects damage (a torn write, a bad disk); it does not prove the file's origin.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::capacity::Needs;
use caxton_capabilities::Digest;

#[cfg(any(test, fuzzing))]
#[path = "../fuzz/artifact.rs"]
pub(crate) mod fuzz;

const MAGIC: &[u8; 4] = b"CXAF";
/// Incremented when the header or the checks of the compile child change: programs are then compiled again.
pub(crate) const FORMAT: u16 = 1;

/// The description of a program, readable without loading it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct About {
    #[serde(with = "digits")]
    pub(crate) digest: Digest,
    pub(crate) needs: Needs,
    pub(crate) imports: Vec<String>,
    /// See `compile::argument`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) argument: Option<Arc<str>>,
}

/// A digest as its 64 digits.
mod digits {
    use caxton_capabilities::Digest;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(
        digest: &Digest,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&digest.to_hex())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Digest, D::Error> {
        let text = String::deserialize(deserializer)?;
        Digest::from_hex(&text)
            .ok_or_else(|| D::Error::custom("a digest has 64 hexadecimal digits"))
    }
}

/// An artifact, borrowed from its file's bytes.
#[derive(Debug)]
pub(crate) struct Artifact<'a> {
    pub(crate) about: About,
    pub(crate) code: &'a [u8],
}

/// The bytes are not a complete artifact of this format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadError;

impl<'a> Artifact<'a> {
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, ReadError> {
        let (magic, rest) = bytes.split_first_chunk::<4>().ok_or(ReadError)?;
        let (format, rest) = rest.split_first_chunk::<2>().ok_or(ReadError)?;
        let (_, rest) = rest.split_first_chunk::<2>().ok_or(ReadError)?;
        let (hash, body) = rest.split_first_chunk::<32>().ok_or(ReadError)?;
        let is_ours = magic == MAGIC && u16::from_le_bytes(*format) == FORMAT;
        if !is_ours || Digest::of(body).0 != *hash {
            return Err(ReadError);
        }
        let (length, rest) = body.split_first_chunk::<4>().ok_or(ReadError)?;
        let length = usize::try_from(u32::from_le_bytes(*length)).or(Err(ReadError))?;
        let (about, code) = rest.split_at_checked(length).ok_or(ReadError)?;
        let about = serde_json::from_slice(about).or(Err(ReadError))?;
        Ok(Self { about, code })
    }

    /// The file's bytes.
    pub(crate) fn write(&self) -> Vec<u8> {
        let about = serde_json::to_vec(&self.about).expect("plain data always becomes JSON");
        let length = u32::try_from(about.len()).expect("imports and argument are bounded");
        let mut body = Vec::with_capacity(about.len() + self.code.len() + 4);
        body.extend_from_slice(&length.to_le_bytes());
        body.extend_from_slice(&about);
        body.extend_from_slice(self.code);
        let mut bytes = Vec::with_capacity(body.len() + 40);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&FORMAT.to_le_bytes());
        bytes.extend_from_slice(&[0, 0]);
        bytes.extend_from_slice(&Digest::of(&body).0);
        bytes.extend_from_slice(&body);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn artifact_round_trips_and_any_flipped_byte_is_detected() {
        let about = About {
            digest: Digest::of(b"wasm"),
            needs: Needs::default(),
            imports: vec!["caxton:agent/log@0.1.0".to_owned()],
            argument: Some("source".into()),
        };
        let code = b"machine code".as_slice();
        let bytes = Artifact {
            about: about.clone(),
            code,
        }
        .write();
        let read = Artifact::read(&bytes).unwrap();
        assert_eq!((read.about, read.code), (about, code));
        for at in (0..bytes.len()).filter(|at| !(6..8).contains(at)) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(
                Artifact::read(&damaged).unwrap_err(),
                ReadError,
                "byte {at}"
            );
            assert_eq!(
                Artifact::read(&bytes[..at]).unwrap_err(),
                ReadError,
                "cut at {at}"
            );
        }
    }
}
