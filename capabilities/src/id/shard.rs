//! The parts into which the entities of an agent are divided, so that they can run on several nodes.

use std::{fmt, str::FromStr};

use uuid::Uuid;

use super::{AgentId, EntityId, ParseNameError};

/// The number of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Shard(u8);

impl Shard {
    /// The shards of each agent with entities.
    pub const COUNT: usize = 16;

    /// All of them, in order.
    pub fn all() -> impl Iterator<Item = Self> + Clone {
        (0..).take(Self::COUNT).map(Self)
    }

    /// The shard of an entity. Stored data depends on this function, so it MUST NOT change.
    #[must_use]
    pub fn of(entity: &EntityId) -> Self {
        // FNV-1a, whose high bits need mixing for ids that differ only at their ends.
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = entity.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, step);
        let [high, ..] = (hash ^ (hash >> 32))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .to_be_bytes();
        Self(high >> 4)
    }

    /// Its position among [`Self::all`].
    #[must_use]
    pub fn index(self) -> usize {
        self.0.into()
    }

    /// The id under which ledgers store this shard of an agent. It differs from the agent's only in random bits.
    #[must_use]
    pub fn id(self, agent: AgentId) -> AgentId {
        let number = u128::from(self.0) + 1;
        AgentId::from_uuid(Uuid::from_u128(
            agent.uuid().as_u128() ^ (number << 48) ^ number,
        ))
    }

    /// The inverse of [`Self::id`].
    #[must_use]
    pub fn agent_id(self, shard: AgentId) -> AgentId {
        self.id(shard)
    }
}

impl FromStr for Shard {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let shard = text.parse().ok().map(Self);
        shard
            .filter(|shard| shard.index() < Self::COUNT && shard.to_string() == text)
            .ok_or(ParseNameError::Address)
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, Principal};

    fn of(id: &str) -> usize {
        Shard::of(&id.parse().unwrap()).index()
    }

    #[test]
    fn stored_entities_keep_their_shards() {
        assert_eq!(
            ["ann", "bob", "ada@example.com", "größe", "1"].map(of),
            [0, 1, 3, 8, 15]
        );
    }

    #[test]
    fn similar_ids_spread_evenly() {
        for (before, after) in [("", ""), ("order-", ""), ("u", "@example.com"), ("", "000")] {
            let mut counts = [0; Shard::COUNT];
            (0..16_000).for_each(|number| counts[of(&format!("{before}{number}{after}"))] += 1);
            assert!(
                counts.iter().all(|count| (880..1_120).contains(count)),
                "{counts:?}"
            );
        }
    }

    #[test]
    fn only_the_node_can_name_a_shard() {
        let text = "acme/chat#15";
        assert_eq!(Address::parse_unit(text).unwrap().to_string(), text);
        assert!(text.parse::<Address>().is_err() && text.parse::<Principal>().is_err());
        for text in [
            "acme/chat#16",
            "acme/chat#01",
            "acme/chat#",
            "acme/chat#1/a",
            "acme/chat/a#1",
        ] {
            assert!(Address::parse_unit(text).is_err(), "{text}");
        }
    }
}
