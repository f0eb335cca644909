//! Files of any length under a passphrase, such as backups.
//!
//! The file is a signature, the header of a sealed key, and chunks of 64 KiB under AES-256-GCM. The nonce of a chunk contains its
//! number and whether it is the last (the STREAM construction), so that none can be moved, dropped or added.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};

use super::{
    HEADER_BYTES, Header, NONCE_BYTES, OpenKeyError, PASSPHRASE_BYTES_MAX, PASSPHRASE_BYTES_MIN,
    SALT_BYTES, SealCost, SealKeyError,
};

const SIGNATURE: &[u8; 8] = b"CXBACKUP";
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// A sealed file cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStreamError {
    /// It has another signature or version.
    #[error("the file is not a backup of this version of Caxton")]
    Foreign,
    /// Its first chunk is not authentic.
    #[error("the passphrase is wrong, or the beginning of the file is damaged")]
    Refused,
    /// It cannot be read.
    #[error("{0}")]
    Io(#[from] io::Error),
}

struct Chunks {
    cipher: LessSafeKey,
    header: Header,
    number: u64,
}

impl Chunks {
    fn next(&mut self, is_last: bool) -> (Nonce, Aad<Vec<u8>>) {
        let mut nonce = self.header.nonce;
        let counter = self
            .number
            .to_be_bytes()
            .into_iter()
            .chain([u8::from(is_last)]);
        nonce
            .iter_mut()
            .zip(counter)
            .for_each(|(byte, counter)| *byte ^= counter);
        self.number += 1;
        (
            Nonce::assume_unique_for_key(nonce),
            Aad::from(self.header.encode()),
        )
    }
}

/// Encrypts what is written to it. The file is valid only after [`Self::finish`].
pub struct SealedWriter<W> {
    file: W,
    chunks: Chunks,
    chunk: Vec<u8>,
}

impl<W> std::fmt::Debug for SealedWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SealedWriter").finish_non_exhaustive()
    }
}

impl<W: Write> SealedWriter<W> {
    /// Derives the key. Nothing is written yet.
    ///
    /// # Errors
    /// See [`SealKeyError`].
    pub fn new(file: W, passphrase: &[u8], cost: SealCost) -> Result<Self, SealKeyError> {
        if !(PASSPHRASE_BYTES_MIN..=PASSPHRASE_BYTES_MAX).contains(&passphrase.len()) {
            return Err(SealKeyError::Passphrase);
        }
        let (mut salt, mut nonce) = ([0; SALT_BYTES], [0; NONCE_BYTES]);
        for random in [salt.as_mut_slice(), nonce.as_mut_slice()] {
            aws_lc_rs::rand::fill(random).map_err(|_unspecified| SealKeyError::System)?;
        }
        let header = Header { cost, salt, nonce };
        let cipher = header.cipher(passphrase).ok_or(SealKeyError::System)?;
        Ok(Self {
            file,
            chunks: Chunks {
                cipher,
                header,
                number: 0,
            },
            chunk: Vec::new(),
        })
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        if self.chunks.number == 0 {
            self.file
                .write_all(&[SIGNATURE, self.chunks.header.encode().as_slice()].concat())?;
        }
        let (nonce, header) = self.chunks.next(is_last);
        self.chunks
            .cipher
            .seal_in_place_append_tag(nonce, header, &mut self.chunk)
            .map_err(io::Error::other)?;
        self.file.write_all(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }

    /// Writes the last chunk, which is shorter than the others.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(mut self) -> io::Result<W> {
        self.seal(true).map(|()| self.file)
    }
}

impl<W: Write> Write for SealedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes
            .chunks(CHUNK_BYTES - self.chunk.len())
            .next()
            .unwrap_or_default();
        self.chunk.extend_from_slice(taken);
        if self.chunk.len() == CHUNK_BYTES {
            self.seal(false)?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Returns only bytes that are authentic. An end is reported only where the writer has finished.
pub struct SealedReader<R> {
    file: R,
    chunks: Chunks,
    chunk: io::Cursor<Vec<u8>>,
    is_last: bool,
}

impl<R> std::fmt::Debug for SealedReader<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SealedReader").finish_non_exhaustive()
    }
}

impl<R: Read> SealedReader<R> {
    /// Derives the key, and verifies the first chunk.
    ///
    /// # Errors
    /// See [`OpenStreamError`].
    pub fn open(mut file: R, passphrase: &[u8]) -> Result<Self, OpenStreamError> {
        let mut head = Vec::new();
        file.by_ref()
            .take((SIGNATURE.len() + HEADER_BYTES) as u64)
            .read_to_end(&mut head)?;
        let header = head
            .strip_prefix(SIGNATURE)
            .ok_or(OpenKeyError::Length)
            .and_then(Header::read);
        let (header, _) = header.map_err(|_foreign| OpenStreamError::Foreign)?;
        let cipher = header.cipher(passphrase).ok_or(OpenStreamError::Refused)?;
        let mut reader = Self {
            file,
            chunks: Chunks {
                cipher,
                header,
                number: 0,
            },
            chunk: io::Cursor::default(),
            is_last: false,
        };
        if reader.open_chunk()? {
            Ok(reader)
        } else {
            Err(OpenStreamError::Refused)
        }
    }

    /// Returns whether the next chunk is authentic.
    fn open_chunk(&mut self) -> io::Result<bool> {
        let mut chunk = Vec::new();
        self.file
            .by_ref()
            .take((CHUNK_BYTES + TAG_BYTES) as u64)
            .read_to_end(&mut chunk)?;
        let is_last = chunk.len() < CHUNK_BYTES + TAG_BYTES;
        let (nonce, header) = self.chunks.next(is_last);
        let Ok(length) = self
            .chunks
            .cipher
            .open_in_place(nonce, header, &mut chunk)
            .map(|plain| plain.len())
        else {
            return Ok(false);
        };
        chunk.truncate(length);
        (self.chunk, self.is_last) = (io::Cursor::new(chunk), is_last);
        Ok(true)
    }
}

impl<R: Read> Read for SealedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.chunk.read(buffer)?;
            if read > 0 || self.is_last || buffer.is_empty() {
                return Ok(read);
            }
            if !self.open_chunk()? {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the file is damaged or incomplete",
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSPHRASE: &[u8] = b"a long passphrase";

    fn sealed(plain: &[u8]) -> Vec<u8> {
        let mut writer = SealedWriter::new(
            Vec::new(),
            PASSPHRASE,
            SealCost::try_new(8 << 10, 1, 1).unwrap(),
        )
        .unwrap();
        writer.write_all(plain).unwrap();
        writer.finish().unwrap()
    }

    fn opened(file: &[u8], passphrase: &[u8]) -> Result<Vec<u8>, OpenStreamError> {
        let mut plain = Vec::new();
        SealedReader::open(file, passphrase)?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn files_of_any_length_round_trip() {
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            assert_eq!(
                opened(&sealed(&vec![7; length]), PASSPHRASE).unwrap(),
                vec![7; length]
            );
        }
    }

    #[test]
    fn changed_files_and_wrong_passphrases_are_refused() {
        let (file, first, chunk) = (
            sealed(&vec![7; 3 * CHUNK_BYTES]),
            SIGNATURE.len() + HEADER_BYTES,
            CHUNK_BYTES + TAG_BYTES,
        );
        assert!(matches!(
            opened(&file, b"another passphrase"),
            Err(OpenStreamError::Refused)
        ));
        assert!(matches!(
            opened(b"text", PASSPHRASE),
            Err(OpenStreamError::Foreign)
        ));
        let (mut flipped, mut swapped) = (file.clone(), file.clone());
        flipped[first + 2 * chunk] ^= 1;
        swapped[first + chunk..first + 3 * chunk].rotate_left(chunk);
        for changed in [
            flipped,
            swapped,
            file[..first + 2 * chunk].to_vec(),
            [&file[..], &[0]].concat(),
        ] {
            assert!(matches!(
                opened(&changed, PASSPHRASE),
                Err(OpenStreamError::Io(_))
            ));
        }
    }
}
