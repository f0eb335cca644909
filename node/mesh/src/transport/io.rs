//! Frames over QUIC streams, with their limits.

use std::ops::{Deref, DerefMut};

use quinn::{
    ClosedStream, ReadExactError, ReadToEndError, RecvStream, SendStream, VarInt, WriteError,
};
use serde::{Serialize, de::DeserializeOwned};

use super::frame::{StreamKind, TooLong, decode, encode, framed, length};

/// The sending side of a stream. Dropped before its end, as by a timeout, it is reset.
///
/// INVARIANT: every stream of the mesh is sent through one. quinn finishes a stream that is dropped, and the peer would take
/// the first half of a message for all of it.
#[derive(Debug)]
pub(crate) struct Outgoing {
    stream: SendStream,
    is_over: bool,
}

impl Outgoing {
    pub(crate) const fn new(stream: SendStream) -> Self {
        Self {
            stream,
            is_over: false,
        }
    }

    /// Ends the stream: what was written is all.
    ///
    /// # Errors
    /// It was ended or reset before.
    pub(crate) fn finish(&mut self) -> Result<(), ClosedStream> {
        self.is_over = true;
        self.stream.finish()
    }
}

impl Deref for Outgoing {
    type Target = SendStream;

    fn deref(&self) -> &SendStream {
        &self.stream
    }
}

impl DerefMut for Outgoing {
    fn deref_mut(&mut self) -> &mut SendStream {
        &mut self.stream
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if !self.is_over {
            let _gone = self.stream.reset(VarInt::from_u32(0));
        }
    }
}

/// A frame could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadFrameError {
    /// The stream or its connection ended first.
    #[error("the stream ended")]
    Ended(#[source] ReadExactError),
    /// The peer announced a frame above the limit.
    #[error(transparent)]
    TooLong(#[from] TooLong),
    /// The bytes are not what belongs here.
    #[error("malformed frame")]
    Malformed,
}

impl ReadFrameError {
    /// Whether the peer broke the protocol, and not only the connection.
    pub(crate) const fn is_violation(&self) -> bool {
        matches!(self, Self::TooLong(_) | Self::Malformed)
    }
}

pub(crate) async fn read_bytes(
    stream: &mut RecvStream,
    max: usize,
) -> Result<Vec<u8>, ReadFrameError> {
    let mut head = [0; 4];
    stream
        .read_exact(&mut head)
        .await
        .map_err(ReadFrameError::Ended)?;
    let mut bytes = vec![0; length(head, max)?];
    stream
        .read_exact(&mut bytes)
        .await
        .map_err(ReadFrameError::Ended)?;
    Ok(bytes)
}

/// Reads the rest of a stream, at most `max` bytes.
///
/// quinn's `read_to_end` reads out of order. After an ordered read, quinn-proto 0.11.19 then counts retransmitted bytes twice: the
/// stream never ends, and dropping it panics.
pub(crate) async fn read_rest(
    stream: &mut RecvStream,
    max: usize,
) -> Result<Vec<u8>, ReadToEndError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.read_chunk(usize::MAX, true).await? {
        if bytes.len() + chunk.bytes.len() > max {
            return Err(ReadToEndError::TooLong);
        }
        bytes.extend_from_slice(&chunk.bytes);
    }
    Ok(bytes)
}

pub(crate) async fn read<T: DeserializeOwned>(
    stream: &mut RecvStream,
    max: usize,
) -> Result<T, ReadFrameError> {
    let bytes = read_bytes(stream, max).await?;
    decode(&bytes).map_err(|_malformed| ReadFrameError::Malformed)
}

/// Sends the type of a stream and its first frame at once: each write may go out as a packet of its own.
pub(crate) async fn begin(
    stream: &mut SendStream,
    kind: StreamKind,
    value: &impl Serialize,
) -> Result<(), WriteError> {
    let first = [&[kind.byte()], &*framed(&encode(value))].concat();
    stream.write_all(&first).await
}

pub(crate) async fn write(
    stream: &mut SendStream,
    value: &impl Serialize,
) -> Result<(), WriteError> {
    stream.write_all(&framed(&encode(value))).await
}
