//! Rows of the table `agents`. Version 1 is a record. Version 2 is a record and the environments of its versions, in the
//! same order. Version 3 adds triggers, formats of keys and canaries, version 5 entities and idle times, and version 6 cards.
//! Version 7 adds the numbers of the versions that have the current default limits.
//!
//! A record is written in the lowest version that can describe it, so that an older node can open the store.

use std::collections::{BTreeMap, BTreeSet};

use caxton_actors::ports::{AgentRecord, Canary, CanaryResult, Card, LedgerError, StateFormat};
use caxton_capabilities::{EntityId, EntityTerms, Topic, Triggers};
use serde::{Deserialize, Serialize};

use super::tables::{RowError, decode, encode, encode_as};

/// The name of the table in errors.
const TABLE: &str = "agents";
/// The version of rows with environments.
const WITH_ENVIRONMENTS: u8 = 2;
/// The version of rows with [`Additions`].
const WITH_ADDITIONS: u8 = 3;
/// The version of rows that end with [`Entities`]. No release has written version 4.
const WITH_ENTITIES: u8 = 5;
/// The version of rows that end with the cards, by the number of their version.
const WITH_CARDS: u8 = 6;
/// The version of rows that end with the numbers of the versions that have the current default limits.
const WITH_DEFAULTS: u8 = 7;

/// What version 5 adds to a record. The maps are by the number of the version.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Entities {
    terms: BTreeMap<u64, EntityTerms>,
    idle_after_ms: BTreeMap<u64, u64>,
    is_sharded: bool,
    topics: BTreeSet<(Topic, EntityId)>,
}

impl Entities {
    fn of(record: &AgentRecord) -> Self {
        let versions = || record.versions.iter();
        Self {
            terms: versions()
                .filter_map(|one| Some((one.number, one.entities?)))
                .collect(),
            idle_after_ms: versions()
                .filter_map(|one| Some((one.number, one.idle_after_ms?)))
                .collect(),
            is_sharded: record.is_sharded,
            topics: record.entity_topics.clone(),
        }
    }

    fn add_to(self, record: &mut AgentRecord) {
        for version in &mut record.versions {
            version.entities = self.terms.get(&version.number).copied();
            version.idle_after_ms = self.idle_after_ms.get(&version.number).copied();
        }
        (record.is_sharded, record.entity_topics) = (self.is_sharded, self.topics);
    }
}

/// What version 3 adds to a record.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Additions {
    /// By the number of the version; only those that differ from the default.
    versions: BTreeMap<u64, VersionAdditions>,
    subscribed: BTreeSet<Topic>,
    canary: Option<Canary>,
    last_canary: Option<CanaryResult>,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct VersionAdditions {
    triggers: Triggers,
    state_format: StateFormat,
    is_rejected: bool,
}

impl Additions {
    fn of(record: &AgentRecord) -> Self {
        let versions = record.versions.iter().map(|version| {
            let additions = VersionAdditions {
                triggers: version.triggers.clone(),
                state_format: version.state_format,
                is_rejected: version.is_rejected,
            };
            (version.number, additions)
        });
        Self {
            versions: versions
                .filter(|(_, one)| *one != VersionAdditions::default())
                .collect(),
            subscribed: record.subscribed.clone(),
            canary: record.canary,
            last_canary: record.last_canary.clone(),
        }
    }

    fn add_to(mut self, record: &mut AgentRecord) {
        for version in &mut record.versions {
            let one = self.versions.remove(&version.number).unwrap_or_default();
            version.triggers = one.triggers;
            (version.state_format, version.is_rejected) = (one.state_format, one.is_rejected);
        }
        record.subscribed = self.subscribed;
        (record.canary, record.last_canary) = (self.canary, self.last_canary);
    }
}

/// Encodes the record of an agent.
///
/// # Errors
/// As [`encode`].
pub(super) fn encode_agent(record: &AgentRecord) -> Result<Vec<u8>, LedgerError> {
    let environments = record.versions.iter().map(|version| &version.environment);
    let (environments, additions): (Vec<_>, _) = (environments.collect(), Additions::of(record));
    let entities = Entities::of(record);
    let described = record
        .versions
        .iter()
        .filter(|one| one.card != Card::default());
    let cards: BTreeMap<_, _> = described.map(|one| (one.number, &one.card)).collect();
    let current = record
        .versions
        .iter()
        .filter(|one| one.has_current_defaults);
    let current: BTreeSet<u64> = current.map(|one| one.number).collect();
    if !current.is_empty() {
        encode_as(
            WITH_DEFAULTS,
            &(record, environments, additions, entities, cards, current),
        )
    } else if !cards.is_empty() {
        encode_as(
            WITH_CARDS,
            &(record, environments, additions, entities, cards),
        )
    } else if entities != Entities::default() {
        encode_as(WITH_ENTITIES, &(record, environments, additions, entities))
    } else if additions != Additions::default() {
        encode_as(WITH_ADDITIONS, &(record, environments, additions))
    } else if environments.iter().all(|variables| variables.is_empty()) {
        encode(record)
    } else {
        encode_as(WITH_ENVIRONMENTS, &(record, environments))
    }
}

/// Decodes the record of an agent, whose sequence is not part of the row.
pub(super) fn decode_agent(row: &[u8]) -> Result<AgentRecord, RowError> {
    let (version, body) = match row.split_first() {
        Some((
            &version @ (WITH_ENVIRONMENTS | WITH_ADDITIONS | WITH_ENTITIES | WITH_CARDS
            | WITH_DEFAULTS),
            body,
        )) => (version, body),
        Some((&found, _)) if found > WITH_DEFAULTS => {
            return Err(RowError::Version {
                table: TABLE,
                found,
                known: WITH_DEFAULTS,
            });
        }
        _ => return decode(TABLE, row),
    };
    let read = || {
        let (read, mut rest) = postcard::take_from_bytes(body).ok()?;
        let (mut record, environments): (AgentRecord, Vec<BTreeMap<String, String>>) = read;
        if version >= WITH_ADDITIONS {
            let additions: Additions;
            (additions, rest) = postcard::take_from_bytes(rest).ok()?;
            additions.add_to(&mut record);
        }
        if version >= WITH_ENTITIES {
            let entities: Entities;
            (entities, rest) = postcard::take_from_bytes(rest).ok()?;
            entities.add_to(&mut record);
        }
        if version >= WITH_CARDS {
            let mut cards: BTreeMap<u64, Card>;
            (cards, rest) = postcard::take_from_bytes(rest).ok()?;
            for version in &mut record.versions {
                version.card = cards.remove(&version.number).unwrap_or_default();
            }
        }
        if version >= WITH_DEFAULTS {
            let current: BTreeSet<u64>;
            (current, rest) = postcard::take_from_bytes(rest).ok()?;
            for version in &mut record.versions {
                version.has_current_defaults = current.contains(&version.number);
            }
        }
        (rest.is_empty() && environments.len() == record.versions.len()).then_some(())?;
        for (version, environment) in record.versions.iter_mut().zip(environments) {
            version.environment = environment;
        }
        Some(record)
    };
    read().ok_or(RowError::Damaged { table: TABLE })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The row of an agent with one version, written by Caxton 0.1 at commit 50082ae.
    const RELEASED: &[u8] = include_bytes!("../fuzz/corpus/row/agent-released");

    fn released() -> AgentRecord {
        decode_agent(RELEASED).unwrap()
    }

    fn configured() -> AgentRecord {
        let mut record = released();
        let environment = &mut record.versions[0].environment;
        environment.insert("CITY".to_owned(), "Graz".to_owned());
        record
    }

    #[test]
    fn record_without_environments_is_written_as_before() {
        assert_eq!(released().address.to_string(), "default/dispatcher");
        assert_eq!(encode_agent(&released()).unwrap(), RELEASED);
    }

    #[test]
    fn environments_follow_the_record_in_version_2() {
        let environments = b"\x01\x01\x04CITY\x04Graz";
        let expected = [&[2][..], &RELEASED[1..], environments].concat();
        assert_eq!(encode_agent(&configured()).unwrap(), expected);
        assert_eq!(decode_agent(&expected), Ok(configured()));
        // A rollback to a version without an environment keeps those of the others.
        let mut record = configured();
        let version = released().versions.remove(0);
        record.versions.push(version);
        let row = encode_agent(&record).unwrap();
        assert_eq!(decode_agent(&row), Ok(record));
    }

    #[test]
    fn triggers_formats_and_canaries_follow_in_version_3() {
        let mut record = released();
        let version = &mut record.versions[0];
        version.triggers.topics.insert("a".parse().unwrap());
        (version.state_format, version.is_rejected) = (StateFormat(7), true);
        record.subscribed.insert("b".parse().unwrap());
        let reason = Some("c".to_owned());
        record.last_canary = Some(CanaryResult { version: 9, reason });
        let tail = b"\x01\x00\x01\x01\x00\x01\x01a\x07\x01\x01\x01b\x00\x01\x09\x01\x01c";
        let expected = [&[3][..], &RELEASED[1..], tail].concat();
        assert_eq!(encode_agent(&record).unwrap(), expected);
        assert_eq!(decode_agent(&expected), Ok(record));
    }

    #[test]
    fn entities_and_idle_times_follow_in_version_5() {
        let mut record = released();
        let version = &mut record.versions[0];
        version.entities = Some(EntityTerms {
            max: 6,
            idle_after_ms: 7,
            expire_after_ms: Some(1_000),
        });
        version.idle_after_ms = Some(9);
        record.is_sharded = true;
        record
            .entity_topics
            .insert(("a".parse().unwrap(), "b/c".parse().unwrap()));
        let row = encode_agent(&record).unwrap();
        assert_eq!(row[0], 5);
        assert_eq!(decode_agent(&row), Ok(record));
    }

    #[test]
    fn cards_follow_in_version_6() {
        let mut record = released();
        record.versions[0].card.description = Some("a".to_owned());
        let tail = b"\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x01\x01a\x00";
        let expected = [&[6][..], &RELEASED[1..], tail].concat();
        assert_eq!(encode_agent(&record).unwrap(), expected);
        assert_eq!(decode_agent(&expected), Ok(record));
    }

    #[test]
    fn versions_with_the_current_defaults_follow_in_version_7() {
        let mut record = released();
        assert!(!record.versions[0].has_current_defaults);
        let mut next = record.versions[0].clone();
        (next.number, next.has_current_defaults) = (2, true);
        record.versions.push(next);
        let row = encode_agent(&record).unwrap();
        assert!(row[0] == 7 && row.ends_with(&[1, 2]), "{row:?}");
        assert_eq!(decode_agent(&row), Ok(record));
    }

    #[test]
    fn rows_of_newer_versions_are_reported_and_not_read() {
        // What a node does that knows only version 1.
        let row = encode_agent(&configured()).unwrap();
        let error = decode::<AgentRecord>(TABLE, &row).unwrap_err();
        assert!(error.to_string().contains("newer version"), "{error}");
        let newer = [&[8][..], &row[1..]].concat();
        let (table, found, known) = (TABLE, 8, 7);
        assert_eq!(
            decode_agent(&newer),
            Err(RowError::Version {
                table,
                found,
                known
            })
        );
    }

    #[test]
    fn damaged_rows_are_refused() {
        let row = encode_agent(&configured()).unwrap();
        let damaged = Err(RowError::Damaged { table: TABLE });
        for end in [0, 1, 2, RELEASED.len(), row.len() - 1] {
            assert_eq!(decode_agent(&row[..end]), damaged, "{end}");
        }
        assert_eq!(decode_agent(&[&row[..], &[0]].concat()), damaged);
        // Environments of no version, and of two.
        for environments in [&[0][..], &[2, 0, 0]] {
            let row = [&[2][..], &RELEASED[1..], environments].concat();
            assert_eq!(decode_agent(&row), damaged);
        }
    }
}
