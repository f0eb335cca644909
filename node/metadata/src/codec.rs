//! Decodes messages between members, and rows.

use serde::de::DeserializeOwned;

/// Decodes a message from a member. A later version may add fields at the end, which are ignored (docs/internals/formats/wire.md, section
/// 4).
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, postcard::Error> {
    postcard::take_from_bytes(bytes).map(|(value, _later)| value)
}

/// Decodes a signed value, which has one exact encoding without trailing bytes.
pub fn decode_exact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, postcard::Error> {
    match postcard::take_from_bytes(bytes)? {
        (value, []) => Ok(value),
        (_, _trailing) => Err(postcard::Error::DeserializeBadEncoding),
    }
}
