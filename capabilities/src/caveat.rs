//! Caveats: conditions on a request besides the right. Later blocks of a chain can only tighten them.
//!
//! An absent caveat restricts nothing. `allow.rs` checks requests against caveats; `narrow.rs` checks that no later
//! block loosens one.

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use crate::{
    id::{ConversationId, TenantId},
    moment::Moment,
    vocabulary::Performative,
};

/// Longest name of an audience, in bytes: a tenant, a slash and an agent.
pub const AUDIENCE_BYTES_MAX: usize = 129;
/// Audiences of one block: 16 of them are 2 KiB of a token at most.
pub const AUDIENCES_MAX: usize = 16;
/// Longest period of a rate, in seconds: a day. A verifier keeps its counter of each block for so long.
pub const RATE_SECONDS_MAX: u32 = 86_400;

/// An invalid caveat. Nothing was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CaveatError {
    /// Not the name of an audience.
    #[error("an audience has 1 to {AUDIENCE_BYTES_MAX} characters of `a-z 0-9 - . : _ /`")]
    Audience,
    /// No audience, or too many.
    #[error("a token names 1 to {AUDIENCES_MAX} audiences, this one names {0}")]
    Audiences(usize),
    /// A set of performatives that is empty or contains unknown ones.
    #[error("a performatives caveat names at least one performative, and only known ones")]
    Performatives,
    /// A rate of zero requests, or over zero seconds or more than a day.
    #[error("a rate is at least 1 request in 1 to {RATE_SECONDS_MAX} seconds")]
    Rate,
}

/// A verifier that a token is meant for: the name of a node, a service or a receiver.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Audience(Arc<str>);

impl Audience {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Audience {
    type Err = CaveatError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = |byte: u8| {
            byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.:_/".contains(&byte)
        };
        if (1..=AUDIENCE_BYTES_MAX).contains(&text.len()) && text.bytes().all(plain) {
            Ok(Self(text.into()))
        } else {
            Err(CaveatError::Audience)
        }
    }
}

impl fmt::Display for Audience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// 1 to 16 audiences. A verifier needs to match one of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Audiences(BTreeSet<Audience>);

impl Audiences {
    /// Takes a set of them.
    ///
    /// # Errors
    /// [`CaveatError::Audiences`].
    pub fn try_new(all: impl IntoIterator<Item = Audience>) -> Result<Self, CaveatError> {
        let mut kept = BTreeSet::new();
        for one in all {
            kept.insert(one);
            if kept.len() > AUDIENCES_MAX {
                return Err(CaveatError::Audiences(kept.len()));
            }
        }
        if kept.is_empty() {
            return Err(CaveatError::Audiences(0));
        }
        Ok(Self(kept))
    }

    /// In the order of their bytes.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Audience> {
        self.0.iter()
    }

    /// Whether it is one of them.
    #[must_use]
    pub fn contains(&self, audience: &Audience) -> bool {
        self.0.contains(audience)
    }

    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.0.is_subset(&self.0)
    }
}

/// At most so many requests in so many seconds. The verifier has to count them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Rate {
    count: u32,
    seconds: u32,
}

impl Rate {
    /// `count` in `seconds`.
    ///
    /// # Errors
    /// [`CaveatError::Rate`].
    pub const fn try_new(count: u32, seconds: u32) -> Result<Self, CaveatError> {
        if count == 0 || seconds == 0 || seconds > RATE_SECONDS_MAX {
            return Err(CaveatError::Rate);
        }
        Ok(Self { count, seconds })
    }

    /// The number of requests.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.count
    }

    /// The period in seconds.
    #[must_use]
    pub const fn seconds(self) -> u32 {
        self.seconds
    }
}

/// The bit of a performative in a token: its place in the vocabulary.
const fn bit(one: Performative) -> u16 {
    1 << one as u16
}

/// One performative or more.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Performatives(u16);

impl Performatives {
    /// Takes a set of them.
    ///
    /// # Errors
    /// [`CaveatError::Performatives`]: the set is empty.
    pub fn try_new(all: impl IntoIterator<Item = Performative>) -> Result<Self, CaveatError> {
        Self::from_bits(all.into_iter().fold(0, |bits, one| bits | bit(one)))
    }

    pub(crate) const fn from_bits(bits: u16) -> Result<Self, CaveatError> {
        if bits == 0 || bits >> Performative::WORDS.len() != 0 {
            return Err(CaveatError::Performatives);
        }
        Ok(Self(bits))
    }

    pub(crate) const fn bits(self) -> u16 {
        self.0
    }

    /// Whether it is one of them.
    #[must_use]
    pub const fn contains(self, one: Performative) -> bool {
        self.0 & bit(one) != 0
    }

    pub(crate) const fn includes(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    /// Their words.
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        let places = Performative::WORDS.iter().enumerate();
        places.filter_map(move |(place, word)| (self.0 >> place & 1 == 1).then_some(*word))
    }
}

/// The caveats of one block. A request must satisfy those of all blocks.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Caveats {
    /// Valid from this second on.
    pub not_before: Option<Moment>,
    /// Valid until just before this second.
    pub expires: Option<Moment>,
    /// Only at one of these verifiers.
    pub audience: Option<Audiences>,
    /// Only on account of this tenant.
    pub tenant: Option<TenantId>,
    /// At most at this rate.
    pub rate: Option<Rate>,
    /// Largest message, in bytes.
    pub bytes_max: Option<u64>,
    /// Only messages with one of these performatives.
    pub performatives: Option<Performatives>,
    /// Only messages of this conversation.
    pub conversation: Option<ConversationId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn performatives_match_those_of_the_envelope() {
        let page = include_str!("../../docs/agents/messages.md");
        let words = Performative::WORDS.iter().map(|word| format!("`{word}`"));
        let listed = words.collect::<Vec<_>>().join(", ");
        let flat = page.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(flat.contains(&listed), "{listed}");
    }

    #[test]
    fn set_of_performatives_contains_exactly_its_words() {
        let one = |word: &str| word.parse::<Performative>().unwrap();
        let set = Performatives::try_new([one("cancel"), one("request")]).unwrap();
        assert_eq!(set.words().collect::<Vec<_>>(), ["request", "cancel"]);
        assert!(set.contains(one("cancel")) && !set.contains(one("query")));
        assert_eq!(one("cancel").as_str(), "cancel");
        assert!(Performatives::try_new([]).is_err());
        assert!(Performatives::from_bits(1 << 13).is_err());
        assert!("shout".parse::<Performative>().is_err());
    }

    #[test]
    fn audiences_and_rates_are_bounded() {
        let named = |nth: usize| format!("node-{nth}").parse::<Audience>().unwrap();
        assert!(Audiences::try_new((0..16).map(named)).is_ok());
        assert_eq!(
            Audiences::try_new((0..40).map(named)),
            Err(CaveatError::Audiences(17))
        );
        assert_eq!(Audiences::try_new([]), Err(CaveatError::Audiences(0)));
        for text in ["", "Node", "a b", "ä", &"a".repeat(130)] {
            assert!(text.parse::<Audience>().is_err(), "{text}");
        }
        assert!(Rate::try_new(1, 86_400).is_ok());
        for (count, seconds) in [(0, 1), (1, 0), (1, 86_401)] {
            assert!(Rate::try_new(count, seconds).is_err());
        }
    }
}
