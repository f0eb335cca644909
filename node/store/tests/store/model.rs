//! A simple model of the store in maps, with which the store is compared.

mod comparison;

use std::collections::{BTreeMap, BTreeSet};

use caxton_actors::ports::Acceptance;
use caxton_store::KvUsage;

use crate::sample::NOON_MS;

const KV_BYTES_MAX: u64 = 60;

#[derive(Clone, Copy, Debug)]
enum ModelMark {
    None,
    Done(u128),
    Retry(u128, u32),
    Dead(u128),
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Whereabouts {
    Waits {
        of: u8,
        sequence: u64,
        attempts: u32,
    },
    Done {
        sequence: u64,
    },
    Dead {
        at_ms: u64,
        sequence: u64,
    },
    Dropped {
        sequence: u64,
    },
}

impl Whereabouts {
    const fn sequence(self) -> u64 {
        match self {
            Self::Waits { sequence, .. }
            | Self::Done { sequence }
            | Self::Dead { sequence, .. }
            | Self::Dropped { sequence } => sequence,
        }
    }
}

#[derive(Debug, Default)]
struct Model {
    places: BTreeMap<u128, Whereabouts>,
    keys: BTreeMap<(u8, String), Vec<u8>>,
    /// The sequence number of the last change.
    changes: u64,
    /// Agents removed since the store was opened.
    removed: BTreeSet<u8>,
    /// Each dead letter is later than those before.
    now_ms: u64,
}

impl Model {
    fn accept(&mut self, of: u8, number: u128) -> Acceptance {
        match self.places.get(&number) {
            Some(place) => Acceptance {
                sequence: place.sequence(),
                duplicate: true,
            },
            None => self.wait(of, number),
        }
    }

    fn change(&mut self) -> u64 {
        self.changes += 1;
        self.changes
    }

    fn wait(&mut self, of: u8, number: u128) -> Acceptance {
        let sequence = self.change();
        self.places.insert(
            number,
            Whereabouts::Waits {
                of,
                sequence,
                attempts: 0,
            },
        );
        Acceptance {
            sequence,
            duplicate: false,
        }
    }

    fn die(&mut self, number: u128, at_ms: u64) {
        let sequence = self.change();
        self.places
            .insert(number, Whereabouts::Dead { at_ms, sequence });
    }

    fn dead(&self) -> BTreeSet<(u64, u128)> {
        let dead = self
            .places
            .iter()
            .filter_map(|(number, place)| match place {
                Whereabouts::Dead { at_ms, .. } => Some((*at_ms, *number)),
                Whereabouts::Waits { .. }
                | Whereabouts::Done { .. }
                | Whereabouts::Dropped { .. } => None,
            });
        dead.collect()
    }

    fn usage(&self, of: u8) -> KvUsage {
        let own = self.keys.iter().filter(|((owner, _), _)| *owner == of);
        own.fold(KvUsage::default(), |usage, ((_, key), value)| KvUsage {
            keys: usage.keys + 1,
            bytes: usage.bytes + (key.len() + value.len()) as u64,
        })
    }

    /// A message from another agent, which becomes a dead letter if the receiver was removed.
    fn send(&mut self, to: u8, number: u128) -> Acceptance {
        if self.removed.contains(&to) && !self.places.contains_key(&number) {
            self.die(number, NOON_MS);
            return Acceptance::DEAD;
        }
        match (self.removed.contains(&to), self.accept(to, number)) {
            (true, known) => Acceptance {
                sequence: 0,
                ..known
            },
            (false, accepted) => accepted,
        }
    }

    /// Returns `None` if the settlement exceeds the size limit.
    fn settle(
        &mut self,
        of: u8,
        mark: ModelMark,
        writes: &BTreeMap<String, Option<Vec<u8>>>,
        outgoing: &[(u8, u128)],
    ) -> Option<Vec<Acceptance>> {
        let (before, keys) = (self.usage(of), self.keys.clone());
        for (key, value) in writes {
            match value {
                Some(value) => self.keys.insert((of, key.clone()), value.clone()),
                None => self.keys.remove(&(of, key.clone())),
            };
        }
        let after = self.usage(of);
        // A dead letter keeps its journal, whatever the limit.
        let is_limited = !matches!(mark, ModelMark::Dead(_));
        if is_limited && after.bytes > KV_BYTES_MAX && after.bytes > before.bytes {
            self.keys = keys;
            return None;
        }
        if !self.mark(of, mark) {
            self.keys = keys;
            return Some(vec![
                Acceptance {
                    sequence: 0,
                    duplicate: true
                };
                outgoing.len()
            ]);
        }
        if !writes.is_empty() {
            self.change();
        }
        Some(
            outgoing
                .iter()
                .map(|(to, number)| self.send(*to, *number))
                .collect(),
        )
    }

    fn mark(&mut self, of: u8, mark: ModelMark) -> bool {
        let (ModelMark::Done(number) | ModelMark::Retry(number, _) | ModelMark::Dead(number)) =
            mark
        else {
            return true;
        };
        let sequence = match self.places.get(&number) {
            Some(Whereabouts::Waits {
                of: owner,
                sequence,
                ..
            }) if *owner == of => Some(*sequence),
            Some(_) => return false,
            None => None,
        };
        match (mark, sequence) {
            (ModelMark::Done(_), _) => {
                let sequence = self.change();
                self.places.insert(number, Whereabouts::Done { sequence });
            }
            (ModelMark::Retry(_, attempts), Some(sequence)) => {
                self.places.insert(
                    number,
                    Whereabouts::Waits {
                        of,
                        sequence,
                        attempts,
                    },
                );
            }
            (ModelMark::Dead(_), _) => self.die(number, self.now_ms),
            (ModelMark::Retry(..), None) | (ModelMark::None, _) => {}
        }
        true
    }

    fn remove(&mut self, of: u8, at_ms: u64) {
        let mut waiting: Vec<_> = self.waiting(of);
        waiting.sort();
        for (_, number, _) in waiting {
            self.die(number, at_ms);
        }
        self.keys.retain(|(owner, _), _| *owner != of);
        self.removed.insert(of);
        self.change();
    }

    fn waiting(&self, of: u8) -> Vec<(u64, u128, u32)> {
        let waiting = self
            .places
            .iter()
            .filter_map(|(number, place)| match place {
                Whereabouts::Waits {
                    of: owner,
                    sequence,
                    attempts,
                } if *owner == of => Some((*sequence, *number, *attempts)),
                Whereabouts::Waits { .. }
                | Whereabouts::Done { .. }
                | Whereabouts::Dead { .. }
                | Whereabouts::Dropped { .. } => None,
            });
        let mut waiting: Vec<_> = waiting.collect();
        waiting.sort();
        waiting
    }
}
