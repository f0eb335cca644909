//! Ids of entities. Unlike names they are users' text, such as e-mail addresses, so they MUST be escaped in URLs, JSON and pages.

use std::{fmt, str::FromStr, sync::Arc};

use super::ParseNameError;

/// Longest id of an entity, in bytes.
pub const ENTITY_BYTES_MAX: usize = 256;

/// The id of one entity of an agent: 1 to 256 bytes of UTF-8. Ids are compared byte by byte, without normalization.
///
/// The pointer is thin, because each address has room for one.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EntityId(Arc<String>);

impl EntityId {
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether a character can change how the text around it is shown: controls, line separators, overrides of the direction, and the
/// byte order mark.
const fn is_control(character: char) -> bool {
    matches!(
        character,
        '\0'..='\x1f' | '\x7f'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}'
    )
}

impl FromStr for EntityId {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !(1..=ENTITY_BYTES_MAX).contains(&text.len()) {
            return Err(ParseNameError::EntityLength(text.len()));
        }
        if text.contains(is_control) || text.trim() != text {
            return Err(ParseNameError::EntityCharacter);
        }
        // SECURITY: in a right or a revocation, readers would take it for all entities.
        if text == "*" {
            return Err(ParseNameError::EntityWildcard);
        }
        Ok(Self(Arc::new(text.to_owned())))
    }
}

impl fmt::Display for EntityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for EntityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
