//! Decodes messages between members, and rows.

use std::convert::Infallible;

use serde::de::DeserializeOwned;

/// A value has no encoding.
pub type EncodeError = postcard::SerializerError<Infallible, Infallible>;
/// Bytes are not the encoding of a value.
pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// Decodes a message from a member. A later version may add fields at the end, which are ignored (docs/internals/formats/wire.md, section
/// 4).
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::take_from_bytes(bytes).map(|(value, _later)| value)
}

/// Decodes a signed value, which has one exact encoding without trailing bytes.
pub fn decode_exact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::from_bytes_exact(bytes)
}
