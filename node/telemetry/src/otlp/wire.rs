//! The encoding of Protocol Buffers, as far as OTLP 1.x needs it. Pure.
//!
//! Decision: no generated code. A node writes nine kinds of messages and reads none, and the generated crates need an SDK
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
