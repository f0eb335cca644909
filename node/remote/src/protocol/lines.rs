//! JSON lines on the streams of a connection, read within a limit.

use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};
use serde::{Serialize, de::DeserializeOwned};

use super::{CloseCode, Closed};

/// A value as a line, with its line feed.
pub fn line(value: &impl Serialize) -> Bytes {
    let mut bytes = serde_json::to_vec(value).expect("lines have only text keys");
    bytes.push(b'\n');
    bytes.into()
}

pub(crate) async fn write_line(
    connection: &Connection,
    stream: &mut SendStream,
    line: Bytes,
) -> Result<(), Closed> {
    match stream.write_chunk(line).await {
        Ok(()) => Ok(()),
        Err(_ended) => Err(Closed::of(connection).await),
    }
}

/// Reads lines. Between two lines it holds no buffer.
#[derive(Debug)]
pub(crate) struct Lines {
    connection: Connection,
    stream: RecvStream,
    bytes_max: usize,
    begun: Vec<u8>,
    unread: Bytes,
}

impl Lines {
    pub(crate) fn new(connection: &Connection, stream: RecvStream, bytes_max: usize) -> Self {
        Self {
            connection: connection.clone(),
            stream,
            bytes_max,
            begun: Vec::new(),
            unread: Bytes::new(),
        }
    }

    /// The next line, with its line feed.
    ///
    /// # Cancel safety
    /// Safe: no byte is lost.
    pub(crate) async fn next(&mut self) -> Result<Bytes, Closed> {
        loop {
            let end = memchr::memchr(b'\n', &self.unread);
            let length = end.map_or(self.unread.len(), |end| end + 1);
            if self.begun.len() + length > self.bytes_max {
                return Err(CloseCode::Protocol
                    .because(format!("a line has more than {} bytes", self.bytes_max)));
            }
            // Copied, because a chunk keeps all the datagrams that were received with it in memory.
            self.begun.extend_from_slice(&self.unread.split_to(length));
            if self.unread.is_empty() {
                self.unread = Bytes::new();
            }
            if end.is_some() {
                return Ok(std::mem::take(&mut self.begun).into());
            }
            match self.stream.read_chunk(usize::MAX, true).await {
                Ok(Some(chunk)) => self.unread = chunk.bytes,
                Ok(None) | Err(_) => return Err(Closed::of(&self.connection).await),
            }
        }
    }

    /// # Cancel safety
    /// As [`Self::next`].
    pub(crate) async fn parse<T: DeserializeOwned>(&mut self) -> Result<T, Closed> {
        // Without the parser's text, which can quote a token.
        serde_json::from_slice(&self.next().await?)
            .map_err(|_malformed| CloseCode::Protocol.because("a line is malformed"))
    }
}

/// Bytes as base64, for serde.
pub(crate) mod base64_bytes {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        STANDARD
            .decode(String::deserialize(deserializer)?)
            .map_err(D::Error::custom)
    }
}
