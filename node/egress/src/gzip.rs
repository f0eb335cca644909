//! Decompresses the body of a response as it arrives.

use std::io::Write as _;

use flate2::write::MultiGzDecoder;

use crate::{
    client::too_large,
    failure::{CallFailure, FailureKind},
};

/// Deflate expands by 1,032 at most, so this many bytes overshoot a limit by a megabyte at most.
const STEP_BYTES: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Gunzip {
    decoder: MultiGzDecoder<Vec<u8>>,
    has_input: bool,
    /// Of the decompressed body.
    bytes: usize,
    bytes_max: usize,
}

fn damaged(error: std::io::Error) -> CallFailure {
    FailureKind::Failed.because(format!("the response is not valid gzip: {error}"))
}

impl Gunzip {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            decoder: MultiGzDecoder::new(Vec::new()),
            has_input: false,
            bytes: 0,
            bytes_max,
        }
    }

    /// All bytes that follow from the body so far, and were not returned yet.
    pub(crate) fn push(&mut self, compressed: &[u8]) -> Result<Vec<u8>, CallFailure> {
        for step in compressed.chunks(STEP_BYTES) {
            self.has_input = true;
            self.decoder.write_all(step).map_err(damaged)?;
            self.decoder.flush().map_err(damaged)?;
            if self.bytes + self.decoder.get_ref().len() > self.bytes_max {
                return Err(too_large(self.bytes_max));
            }
        }
        self.bytes += self.decoder.get_ref().len();
        Ok(std::mem::take(self.decoder.get_mut()))
    }

    /// Checks that the body was complete.
    pub(crate) fn finish(mut self) -> Result<(), CallFailure> {
        if self.has_input {
            self.decoder.try_finish().map_err(damaged)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn packed(plain: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    fn unpacked(body: &[u8], piece: usize) -> Result<Vec<u8>, FailureKind> {
        let (mut gunzip, mut plain) = (Gunzip::new(100_000), Vec::new());
        for piece in body.chunks(piece) {
            plain.extend(gunzip.push(piece).map_err(|failure| failure.kind)?);
        }
        gunzip.finish().map_err(|failure| failure.kind)?;
        Ok(plain)
    }

    #[test]
    fn body_in_any_pieces_is_whole_or_an_error() {
        let two = [packed(b"Free "), packed(&[b'r'; 99_995])].concat();
        for piece in [1, 7, usize::MAX] {
            assert_eq!(unpacked(&two, piece).map(|plain| plain.len()), Ok(100_000));
            assert_eq!(unpacked(b"", piece), Ok(Vec::new()));
            assert_eq!(
                unpacked(&packed(&vec![0; 100_001]), piece),
                Err(FailureKind::TooLarge)
            );
            assert_eq!(
                unpacked(b"plain text that is no gzip", piece),
                Err(FailureKind::Failed)
            );
        }
        let one = packed(b"Free returns");
        for length in 1..one.len() {
            assert_eq!(
                unpacked(&one[..length], 5),
                Err(FailureKind::Failed),
                "{length}"
            );
        }
    }
}
