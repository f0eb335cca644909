//! Decodes messages between members, and rows.

use std::{convert::Infallible, sync::Arc};

use serde::{Deserializer, Serializer, de::DeserializeOwned};
use serde_with::{Bytes, DeserializeAs, SerializeAs};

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

/// As [`Bytes`], for `Arc<[u8]>`. Both copy the bytes at once, which serde would otherwise visit one by one. The encoding is the same.
pub(crate) struct SharedBytes;

impl SerializeAs<Arc<[u8]>> for SharedBytes {
    fn serialize_as<S: Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }
}

impl<'de> DeserializeAs<'de, Arc<[u8]>> for SharedBytes {
    fn deserialize_as<D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[u8]>, D::Error> {
        Bytes::deserialize_as(deserializer).map(<Arc<[u8]> as From<Vec<u8>>>::from)
    }
}
