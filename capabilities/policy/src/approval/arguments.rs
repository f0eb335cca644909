//! Reads the JSON of a call, as far as all parsers agree on its meaning.

use std::{
    cell::Cell,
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
    /// A number between this integer and the next higher one.
    Fraction(i64),
    String(String),
    Bool(bool),
    Object(BTreeMap<String, Self>),
    /// A value that no rule can read, such as an array or `null`.
    Unreadable,
}

impl Argument {
    /// Text that is invalid, ambiguous, too large or too deep is unreadable as a whole.
    pub(super) fn parse(json: &[u8]) -> Self {
        if json.len() > BYTES_MAX {
            return Self::Unreadable;
        }
        let mut parser = serde_json::Deserializer::from_slice(json);
        let rest = Cell::new(json);
        let reader = Reader {
            depth: 0,
            rest: &rest,
        };
        match (reader.deserialize(&mut parser), parser.end()) {
            (Ok(value), Ok(())) => value,
            _ => Self::Unreadable,
        }
    }

    /// Reads the text of a JSON number, unless it has an exponent, is too large, or is a fraction that floating point
    /// rounds to an integer.
    fn parse_number(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
        let whole: i64 = whole.parse().ok()?;
        if whole.unsigned_abs() > INTEGER_MAX || decimals.contains(['e', 'E']) {
            return None;
        }
        if decimals.bytes().all(|digit| digit == b'0') {
            return Some(Self::Long(whole));
        }
        // SECURITY: 99.99999999999999999999 is below 100 for one receiver, and equal to it for another.
        if text.parse::<f64>().ok()?.fract() == 0.0 {
            return None;
        }
        Some(Self::Fraction(whole - i64::from(text.starts_with('-'))))
    }

    pub(super) fn integer(&self) -> Option<i64> {
        match self {
            Self::Long(value) => Some(*value),
            _ => None,
        }
    }

    /// Twice the number, where a fraction stands for the midpoint between its neighbouring integers.
    pub(super) fn doubled(&self) -> Option<i64> {
        match self {
            Self::Long(value) => Some(2 * value),
            Self::Fraction(floor) => Some(2 * floor + 1),
            _ => None,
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

/// The first number in JSON text that begins outside a string, and the text after it.
fn next_number(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let start = json.iter().position(|&byte| {
        is_quoted ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        !is_quoted && (byte == b'-' || byte.is_ascii_digit())
    })?;
    let rest = json.get(start..)?;
    let length = rest
        .iter()
        .position(|byte| !b"0123456789+-.eE".contains(byte));
    rest.split_at_checked(length.unwrap_or(rest.len()))
}

/// Reads one value.
#[derive(Clone, Copy)]
struct Reader<'a> {
    /// The objects and arrays around the value.
    depth: usize,
    /// The text after the last number that was read.
    rest: &'a Cell<&'a [u8]>,
}

impl Reader<'_> {
    fn nested(self) -> Self {
        Self {
            depth: self.depth + 1,
            ..self
        }
    }

    /// Reads a number from its text, because the parser reports only the rounded value.
    ///
    /// INVARIANT: called once for each number, also in arrays, so that `rest` keeps up with the parser.
    fn number<E: Error>(self) -> Result<Argument, E> {
        let (text, rest) = next_number(self.rest.get()).ok_or_else(|| E::custom("no number"))?;
        self.rest.set(rest);
        Ok(Argument::parse_number(text).unwrap_or(Argument::Unreadable))
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Argument;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Argument, D::Error> {
        if self.depth > DEPTH_MAX {
            return Err(Error::custom("too deep"));
        }
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Argument;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Argument, E> {
        Ok(Argument::Bool(value))
    }

    fn visit_i64<E: Error>(self, _value: i64) -> Result<Argument, E> {
        self.number()
    }

    fn visit_u64<E: Error>(self, _value: u64) -> Result<Argument, E> {
        self.number()
    }

    fn visit_f64<E: Error>(self, _value: f64) -> Result<Argument, E> {
        self.number()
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
        while items.next_element_seed(self.nested())?.is_some() {}
        Ok(Argument::Unreadable)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Argument, A::Error> {
        let (mut fields, mut seen) = (BTreeMap::new(), BTreeSet::new());
        while let Some(key) = entries.next_key::<String>()? {
            if !is_plain_key(&key) || !seen.insert(folded(&key)) {
                return Err(Error::custom("ambiguous key"));
            }
            fields.insert(key, entries.next_value_seed(self.nested())?);
        }
        Ok(Argument::Object(fields))
    }
}
