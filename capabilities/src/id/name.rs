//! Names of tenants, agents and operators.

use std::{fmt, str::FromStr};

use smol_str::SmolStr;

/// Shortest name of a tenant, agent or operator, in bytes.
pub const NAME_BYTES_MIN: usize = 3;
/// Longest name of a tenant, agent or operator, in bytes: one DNS label.
pub const NAME_BYTES_MAX: usize = 64;

/// An invalid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseNameError {
    /// Too short or too long.
    #[error("a name has {NAME_BYTES_MIN} to {NAME_BYTES_MAX} characters, this one has {0}")]
    Length(usize),
    /// A character outside the grammar.
    #[error(
        "a name consists of lower-case letters, digits and hyphens, and starts and ends with a letter or digit"
    )]
    Grammar,
    /// An address with more than one slash.
    #[error("an address is `agent` or `tenant/agent`")]
    Address,
    /// An empty or too long id of an entity.
    #[error("the id of an entity has 1 to {max} bytes, this one has {0}", max = super::ENTITY_BYTES_MAX)]
    EntityLength(usize),
    /// A character that the id of an entity must not have.
    #[error(
        "the id of an entity has no control characters, and no white space at its start or end"
    )]
    EntityCharacter,
    /// `tenant/agent/*`.
    #[error("`*` is not the id of an entity: `tenant/agent` covers all its entities")]
    EntityWildcard,
    /// A principal of an unknown kind.
    #[error("a sender or receiver is `tenant/agent`, `operator:name` or `node`")]
    Principal,
}

/// A name: 3 to 64 characters of `^[a-z0-9][a-z0-9-]*[a-z0-9]$`.
///
/// Names of up to 23 characters are stored inline. A message's names are copied many times on its way, and with a
/// reference counter behind each name the cores would contend for the counter's cache line.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(SmolStr);

impl Name {
    /// The name that sorts before all others: the start of a range of names.
    #[must_use]
    pub fn first() -> Self {
        // A hyphen sorts before digits and letters, and is allowed neither first nor last.
        let hyphens = "-".repeat(NAME_BYTES_MAX - 2);
        Self(format!("0{hyphens}0").into())
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !(NAME_BYTES_MIN..=NAME_BYTES_MAX).contains(&text.len()) {
            return Err(ParseNameError::Length(text.chars().count()));
        }
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let bytes = text.as_bytes();
        let edges = [bytes.first(), bytes.last()];
        let sound = bytes.iter().all(|&byte| plain(byte) || byte == b'-')
            && edges
                .iter()
                .all(|edge| edge.is_some_and(|&byte| plain(byte)));
        if sound {
            Ok(Self(text.into()))
        } else {
            Err(ParseNameError::Grammar)
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A customer of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct TenantId(Name);

impl TenantId {
    /// The name.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.0
    }

    /// The text of the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for TenantId {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<(), ParseNameError>) {
        assert_eq!(text.parse::<Name>().map(drop), expected, "{text:?}");
    }

    #[test]
    fn names_follow_the_grammar() {
        check("abc", Ok(()));
        check("a-1", Ok(()));
        check(&"a".repeat(64), Ok(()));
        check(&"a".repeat(65), Err(ParseNameError::Length(65)));
        check("ab", Err(ParseNameError::Length(2)));
        check("", Err(ParseNameError::Length(0)));
        check("-ab", Err(ParseNameError::Grammar));
        check("ab-", Err(ParseNameError::Grammar));
        check("Abc", Err(ParseNameError::Grammar));
        check("a/b", Err(ParseNameError::Grammar));
        check("a\u{0}b", Err(ParseNameError::Grammar));
        check("äää", Err(ParseNameError::Grammar));
        check("..a", Err(ParseNameError::Grammar));
    }
}
