//! The bytes of a lane (docs/internals/formats/wire.md, section 8).
//!
//! The sender's first frame and all of the receiver's are postcard, as everywhere in the mesh. A message is
//! not: its frame is an eight-byte number and then the contents as they are, because postcard would process
//! each byte of a megabyte by itself.

use bytes::{BufMut as _, BytesMut};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};

use super::limits::{MESSAGE_BYTES_MAX, TEXT_BYTES_MAX};
use crate::transport::frame::{decode, encode, framed};

/// The first frame has at most 28 bytes; the rest is room for what later versions add.
pub(crate) const OPEN_BYTES_MAX: usize = 64;
/// A word of the receiver: a number, a code and a text of at most [`TEXT_BYTES_MAX`].
const RECEIVER_FRAME_BYTES_MAX: usize = TEXT_BYTES_MAX + 32;
/// The number before a message's contents.
const NUMBER_BYTES: usize = size_of::<u64>();
/// The length before a frame.
const LENGTH_BYTES: usize = size_of::<u32>();

/// The sender's first frame on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Open {
    /// The lane, by a number that this start of the sender uses once.
    pub(crate) lane: u64,
    /// Grows with each stream that is opened for the lane: of two, the larger is the one in use.
    pub(crate) attempt: u32,
    /// Whether the receiver has never confirmed this lane. Only then may it be unknown to the receiver.
    pub(crate) is_new: bool,
    /// The service that the lane is for, as a number of the layer above.
    pub(crate) kind: u16,
    /// The sender has the answers to all messages below this.
    pub(crate) answered: u64,
}

/// Why a lane is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Closed {
    /// The sender has as many lanes here as it may.
    Full,
    /// It is not known here (any more).
    Forgotten,
    /// A later stream of the same lane is in use.
    Superseded,
}

/// A frame of the receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReceiverFrame {
    /// First: the lane is accepted, and this is the next expected message.
    Opened(u64),
    /// First and last: it is not.
    Closed(Closed),
    /// The result of the next unanswered message, by its number.
    Answer(u64, DeliveryResult),
}

/// The result of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeliveryResult {
    /// The layer above has taken it over.
    Accepted,
    /// The layer above did not take it: nothing was done.
    Refused(Refused),
    /// The layer above took it and ended without saying what became of it.
    Unanswered,
}

/// The receiver's no to one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("refused: {text} (code {code})")]
pub struct Refused {
    /// The reason, as a code of the layer above; 0 belongs to the mesh: the node does not serve the lane.
    pub code: u16,
    /// The reason as text: at most 256 bytes. From a peer it is limited in length only.
    pub text: String,
}

impl Refused {
    /// A refusal with a reason; what is too long of the text is cut off.
    #[must_use]
    pub fn new(code: u16, text: &str) -> Self {
        let mut end = text.len().min(TEXT_BYTES_MAX);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        Self {
            code,
            text: text.get(..end).unwrap_or_default().to_owned(),
        }
    }

    /// The mesh's own.
    pub(crate) fn unserved() -> Self {
        Self::new(0, "this node does not serve lanes")
    }
}

/// The bytes on a lane cannot be read on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReadError {
    /// The stream or its connection ended. Not an error of the peer.
    #[error("the stream ended")]
    Ended,
    /// They are not what belongs here. The peer is at fault.
    #[error("malformed or oversized frame on a lane")]
    Broken,
}

/// Puts a message into a batch that is to be written.
pub(crate) fn put_message(batch: &mut BytesMut, number: u64, contents: &[u8]) {
    let length = u32::try_from(NUMBER_BYTES + contents.len()).expect("messages are bounded");
    batch.reserve(LENGTH_BYTES + NUMBER_BYTES + contents.len());
    batch.put_u32(length);
    batch.put_u64(number);
    batch.put_slice(contents);
}

/// The frame without contents: the lane ends, and everything on it was answered.
pub(crate) fn put_end(batch: &mut BytesMut) {
    batch.put_u32(0);
}

pub(crate) fn put_receiver_frame(batch: &mut BytesMut, word: &ReceiverFrame) {
    batch.put_slice(&framed(&encode(word)));
}

async fn read_length<R: AsyncRead + Unpin>(
    stream: &mut BufReader<R>,
    max: usize,
) -> Result<usize, ReadError> {
    let length = stream.read_u32().await.map_err(|_ended| ReadError::Ended)?;
    usize::try_from(length)
        .ok()
        .filter(|length| *length <= max)
        .ok_or(ReadError::Broken)
}

/// Waits until there is something to read, without a buffer.
pub(crate) async fn readable<R: AsyncRead + Unpin>(
    stream: &mut BufReader<R>,
) -> Result<(), ReadError> {
    match stream.fill_buf().await {
        Ok([_, ..]) => Ok(()),
        Ok([]) | Err(_) => Err(ReadError::Ended),
    }
}

/// The next message with its number; `None` when the lane ends.
pub(crate) async fn read_message<R: AsyncRead + Unpin>(
    stream: &mut BufReader<R>,
) -> Result<Option<(u64, Vec<u8>)>, ReadError> {
    let length = read_length(stream, NUMBER_BYTES + MESSAGE_BYTES_MAX).await?;
    if length == 0 {
        return Ok(None);
    }
    let length = length.checked_sub(NUMBER_BYTES).ok_or(ReadError::Broken)?;
    let number = stream.read_u64().await.map_err(|_ended| ReadError::Ended)?;
    let mut contents = vec![0; length];
    stream
        .read_exact(&mut contents)
        .await
        .map_err(|_ended| ReadError::Ended)?;
    Ok(Some((number, contents)))
}

pub(crate) async fn read_receiver_frame<R: AsyncRead + Unpin>(
    stream: &mut BufReader<R>,
) -> Result<ReceiverFrame, ReadError> {
    let length = read_length(stream, RECEIVER_FRAME_BYTES_MAX).await?;
    let mut bytes = vec![0; length];
    stream
        .read_exact(&mut bytes)
        .await
        .map_err(|_ended| ReadError::Ended)?;
    decode(&bytes).map_err(|_malformed| ReadError::Broken)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(future)
    }

    proptest! {
        #[test]
        fn lane_frames_survive_encoding(
            number: u64,
            contents in proptest::collection::vec(any::<u8>(), 0..5_000),
            code: u16,
            text in ".{0,400}",
        ) {
            let mut batch = BytesMut::new();
            put_message(&mut batch, number, &contents);
            put_end(&mut batch);
            let mut stream = BufReader::new(&batch[..]);
            let read = block_on(read_message(&mut stream));
            prop_assert_eq!(read, Ok(Some((number, contents))));
            prop_assert_eq!(block_on(read_message(&mut stream)), Ok(None));
            prop_assert_eq!(block_on(read_message(&mut stream)), Err(ReadError::Ended));

            let refused = Refused::new(code, &text);
            prop_assert!(refused.text.len() <= TEXT_BYTES_MAX && text.starts_with(&refused.text));
            let word = ReceiverFrame::Answer(number, DeliveryResult::Refused(refused));
            let mut batch = BytesMut::new();
            put_receiver_frame(&mut batch, &word);
            prop_assert_eq!(block_on(read_receiver_frame(&mut BufReader::new(&batch[..]))), Ok(word));
        }

        #[test]
        fn any_bytes_on_a_lane_are_parsed_or_rejected(
            bytes in proptest::collection::vec(any::<u8>(), 0..64),
        ) {
            let _read_or_refused = block_on(read_message(&mut BufReader::new(&bytes[..])));
            let _read_or_refused = block_on(read_receiver_frame(&mut BufReader::new(&bytes[..])));
            let _read_or_refused = decode::<Open>(&bytes);
        }
    }

    #[test]
    fn oversized_message_is_rejected_before_it_is_read() {
        let check = |length: usize, expected| {
            let bytes = u32::try_from(length).unwrap().to_be_bytes();
            let read = block_on(read_message(&mut BufReader::new(&bytes[..])));
            assert_eq!(read, Err(expected), "{length}");
        };
        check(MESSAGE_BYTES_MAX + 8, ReadError::Ended);
        check(MESSAGE_BYTES_MAX + 9, ReadError::Broken);
        check(7, ReadError::Broken);
    }
}
