//! Reads the JSON of a call, as far as all parsers agree on its meaning.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Longest JSON text: the size of the largest request that can be held.
const BYTES_MAX: usize = 1 << 20;
/// Deepest nesting of objects and arrays. The parser recurses.
pub(super) const DEPTH_MAX: usize = 32;
/// Parsers that use floating point round larger integers (RFC 7493, section 2.2).
const INTEGER_MAX: u64 = (1 << 53) - 1;

/// A JSON value.
pub(super) enum Argument {
    Long(i64),
    String(String),
    Bool(bool),
    Object(BTreeMap<String, Self>),
    /// A value that no rule can read, such as an array, a fraction or `null`.
    Unreadable,
}

impl Argument {
    /// Text that is invalid, ambiguous, too large or too deep is unreadable as a whole.
    pub(super) fn parse(json: &[u8]) -> Self {
        if json.len() > BYTES_MAX {
            return Self::Unreadable;
        }
        let mut parser = serde_json::Deserializer::from_slice(json);
        match (Depth(0).deserialize(&mut parser), parser.end()) {
            (Ok(value), Ok(())) => value,
            _ => Self::Unreadable,
        }
    }
}

/// Whether no server takes the key for a path, as `order.amount` or `order[amount]`, or cuts it at a NUL.
pub(super) fn is_plain_key(key: &str) -> bool {
    !key.contains(['.', '[', '\0'])
}

/// Equal for keys that some parser treats as one: Go ignores case, also of `ſ`, and Protocol Buffers accept both
/// `unit_price` and `unitPrice`.
fn folded(key: &str) -> String {
    let mut folded = key.to_uppercase().to_lowercase();
    folded.retain(char::is_alphanumeric);
    folded
}

/// Reads a value that is inside this many objects and arrays.
#[derive(Clone, Copy)]
struct Depth(usize);

impl<'de> DeserializeSeed<'de> for Depth {
    type Value = Argument;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Argument, D::Error> {
        if self.0 > DEPTH_MAX {
            return Err(Error::custom("too deep"));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Depth {
    type Value = Argument;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Argument, E> {
        Ok(Argument::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Argument, E> {
        if value.unsigned_abs() > INTEGER_MAX {
            return Ok(Argument::Unreadable);
        }
        Ok(Argument::Long(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Argument, E> {
        self.visit_i64(i64::try_from(value).unwrap_or(i64::MAX))
    }

    fn visit_f64<E: Error>(self, _value: f64) -> Result<Argument, E> {
        Ok(Argument::Unreadable)
    }

    fn visit_unit<E: Error>(self) -> Result<Argument, E> {
        Ok(Argument::Unreadable)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Argument, E> {
        if value.contains('\0') {
            return Ok(Argument::Unreadable);
        }
        Ok(Argument::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Argument, A::Error> {
        while items.next_element_seed(Self(self.0 + 1))?.is_some() {}
        Ok(Argument::Unreadable)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Argument, A::Error> {
        let (mut fields, mut seen) = (BTreeMap::new(), BTreeSet::new());
        while let Some(key) = entries.next_key::<String>()? {
            if !is_plain_key(&key) || !seen.insert(folded(&key)) {
                return Err(Error::custom("ambiguous key"));
            }
            fields.insert(key, entries.next_value_seed(Self(self.0 + 1))?);
        }
        Ok(Argument::Object(fields))
    }
}
