//! The encoding of Protocol Buffers, as far as OTLP 1.x needs it. Pure.
//!
//! Decision: no generated code. A node writes nine kinds of messages and reads one, and the generated crates need an SDK
//! that it would not use. `.ci/console` decodes the output with the official definitions.

/// A message whose fields are added by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Message(pub(super) Vec<u8>);

/// The value of an attribute.
#[derive(Clone, Copy, Debug)]
pub(super) enum Value<'a> {
    Text(&'a str),
    Count(u64),
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    let own = bytes.split_off(..=last)?;
    Some(
        own.iter()
            .rev()
            .fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)),
    )
}

/// The first field with this number: its value as a number, and its bytes if it has a length.
fn read_field(mut bytes: &[u8], field: u64) -> Option<(u64, &[u8])> {
    loop {
        let tag = read_varint(&mut bytes)?;
        let (number, length) = match tag & 7 {
            0 => (read_varint(&mut bytes)?, 0),
            1 => (0, 8),
            2 => (0, usize::try_from(read_varint(&mut bytes)?).ok()?),
            5 => (0, 4),
            _ => return None,
        };
        let own = bytes.split_off(..length)?;
        if tag >> 3 == field {
            return Some((number, own));
        }
    }
}

/// The number of items that a response rejects, and the collector's words; `None` after a full success.
pub(super) fn partial_success(response: &[u8]) -> Option<(u64, String)> {
    let (_, partial) = read_field(response, 1)?;
    let (rejected, _) = read_field(partial, 1).unwrap_or_default();
    let (_, words) = read_field(partial, 2).unwrap_or_default();
    (rejected > 0 || !words.is_empty()).then(|| {
        (
            rejected,
            String::from_utf8_lossy(words).chars().take(300).collect(),
        )
    })
}

/// The text in the response to a refused export (`google.rpc.Status`).
pub(super) fn status_message(response: &[u8]) -> Option<String> {
    let (_, words) = read_field(response, 2)?;
    let words = str::from_utf8(words).ok()?;
    (!words.is_empty()).then(|| words.chars().take(300).collect())
}

impl Message {
    fn varint(&mut self, mut value: u64) {
        loop {
            let [low, ..] = value.to_le_bytes();
            value >>= 7;
            if value == 0 {
                return self.0.push(low);
            }
            self.0.push(low | 0x80);
        }
    }

    pub(super) fn number(&mut self, field: u64, value: u64) -> &mut Self {
        self.varint(field << 3);
        self.varint(value);
        self
    }

    pub(super) fn fixed(&mut self, field: u64, value: u64) -> &mut Self {
        self.varint(field << 3 | 1);
        self.0.extend(value.to_le_bytes());
        self
    }

    pub(super) fn double(&mut self, field: u64, value: f64) -> &mut Self {
        self.fixed(field, value.to_bits())
    }

    pub(super) fn bytes(&mut self, field: u64, value: impl AsRef<[u8]>) -> &mut Self {
        self.varint(field << 3 | 2);
        self.varint(value.as_ref().len() as u64);
        self.0.extend(value.as_ref());
        self
    }

    /// A `KeyValue`. An empty text is left out.
    pub(super) fn attribute(&mut self, field: u64, key: &str, value: Value<'_>) -> &mut Self {
        let mut any = Self::default();
        match value {
            Value::Text("") => return self,
            Value::Text(text) => any.bytes(1, text),
            Value::Count(count) => any.number(3, count.min(i64::MAX.unsigned_abs())),
        };
        self.bytes(field, Self::default().bytes(1, key).bytes(2, any))
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The request for spans, metrics or log records: all three have the same frame.
pub(super) fn request(resource: &Message, items: &[Message]) -> Vec<u8> {
    let mut scoped = Message::default();
    scoped.bytes(
        1,
        Message::default()
            .bytes(1, "caxton")
            .bytes(2, env!("CARGO_PKG_VERSION")),
    );
    for item in items {
        scoped.bytes(2, item);
    }
    let mut request = Message::default();
    request.bytes(1, Message::default().bytes(1, resource).bytes(2, scoped));
    request.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_encoded_as_in_the_specification() {
        assert_eq!(Message::default().number(1, 150).0, [0x08, 0x96, 0x01]);
        assert_eq!(Message::default().bytes(2, "testing").0, b"\x12\x07testing");
        assert_eq!(Message::default().number(16, u64::MAX).0.len(), 12);
    }
}
