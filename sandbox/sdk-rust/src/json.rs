//! Enough JSON (RFC 8259) to read the result of a tool, so that a program needs no library for it.
//!
//! It does not validate: the node has parsed the text before. Malformed text has no members, and nothing recurses.

use std::fmt::Write as _;

/// The text of one value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self(text.trim_ascii())
    }

    /// The value of an object's first member with this name.
    pub(crate) fn member(self, name: &str) -> Option<Self> {
        let mut parts = self.parts('{', '}');
        loop {
            let (key, value) = (parts.next()?, parts.next()?);
            if key.string()? == name {
                return Some(value);
            }
        }
    }

    /// The items of an array.
    pub(crate) fn items(self) -> impl Iterator<Item = Self> {
        self.parts('[', ']')
    }

    pub(crate) fn is_true(self) -> bool {
        self.0 == "true"
    }

    /// A decoded string. Half a surrogate pair becomes a replacement character.
    pub(crate) fn string(self) -> Option<String> {
        let mut rest = self.0.strip_prefix('"')?.strip_suffix('"')?;
        let mut decoded = String::with_capacity(rest.len());
        while let Some(at) = rest.find('\\') {
            decoded.push_str(&rest[..at]);
            rest = &rest[at..];
            let mut units = Vec::new();
            while let Some(escape) = rest.strip_prefix('\\') {
                let (unit, behind) = unescape(escape)?;
                units.push(unit);
                rest = behind;
            }
            decoded.push_str(&String::from_utf16_lossy(&units));
        }
        Some(decoded + rest)
    }

    /// The texts between the commas and colons of an array or object.
    fn parts(self, open: char, close: char) -> impl Iterator<Item = Self> {
        let inner = self.0.strip_prefix(open);
        let inner = inner.and_then(|inner| inner.strip_suffix(close));
        let mut rest = inner.unwrap_or_default();
        std::iter::from_fn(move || {
            let (part, behind) = rest.split_at(value_len(rest)?);
            rest = behind.get(1..).unwrap_or_default();
            Some(Self::new(part)).filter(|part| !part.0.is_empty())
        })
    }
}

/// The bytes before the first comma or colon outside any string, array and object. `None` if one of those is not closed.
fn value_len(text: &str) -> Option<usize> {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.checked_sub(1)?,
            b',' | b':' if depth == 0 => return Some(at),
            _ => {}
        }
    }
    (depth == 0 && !is_in_string).then_some(text.len())
}

/// The UTF-16 code unit of the escape behind a backslash, and the text that follows.
fn unescape(text: &str) -> Option<(u16, &str)> {
    let (letter, rest) = text.split_at_checked(1)?;
    let unit = match letter {
        "u" => {
            let (digits, rest) = rest.split_at_checked(4)?;
            return Some((u16::from_str_radix(digits, 16).ok()?, rest));
        }
        "b" => 0x08,
        "f" => 0x0c,
        "n" => b'\n',
        "r" => b'\r',
        "t" => b'\t',
        _ => letter.bytes().next()?,
    };
    Some((unit.into(), rest))
}

/// A text as a JSON string.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\0'..' ' => write!(quoted, "\\u{:04x}", u32::from(character))
                .expect("a string accepts any text"),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

#[cfg(feature = "databases")]
impl<'a> Json<'a> {
    pub(crate) fn source(self) -> &'a str {
        self.0
    }

    /// Whether it is complete, and has no comma or colon outside its strings, arrays and objects.
    pub(crate) fn is_one_value(self) -> bool {
        !self.0.is_empty() && value_len(self.0) == Some(self.0.len())
    }

    /// [`Self::string`], but `None` for a string with half a surrogate pair.
    pub(crate) fn exact_string(self) -> Option<String> {
        let decoded = self.string()?;
        let replacements = |text: &str| text.matches(char::REPLACEMENT_CHARACTER).count();
        if replacements(&decoded) == 0 {
            return Some(decoded);
        }
        // Without escaped backslashes, each backslash starts an escape.
        let source = self.0.replace(r"\\", "").to_ascii_lowercase();
        let written = replacements(&source) + source.matches(r"\ufffd").count();
        (replacements(&decoded) == written).then_some(decoded)
    }
}
