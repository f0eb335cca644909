//! Decodes small texts that people and secret stores provide: keys, tokens, passphrases, settings, policies,
//! certificates.
//!
//! All of them are decoded here, whether they come from a file, a variable or a pipe, so that encoding and line
//! endings do not matter: UTF-8 with or without a byte-order mark, UTF-16 with one, and LF, CRLF or CR. Ambiguous
//! text is rejected with the cause. Messages between agents are not decoded: their bytes are delivered unchanged.

use zeroize::Zeroizing;

/// Bytes are not text in a supported, unambiguous encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// UTF-16 without a mark, as some tools of Windows write it.
    #[error("the text is UTF-16 without a byte-order mark: save it as UTF-8")]
    UnmarkedUtf16,
    /// UTF-32, which is not supported.
    #[error("the text is UTF-32: save it as UTF-8")]
    Utf32,
    /// A UTF-16 byte-order mark followed by invalid UTF-16.
    #[error("the text has a UTF-16 byte-order mark, but is damaged or truncated: save it as UTF-8")]
    DamagedUtf16,
    /// A file from the data folder of a node with encryption at rest.
    #[error("the file is encrypted: `caxton store decrypt FILE` prints its content")]
    Encrypted,
    /// A code page such as Windows-1252, or binary data.
    #[error("line {line} is not UTF-8: save the text as UTF-8")]
    NotUtf8 {
        /// The first line with an invalid byte, from 1.
        line: usize,
    },
}

/// Decodes bytes to text without a byte-order mark and with LF line endings.
///
/// # Errors
/// The bytes are not text, or their encoding is not supported or ambiguous.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, TextError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest)?,
        _ if crate::encryption::sectors::has_header(bytes) => return Err(TextError::Encrypted),
        _ if is_unmarked_utf16(bytes) => return Err(TextError::UnmarkedUtf16),
        _ => utf8(bytes)?,
    };
    if !text.contains('\r') {
        return Ok(text);
    }
    // As large as the source, because a growing buffer would leave copies of a secret in memory.
    let mut unix = Zeroizing::new(String::with_capacity(text.len()));
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter == '\r' {
            letters.next_if_eq(&'\n');
            unix.push('\n');
        } else {
            unix.push(letter);
        }
    }
    Ok(unix)
}

fn utf8(bytes: &[u8]) -> Result<Zeroizing<String>, TextError> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let sound = bytes.iter().take(error.valid_up_to());
        let line = sound.filter(|byte| **byte == b'\n').count() + 1;
        TextError::NotUtf8 { line }
    })?;
    Ok(Zeroizing::new(text.to_owned()))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Zeroizing<String>, TextError> {
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(TextError::DamagedUtf16);
    }
    // A unit has at most three bytes in UTF-8.
    let mut text = Zeroizing::new(String::with_capacity(units.len() * 3));
    for letter in char::decode_utf16(units.iter().map(|pair| unit(*pair))) {
        text.push(letter.map_err(|_unpaired| TextError::DamagedUtf16)?);
    }
    Ok(text)
}

/// Whether every second byte is zero, as in the UTF-16 of English text.
fn is_unmarked_utf16(bytes: &[u8]) -> bool {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let all = |half: fn(&[u8; 2]) -> u8| pairs.iter().all(|pair| half(pair) == 0);
    !pairs.is_empty() && rest.is_empty() && (all(|pair| pair[0]) != all(|pair| pair[1]))
}

/// A text is not one key or token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WordError {
    /// Only white space.
    #[error("the text is empty")]
    Empty,
    /// More than one line.
    #[error("the text has several lines, expected one")]
    Lines,
    /// A character that no key or token contains. The text is not shown, because most of it may be the secret.
    #[error("character {at} is {name}, which no key or token contains")]
    Character {
        /// Its position, from 1, after leading white space.
        at: usize,
        /// The kind of character.
        name: &'static str,
    },
}

/// The one key or token in a text, without the white space around it.
///
/// # Errors
/// The text is empty, has several lines, or contains characters that were added by accident.
pub fn word(text: &str) -> Result<&str, WordError> {
    let word = text.trim_start_matches('\u{feff}').trim();
    if word.is_empty() {
        return Err(WordError::Empty);
    }
    if word.contains(['\n', '\r']) {
        return Err(WordError::Lines);
    }
    let foreign = |letter: char| match letter {
        '"' | '\'' | '`' | '\u{2018}'..='\u{201f}' => Some("a quotation mark"),
        ' ' | '\t' => Some("white space"),
        letter if letter.is_ascii_graphic() => None,
        letter if letter.is_control() => Some("a control character"),
        letter => unusual_space(letter).or(Some("not ASCII")),
    };
    let mut letters = word.chars().enumerate();
    match letters.find_map(|(index, letter)| Some((index + 1, foreign(letter)?))) {
        Some((at, name)) => Err(WordError::Character { at, name }),
        None => Ok(word),
    }
}

/// The name of a character that looks like a space or is invisible, but is neither to a parser. Text copied from web
/// pages, chats and word processors contains them.
#[must_use]
pub fn unusual_space(letter: char) -> Option<&'static str> {
    match letter {
        '\u{a0}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
            Some("an invisible character")
        }
        '\u{2000}'..='\u{200a}' | '\u{3000}' | '\u{205f}' => Some("a typographic space"),
        _ => None,
    }
}

/// The value of an environment variable without a byte-order mark and trailing line ends, which remain when a secret
/// store copies it from a file.
#[must_use]
pub fn variable(value: &str) -> &str {
    let value = value.strip_prefix('\u{feff}').unwrap_or(value);
    value.trim_end_matches(['\n', '\r'])
}

/// The value of a secret in a file: text in any of these encodings, with Unix line ends and without the last one. Other bytes
/// stay as they are.
#[must_use]
pub fn secret_value(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let is_text = |text: &Zeroizing<String>| {
        !text.contains(|letter: char| letter.is_control() && !letter.is_ascii_whitespace())
    };
    let Some(text) = decode(bytes).ok().filter(is_text) else {
        return bytes.to_vec().into();
    };
    text.trim_end_matches(['\r', '\n'])
        .replace("\r\n", "\n")
        .into_bytes()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same text as editors save it.
    fn saved(text: &str) -> Vec<Vec<u8>> {
        let units = |bytes: fn(u16) -> [u8; 2], mark: [u8; 2]| {
            let units = text.encode_utf16().flat_map(bytes);
            mark.into_iter().chain(units).collect::<Vec<u8>>()
        };
        vec![
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            units(u16::to_le_bytes, [0xff, 0xfe]),
            units(u16::to_be_bytes, [0xfe, 0xff]),
        ]
    }

    #[test]
    fn decoding_ignores_encoding_and_line_endings() {
        for ending in ["\n", "\r\n", "\r"] {
            let text = ["api:", "  # größer 🦀", ""].join(ending);
            for bytes in saved(&text) {
                assert_eq!(*decode(&bytes).unwrap(), "api:\n  # größer 🦀\n");
            }
        }
        assert_eq!(*decode(b"").unwrap(), "");
    }

    #[test]
    fn text_of_a_secret_is_normalized_and_other_bytes_are_kept() {
        for bytes in saved(" größer\r\nkey \r\n\r\n") {
            assert_eq!(*secret_value(&bytes), " größer\nkey ".as_bytes());
        }
        for binary in [&b"\x01key\r\n"[..], b"\xc3key\n"] {
            assert_eq!(*secret_value(binary), binary);
        }
    }

    #[test]
    fn unsupported_encodings_are_rejected_by_name() {
        for (bytes, expected) in [
            (&b"k\0e\0y\0"[..], TextError::UnmarkedUtf16),
            (b"\0k\0e\0y", TextError::UnmarkedUtf16),
            (b"\xff\xfe\0\0k\0\0\0", TextError::Utf32),
            (b"\xff\xfek", TextError::DamagedUtf16),
            (b"\xff\xfe\0\xd8", TextError::DamagedUtf16),
            (b"a\nb\xfc\n", TextError::NotUtf8 { line: 2 }),
        ] {
            assert_eq!(decode(bytes), Err(expected), "{bytes:?}");
        }
    }

    #[test]
    fn white_space_around_a_key_is_removed() {
        for text in ["cxk1_ab", "\u{feff}cxk1_ab\r\n", "  cxk1_ab\n\n"] {
            assert_eq!(word(text), Ok("cxk1_ab"));
        }
        for (text, expected) in [
            ("\n", "the text is empty"),
            (
                "cxk1_ab\ncxk1_cd\n",
                "the text has several lines, expected one",
            ),
            (
                "\"cxk1_ab\"",
                "character 1 is a quotation mark, which no key or token contains",
            ),
            (
                "cxk1\u{200b}_ab",
                "character 5 is an invisible character, which no key or token contains",
            ),
        ] {
            assert_eq!(word(text).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn line_ends_of_a_variable_are_removed() {
        assert_eq!(variable("\u{feff}a b \r\n"), "a b ");
        assert_eq!(variable(" a"), " a");
    }
}
