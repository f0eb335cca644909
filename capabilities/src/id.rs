//! Names and ids. Values are checked when they are parsed and trusted from then on.
//!
//! Ids are UUID v7 (RFC 9562) in the form of TypeIDs: a prefix for the kind, an
//! underscore, and the 128 bits in Crockford's base 32, so that ids sort by time and kinds of ids cannot
//! be confused. Ids are created where there is a clock and a random generator, not here.

mod address;
mod entity;
mod name;
mod shard;

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use uuid::Uuid;

pub use address::{Address, Principal};
pub use entity::{ENTITY_BYTES_MAX, EntityId};
pub use name::{NAME_BYTES_MAX, NAME_BYTES_MIN, Name, ParseNameError, TenantId};
pub use shard::Shard;

macro_rules! serde_as_text {
    ($($type:ty),*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = std::borrow::Cow::<'_, str>::deserialize(deserializer)?;
                text.parse().map_err(de::Error::custom)
            }
        }
    )*};
}

serde_as_text!(Name, TenantId, EntityId, Principal, Shard);

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'_, str>::deserialize(deserializer)?;
        Self::parse_actor(&text)
            .or_else(|error| Self::parse_unit(&text).map_err(|_no_shard| error))
            .map_err(de::Error::custom)
    }
}

/// An invalid id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseIdError {
    /// The prefix is missing or that of another kind of id.
    #[error("an id of this kind starts with `{expected}_`")]
    Prefix {
        /// The expected prefix.
        expected: &'static str,
    },
    /// The part after the prefix is not 26 characters of Crockford's base 32.
    #[error("an id is a prefix followed by 26 characters of Crockford's base 32")]
    Digits,
    /// Not a W3C trace id.
    #[error("a trace id has 32 hexadecimal digits in lower case, not all of them zero")]
    Trace,
}

const BASE32: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const DIGITS: usize = 26;
/// Bytes of a prefix with its underscore.
const PREFIX_BYTES: usize = 4;
/// Digits whose bits fit into 64.
const WORD_DIGITS: usize = 12;
const WORD_BITS: u32 = 60;

/// Writes an id in one piece, so that its text is allocated once: several ids are written for each message.
fn write_id(f: &mut fmt::Formatter<'_>, prefix: &str, value: u128) -> fmt::Result {
    let mut text = [b'0'; PREFIX_BYTES + DIGITS];
    let (start, digits) = text.split_at_mut(PREFIX_BYTES);
    for (slot, byte) in start.iter_mut().zip(prefix.bytes()) {
        *slot = byte;
    }
    let mut rest = value;
    for digits in digits.rchunks_mut(WORD_DIGITS) {
        let mut word = u64::try_from(rest & ((1 << WORD_BITS) - 1)).unwrap_or(0);
        rest >>= WORD_BITS;
        for slot in digits.iter_mut().rev() {
            let digit = usize::try_from(word & 31).unwrap_or(0);
            *slot = BASE32.get(digit).copied().unwrap_or(b'0');
            word >>= 5;
        }
    }
    f.write_str(std::str::from_utf8(&text).unwrap_or_default())
}

/// The value of each byte as a digit. Ids are parsed several times for each message, and a processor cannot predict
/// comparisons of random digits.
#[expect(clippy::indexing_slicing, reason = "evaluated by the compiler")]
const VALUES: [Option<u8>; 256] = {
    let mut values = [None; 256];
    let mut value = 0;
    while value < 32 {
        values[BASE32[value as usize] as usize] = Some(value);
        value += 1;
    }
    values
};

fn read_base32(text: &str) -> Option<u128> {
    if text.len() != DIGITS || text.as_bytes().first()? > &b'7' {
        return None; // 26 digits hold 130 bits; the first may use three.
    }
    text.bytes().try_fold(0_u128, |value, byte| {
        let digit = (*VALUES.get(usize::from(byte))?)?;
        Some((value << 5) | u128::from(digit))
    })
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(Uuid);

        impl $name {
            /// What an id of this kind starts with, before the underscore.
            pub const PREFIX: &'static str = $prefix;

            /// The id of this kind with the given UUID.
            #[must_use]
            pub const fn from_uuid(uuid: Uuid) -> Self {
                Self(uuid)
            }

            /// Its UUID.
            #[must_use]
            pub const fn uuid(self) -> Uuid {
                self.0
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let digits = text
                    .strip_prefix(concat!($prefix, "_"))
                    .ok_or(ParseIdError::Prefix { expected: $prefix })?;
                read_base32(digits)
                    .map(|value| Self(Uuid::from_u128(value)))
                    .ok_or(ParseIdError::Digits)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_id(f, concat!($prefix, "_"), self.0.as_u128())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        serde_as_text!($name);
    };
}

id!(
    /// One agent, for as long as it exists; an agent that is removed and deployed again gets a new id.
    AgentId,
    "agt"
);
id!(
    /// One message.
    MessageId,
    "msg"
);

impl MessageId {
    /// The id of the message's span in a trace (0), or of one of its external calls (from 1).
    #[must_use]
    pub fn span_id(self, number: usize) -> [u8; 8] {
        let named = [
            self.uuid().as_bytes().as_slice(),
            &(number as u64).to_le_bytes(),
        ]
        .concat();
        crate::Digest::of(&named)
            .0
            .first_chunk()
            .copied()
            .unwrap_or([1; 8])
    }
}

id!(
    /// One conversation: the messages that belong together.
    ConversationId,
    "cnv"
);
id!(
    /// One session of a remote agent; it lasts across reconnects.
    SessionId,
    "ses"
);
id!(
    /// One capability token: a hash of all its blocks, so it cannot be chosen.
    TokenId,
    "tok"
);

/// A W3C trace id: 16 bytes, shown as 32 hexadecimal digits, never all zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TraceId(u128);

impl TraceId {
    /// Takes 128 bits; all zero is no trace id (W3C Trace Context, section 3.2.2.3).
    #[must_use]
    pub const fn from_u128(value: u128) -> Option<Self> {
        if value == 0 { None } else { Some(Self(value)) }
    }

    /// The bits.
    #[must_use]
    pub const fn as_u128(self) -> u128 {
        self.0
    }
}

impl FromStr for TraceId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = text.len() == 32
            && text
                .bytes()
                .all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
        let value = if plain {
            u128::from_str_radix(text, 16).ok()
        } else {
            None
        };
        value.and_then(Self::from_u128).ok_or(ParseIdError::Trace)
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

serde_as_text!(TraceId);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn id_of_one_kind_is_not_an_id_of_another() {
        let id = MessageId::from_uuid(Uuid::from_u128(7));
        assert_eq!(
            id.to_string().parse::<AgentId>(),
            Err(ParseIdError::Prefix { expected: "agt" })
        );
    }

    #[test]
    fn id_is_its_prefix_and_26_digits() {
        let text = |value| MessageId::from_uuid(Uuid::from_u128(value)).to_string();
        assert_eq!(text(0), format!("msg_{}", "0".repeat(26)));
        assert_eq!(text(u128::MAX), format!("msg_7{}", "z".repeat(25)));
        assert_eq!(
            text(1 << 60),
            format!("msg_{}1{}", "0".repeat(13), "0".repeat(12))
        );
    }

    #[test]
    fn trace_id_zero_is_refused() {
        assert!("0".repeat(32).parse::<TraceId>().is_err());
        assert!(
            "F".repeat(32).parse::<TraceId>().is_err(),
            "W3C wants lower case"
        );
    }

    proptest! {
        #[test]
        fn ids_round_trip_as_text(value: u128) {
            let id = MessageId::from_uuid(Uuid::from_u128(value));
            prop_assert_eq!(id.to_string().parse::<MessageId>(), Ok(id));
        }

        #[test]
        fn ids_sort_like_their_text(a: u128, b: u128) {
            let (a, b) = (MessageId::from_uuid(Uuid::from_u128(a)), MessageId::from_uuid(Uuid::from_u128(b)));
            prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
        }

        #[test]
        fn any_text_parses_or_fails(text in "\\PC{0,80}") {
            let home: TenantId = "acme".parse().unwrap();
            if let Ok(principal) = Principal::parse_in(&home, &text) {
                let again = principal.to_string();
                prop_assert_eq!(Principal::parse_in(&home, &again), Ok(principal));
            }
            let _ = text.parse::<MessageId>();
            let _ = text.parse::<TraceId>();
        }
    }
}
