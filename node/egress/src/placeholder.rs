//! The text that stands for a secret in a program: `cxph_NAME_` and 32 hexadecimal digits. Pure.
//!
//! The digits are a MAC over the agent's id. So the sender of a message cannot write a placeholder into a text that the agent
//! passes on, and one that leaks is useless to other agents.

use std::{fmt, ops::Range};

use aws_lc_rs::hmac;
use caxton_capabilities::{Name, hex::hex};
use memchr::memmem;

const PREFIX: &str = "cxph_";
const TAG_BYTES: usize = 16;
/// As names have it.
const NAME_BYTES_MAX: usize = 64;

/// A text in the form of a placeholder.
#[derive(Clone, Debug)]
pub struct Placeholder {
    name: Name,
    tag: String,
}

impl Placeholder {
    /// The placeholder of the secret with this random `salt`, for one holder.
    #[must_use]
    pub fn new(name: &Name, salt: &[u8], holder: &[u8]) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, salt), holder);
        Self {
            name: name.clone(),
            tag: hex(tag.as_ref().get(..TAG_BYTES).unwrap_or_default()),
        }
    }

    /// The name of its secret.
    #[must_use]
    pub const fn name(&self) -> &Name {
        &self.name
    }

    /// Whether it was made with this salt for this holder.
    #[must_use]
    pub fn is_valid(&self, salt: &[u8], holder: &[u8]) -> bool {
        let expected = Self::new(&self.name, salt, holder).tag;
        aws_lc_rs::constant_time::verify_slices_are_equal(expected.as_bytes(), self.tag.as_bytes())
            .is_ok()
    }

    /// All texts of this form, with their places.
    pub(crate) fn find_all(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, Self)> {
        memmem::find_iter(bytes, PREFIX).filter_map(|start| {
            let rest = bytes.get(start + PREFIX.len()..)?;
            let length = rest
                .iter()
                .take(NAME_BYTES_MAX + 1)
                .position(|byte| *byte == b'_')?;
            let (name, rest) = rest.split_at_checked(length)?;
            let tag = rest
                .get(1..=2 * TAG_BYTES)
                .filter(|tag| tag.iter().all(u8::is_ascii_hexdigit))?;
            let found = Self {
                name: str::from_utf8(name).ok()?.parse().ok()?,
                tag: str::from_utf8(tag).ok()?.to_owned(),
            };
            Some((start..start + PREFIX.len() + length + 1 + tag.len(), found))
        })
    }
}

impl fmt::Display for Placeholder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}_{}", self.name, self.tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholder_is_found_in_text_and_valid_only_for_its_holder() {
        let made = Placeholder::new(&"api-key".parse().unwrap(), b"salt", b"one").to_string();
        let text = format!("cxph_ cxph_abc_12 x{made}00");
        let [(range, found)] = &Placeholder::find_all(text.as_bytes()).collect::<Vec<_>>()[..]
        else {
            panic!("one placeholder");
        };
        assert_eq!(text[range.clone()], made);
        assert!(found.is_valid(b"salt", b"one"));
        assert!(!found.is_valid(b"salt", b"two") && !found.is_valid(b"other", b"one"));
    }
}
