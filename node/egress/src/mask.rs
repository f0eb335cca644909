//! Values of secrets, and their removal from what a server returns. Pure.
//!
//! A value is recognized as it is, and as JSON, percent-encoding, hexadecimal and Base64 write it. A server that transforms it in
//! another way reveals it: that is why a secret is bound to its hosts.

use std::{fmt, ops::Range, sync::Arc};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use caxton_capabilities::hex::hex;
use memchr::memmem;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value;
use zeroize::Zeroizing;

/// What replaces a value.
const MASK: &[u8] = b"[masked]";
/// Everything but the unreserved characters of RFC 3986.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The value of a secret.
pub struct SecretValue {
    bytes: Zeroizing<Vec<u8>>,
    /// The spellings that are masked.
    forms: Zeroizing<Vec<Vec<u8>>>,
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(..)")
    }
}

impl SecretValue {
    /// The shortest value, without the white space around it, that can be masked without masking ordinary text.
    pub const MASKED_BYTES_MIN: usize = 8;

    #[must_use]
    pub fn new(bytes: Zeroizing<Vec<u8>>, is_masked: bool) -> Arc<Self> {
        let forms = if is_masked { forms(&bytes) } else { Vec::new() };
        Arc::new(Self {
            bytes,
            forms: forms.into(),
        })
    }

    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.bytes
    }

    /// The value inside a JSON string; `None` if it is not text.
    pub(crate) fn in_json(&self) -> Option<String> {
        in_json(&self.bytes)
    }
}

fn in_json(value: &[u8]) -> Option<String> {
    let quoted = Zeroizing::new(serde_json::to_string(str::from_utf8(value).ok()?).ok()?);
    Some(quoted.strip_prefix('"')?.strip_suffix('"')?.to_owned())
}

/// The same with only ASCII characters, as many servers write JSON.
fn in_ascii(json: &str, escape: fn(u16) -> String) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => escape(unit),
    };
    json.encode_utf16().map(unit).collect()
}

fn forms(whole: &[u8]) -> Vec<Vec<u8>> {
    // Servers remove the white space around a header, and many read it as Latin-1.
    let value = whole.trim_ascii();
    let latin: Zeroizing<String> = Zeroizing::new(value.iter().copied().map(char::from).collect());
    let mut forms = [spellings(value), spellings(latin.as_bytes())].concat();
    forms.retain(|form| !form.is_empty());
    forms.sort_unstable();
    forms.dedup();
    forms
}

fn spellings(value: &[u8]) -> Vec<Vec<u8>> {
    let percent = percent_encode(value, RESERVED).to_string();
    let json = in_json(value).unwrap_or_default();
    let mut texts = vec![
        hex(value).to_uppercase(),
        hex(value),
        percent.replace("%20", "+"),
        percent.replace("%2F", "/"),
        percent_encode(value, NON_ALPHANUMERIC).to_string(),
        percent,
        json.replace('/', "\\/"),
        // A server quotes a body of JSON in its own.
        in_json(json.as_bytes()).unwrap_or_default(),
        in_ascii(&json, |unit| format!("\\u{unit:04x}")),
        in_ascii(&json, |unit| format!("\\u{unit:04X}")),
        json,
    ];
    // Inside a longer text the value begins at any of three offsets. Characters that also depend on its neighbours are left out.
    for offset in 0..3_usize {
        let shifted = Zeroizing::new([&vec![0; offset], value].concat());
        let own = (8 * offset).div_ceil(6)..8 * shifted.len() / 6;
        for engine in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
            let encoded = Zeroizing::new(engine.encode(&*shifted));
            texts.extend(encoded.get(own.clone()).map(str::to_owned));
        }
    }
    let forms = texts.into_iter().map(String::into_bytes);
    forms.chain([value.to_vec()]).collect()
}

/// Masks some values.
#[derive(Clone, Debug, Default)]
pub struct Masker(Vec<Arc<SecretValue>>);

impl Masker {
    pub fn add(&mut self, value: &Arc<SecretValue>) {
        if !value.forms.is_empty() && !self.0.iter().any(|own| Arc::ptr_eq(own, value)) {
            self.0.push(Arc::clone(value));
        }
    }

    pub fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|value| self.add(value));
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn forms(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.0.iter().flat_map(|value| value.forms.iter())
    }

    /// The places of values, in order and without overlaps.
    fn ranges(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let found = self
            .forms()
            .flat_map(|form| memmem::find_iter(bytes, form).map(|at| at..at + form.len()));
        let mut ranges: Vec<_> = found.collect();
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let overlaps = next.start < last.end;
            if overlaps {
                last.end = last.end.max(next.end);
            }
            overlaps
        });
        ranges
    }

    #[must_use]
    pub fn bytes(&self, bytes: &[u8]) -> Vec<u8> {
        replaced(bytes, &self.ranges(bytes))
    }

    #[must_use]
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.as_bytes())).into_owned()
    }

    /// Masks the strings of a document, in which a server may have escaped any character.
    pub(crate) fn json(&self, document: &mut Value) {
        match document {
            _ if self.is_empty() => {}
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(members) => {
                let masked = std::mem::take(members)
                    .into_iter()
                    .map(|(name, mut member)| {
                        self.json(&mut member);
                        (self.text(&name), member)
                    });
                *members = masked.collect();
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    pub(crate) fn stream(self) -> MaskedStream {
        // SECURITY: by classes, so that the ends of pieces tell at most one bit about the values for each.
        let not_ascii: Vec<u8> = (0x80..=u8::MAX).collect();
        let classes = [b"\n".as_slice(), b" ", b",{}[]<>", &not_ascii];
        let is_unused = |class: &&[u8]| !self.forms().flatten().any(|byte| class.contains(byte));
        MaskedStream {
            separators: classes
                .into_iter()
                .filter(is_unused)
                .flatten()
                .copied()
                .collect(),
            longest: self.forms().map(Vec::len).max().unwrap_or(0),
            held: Zeroizing::default(),
            masker: self,
        }
    }
}

fn replaced(bytes: &[u8], ranges: &[Range<usize>]) -> Vec<u8> {
    let (mut masked, mut from) = (Vec::with_capacity(bytes.len()), 0);
    for range in ranges {
        masked.extend_from_slice(bytes.get(from..range.start).unwrap_or_default());
        masked.extend_from_slice(MASK);
        from = range.end;
    }
    masked.extend_from_slice(bytes.get(from..).unwrap_or_default());
    masked
}

/// Masks bytes that arrive in pieces.
pub(crate) struct MaskedStream {
    masker: Masker,
    /// Bytes that no form contains, so that everything up to one of them can be passed on.
    separators: Vec<u8>,
    longest: usize,
    held: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for MaskedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskedStream(..)")
    }
}

impl MaskedStream {
    /// Returns the bytes that cannot be a part of a value any more.
    ///
    /// SECURITY: how much is held back does not depend on whether it begins a value. Otherwise a program that can make the server
    /// echo its text would guess the value byte by byte, from where the pieces end.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.push_until(bytes, |_| true)
    }

    /// The same for text, which is cut only between characters.
    pub(crate) fn push_text(&mut self, text: &str) -> String {
        let begins_character = |byte: u8| byte & 0xc0 != 0x80;
        String::from_utf8_lossy(&self.push_until(text.as_bytes(), begins_character)).into_owned()
    }

    fn push_until(&mut self, bytes: &[u8], may_begin: fn(u8) -> bool) -> Vec<u8> {
        if self.masker.is_empty() {
            return bytes.to_vec();
        }
        self.held.extend_from_slice(bytes);
        let separator = self
            .held
            .iter()
            .rposition(|byte| self.separators.contains(byte));
        let mut cut = (self.held.len() + 1)
            .saturating_sub(self.longest)
            .max(separator.map_or(0, |at| at + 1));
        while cut > 0 && self.held.get(cut).is_some_and(|byte| !may_begin(*byte)) {
            cut -= 1;
        }
        let mut ranges = self.masker.ranges(&self.held);
        if let Some(open) = ranges.iter().position(|range| range.end > cut) {
            cut = cut.min(
                ranges
                    .split_off(open)
                    .first()
                    .map_or(cut, |range| range.start),
            );
        }
        let passed = replaced(self.held.get(..cut).unwrap_or_default(), &ranges);
        self.held.drain(..cut);
        passed
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.masker.bytes(&self.held)
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::masker;

    const VALUE: &str = "s3cr/et+\"väl?>>";

    #[test]
    fn common_encodings_of_a_value_are_masked() {
        for form in [
            VALUE,
            r#"s3cr/et+\"väl?>>"#,
            r#"s3cr/et+\\\"väl?>>"#,
            r#"s3cr\/et+\"väl?>>"#,
            "s3cr%2Fet%2B%22v%C3%A4l%3F%3E%3E",
            "733363722f65742b2276c3a46c3f3e3e",
        ] {
            assert_eq!(masker(VALUE).text(&format!("<{form}>")), "<[masked]>");
        }
        for before in ["", "a", "ab"] {
            let encoded = masker(VALUE).text(&STANDARD.encode(format!("{before}{VALUE}z")));
            assert!(
                encoded.contains("[masked]") && encoded.len() <= 16,
                "{encoded}"
            );
        }
        assert_eq!(masker(VALUE).text("s3cr/et"), "s3cr/et");
    }

    #[test]
    fn value_is_masked_as_a_server_reads_it_from_a_header() {
        let mut masker = Masker::default();
        masker.add(&SecretValue::new(
            " pässwörd-1\t".as_bytes().to_vec().into(),
            true,
        ));
        for echoed in [
            "pässwörd-1",
            "pÃ¤sswÃ¶rd-1",
            r"p\u00e4ssw\u00f6rd-1",
            r"p\u00C3\u00A4ssw\u00C3\u00B6rd-1",
        ] {
            assert_eq!(masker.text(&format!("<{echoed}>")), "<[masked]>");
        }
    }

    #[test]
    fn escaped_strings_of_a_document_are_masked() {
        let mut document =
            serde_json::from_str(r#"{"\u0061bcdefgh": ["a\u0062cdefgh!"]}"#).unwrap();
        masker("abcdefgh").json(&mut document);
        assert_eq!(document.to_string(), r#"{"[masked]":["[masked]!"]}"#);
    }

    #[test]
    fn pieces_do_not_reveal_how_a_value_begins() {
        let passed = |text: &str| masker("abcdefgh").stream().push(text.as_bytes());
        assert_eq!(passed("event 1\nabc"), b"event 1\n");
        assert_eq!(passed("event 1\nxyz"), b"event 1\n");
        assert_eq!(passed("日本語"), "日本語".as_bytes());
        assert_eq!(passed("[1,2"), b"[1,");
    }

    proptest! {
        #[test]
        fn pieces_are_masked_like_the_whole(
            value in "(abcdefgh|abc defg|abcd\nefg|äöüäöß)",
            text in "(abcdefgh|abc defg|abcd\nefg|äöüäöß|abc|6162636465666768| |\n|ä|x){0,20}",
            step in 1..20_usize,
        ) {
            let mut stream = masker(&value).stream();
            let letters: Vec<char> = text.chars().collect();
            let mut passed: String = letters.chunks(step).map(|piece| stream.push_text(&String::from_iter(piece))).collect();
            passed += str::from_utf8(&stream.finish()).unwrap();
            prop_assert!(!passed.contains(&value));
            prop_assert_eq!(passed, masker(&value).text(&text));
        }
    }
}
