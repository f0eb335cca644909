//! A node's row `erasures/NODE`: the erasures that other members must apply, and how far it has applied theirs. Pure.

use std::collections::BTreeMap;

use caxton_metadata::codec::decode_exact;
use caxton_store::history::Erasure;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// A member's row can have 64 KiB. This is enough for about 1,000 erasures; beyond that the oldest are merged.
const BYTES_MAX: usize = 60 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    /// In the order of their numbers.
    erasures: Vec<Erasure>,
    /// For each other node, the number of its last erasure that this one has applied.
    applied: BTreeMap<String, u64>,
}

impl Announcement {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        decode_exact(bytes.strip_prefix(&[VERSION])?).ok()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(&(VERSION, self)).expect("numbers, texts and lists have an encoding")
    }

    fn applied_of(&self, node: &str) -> u64 {
        self.applied.get(node).copied().unwrap_or(0)
    }

    /// The erasures of other nodes that this one has not applied.
    pub(super) fn due<'a>(
        &'a self,
        others: &'a BTreeMap<String, Self>,
    ) -> impl Iterator<Item = &'a Erasure> {
        others.iter().flat_map(|(node, other)| {
            let applied = self.applied_of(node);
            (other.erasures.iter()).filter(move |one| one.number > applied)
        })
    }

    /// Notes that this node has applied all of them. A node without erasures is forgotten, so its numbers may start anywhere again.
    pub(super) fn confirm(&mut self, others: &BTreeMap<String, Self>) {
        let last =
            |(node, other): (&String, &Self)| Some((node.clone(), other.erasures.last()?.number));
        self.applied = others.iter().filter_map(last).collect();
    }

    /// Whether the nodes with these rows have applied all erasures of this one, which is the row of `node`.
    pub(super) fn is_applied_by<'a>(
        &self,
        node: &str,
        mut rows: impl Iterator<Item = Option<&'a Self>>,
    ) -> bool {
        (self.erasures.last()).is_none_or(|last| {
            rows.all(|row| row.is_some_and(|row| row.applied_of(node) >= last.number))
        })
    }

    /// Numbers follow the clock, because a member may not have seen that the list was empty in between.
    pub(super) fn add(&mut self, new: &[Erasure], now_us: u64) {
        let last = self.erasures.last().map_or(0, |one| one.number);
        for (number, one) in (now_us.max(last + 1)..).zip(new) {
            let mut one = one.clone();
            one.number = number;
            self.erasures.push(one);
        }
    }

    /// Removes the erasures that all other members have applied, and merges others until the row fits.
    pub(super) fn shorten(
        &mut self,
        own: &str,
        members: &[String],
        others: &BTreeMap<String, Self>,
    ) {
        let applied = |member: &String| others.get(member).map_or(0, |row| row.applied_of(own));
        let by_all = (members.iter().filter(|member| *member != own))
            .map(applied)
            .min();
        self.erasures
            .retain(|one| by_all.is_some_and(|by_all| one.number > by_all));
        while self.erasures.len() >= 4 && self.encode().len() > BYTES_MAX {
            Erasure::merge_oldest(&mut self.erasures);
        }
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::{Address, AgentId};

    use super::*;

    fn erasure(entity: usize) -> Erasure {
        let address = Address::parse_actor(&format!("acme/chat/{entity}")).unwrap();
        Erasure::new(address, AgentId::from_uuid(uuid::Uuid::from_u128(1)), 7)
    }

    #[test]
    fn erasure_is_listed_until_every_member_has_applied_it() {
        let members = ["one", "up", "down"].map(str::to_owned);
        let (mut own, mut others) = (Announcement::default(), BTreeMap::new());
        own.add(&[erasure(1), erasure(2)], 100);
        let is_applied = |own: &Announcement, others: &BTreeMap<String, Announcement>| {
            own.is_applied_by("one", members[1..].iter().map(|member| others.get(member)))
        };
        for member in ["up", "down"] {
            own.shorten("one", &members, &others);
            assert!(!is_applied(&own, &others), "{member}");
            let seen = [(
                "one".to_owned(),
                Announcement::decode(&own.encode()).unwrap(),
            )]
            .into();
            let mut other = Announcement::default();
            assert_eq!(other.due(&seen).count(), 2, "{member}");
            other.confirm(&seen);
            assert_eq!(other.due(&seen).count(), 0);
            others.insert(member.to_owned(), other);
        }
        assert!(is_applied(&own, &others));
        own.shorten("one", &members, &others);
        assert_eq!(own, Announcement::default());
    }

    #[test]
    fn row_stays_bounded_while_a_member_is_down_and_is_empty_without_others() {
        let mut own = Announcement::default();
        own.add(&Vec::from_iter((0..4_000).map(erasure)), 100);
        own.shorten("one", &["one", "down"].map(str::to_owned), &BTreeMap::new());
        assert!(own.encode().len() <= BYTES_MAX && own.erasures.len() > 500);
        own.shorten("one", &["one".to_owned()], &BTreeMap::new());
        assert_eq!(own, Announcement::default());
    }
}
