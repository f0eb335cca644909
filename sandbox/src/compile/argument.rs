//! A program whose last section is the custom section `caxton:argument` receives that text from `get-arguments` of WASI.
//!
//! So an interpreter can carry the source that it runs. The program's digest covers both, but its machine code depends only on the
//! bytes before that section, and is compiled once for all such programs.
//!
//! SECURITY: this runs in the node, so it reads only the lengths of sections.

use super::refusal::Refusal;

/// With its length.
const NAME: &[u8] = b"\x0fcaxton:argument";
const HEADER_BYTES: usize = 8;
const BYTES_MAX: usize = 16 << 20;

/// The id and the content of the first section, and the bytes after it.
fn section(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (id, rest) = bytes.split_first()?;
    let digits = rest.iter().take(5).position(|byte| byte & 0x80 == 0)? + 1;
    let (length, rest) = rest.split_at_checked(digits)?;
    let length = (length.iter().rev()).fold(0_u64, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
    let (content, rest) = rest.split_at_checked(length.try_into().ok()?)?;
    Some((*id, content, rest))
}

/// Splits a program into its code and its argument. Returns `None` for a program without that section.
pub(super) fn split(wasm: &[u8]) -> Result<Option<(&[u8], &str)>, Refusal> {
    let mut rest = wasm.get(HEADER_BYTES..).unwrap_or_default();
    while let Some((id, content, after)) = section(rest) {
        if let (0, Some(text), []) = (id, content.strip_prefix(NAME), after) {
            let text = str::from_utf8(text)
                .ok()
                .filter(|text| text.len() <= BYTES_MAX);
            let reason = "the section `caxton:argument` must be UTF-8 of at most 16 MiB";
            let text = text.ok_or_else(|| Refusal::invalid(reason))?;
            return Ok(wasm.get(..wasm.len() - rest.len()).map(|base| (base, text)));
        }
        rest = after;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &[u8] = b"\0asm\x0d\0\x01\0\x01\x82\0ab";

    #[test]
    fn only_a_whole_last_section_is_the_argument() {
        let wasm = [BASE, b"\0\x12", NAME, b"hi"].concat();
        assert_eq!(split(&wasm), Ok(Some((BASE, "hi"))));
        for length in 0..wasm.len() {
            assert_eq!(split(&wasm[..length]), Ok(None), "{length}");
        }
        assert_eq!(split(&[&wasm[..], b"\x01\0"].concat()), Ok(None));
        assert_eq!(split(&[BASE, b"\x0b\x12", NAME, b"hi"].concat()), Ok(None));
        assert_eq!(split(&[BASE, b"\0\xff\xff\xff\xff\x7f"].concat()), Ok(None));
        assert!(split(&[BASE, b"\0\x11", NAME, b"\xff"].concat()).is_err());
    }
}
