//! Compares the settings of two versions: what differs, and what of it widens access. Pure.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{
    Address, Contents, EntityTerms, Moment, Pattern, Rights, Widened, widening,
};

use super::core::IDLE_AFTER_MS;
use crate::ports::{Accepts, Version};

/// Interfaces of WASI that give a program nothing that needs consent: clocks, random numbers, the agent's own log and
/// environment.
///
/// SECURITY: those for files and sockets are closed: every call is refused.
const WITHOUT_AUTHORITY: [&str; 6] = [
    "wasi:cli/",
    "wasi:clocks/",
    "wasi:filesystem/",
    "wasi:io/",
    "wasi:random/",
    "wasi:sockets/",
];

/// One difference between two versions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The field that differs.
    pub field: String,
    /// The value before.
    pub from: Option<String>,
    /// The value after.
    pub to: Option<String>,
}

/// The differences between two versions; the source is not compared.
pub(super) fn diff(before: Option<&Version>, after: &Version) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut compare = |field: &str, from: Option<String>, to: Option<String>| {
        if from != to {
            changes.push(Change {
                field: field.to_owned(),
                from,
                to,
            });
        }
    };
    compare(
        "program",
        before.map(|version| version.program.to_string()),
        Some(after.program.to_string()),
    );
    let nothing = BTreeMap::new();
    let limits = before.map_or(&nothing, |version| &version.limits);
    compare_entries("limits", limits, &after.limits, &mut compare);
    let list = |words: Vec<String>| (!words.is_empty()).then(|| words.join(", "));
    let protocols =
        |version: &Version| list(version.protocols.iter().map(ToString::to_string).collect());
    let services =
        |version: &Version| list(version.services.iter().map(ToString::to_string).collect());
    compare("protocols", before.and_then(protocols), protocols(after));
    compare("services", before.and_then(services), services(after));
    let rights = |version: &Version| list(version.rights.clone());
    compare("rights", before.and_then(rights), rights(after));
    let accepts = |version: &Version| version.accepts.public_text();
    compare("accepts", before.and_then(accepts), accepts(after));
    let nothing = BTreeMap::new();
    let variables = before.map_or(&nothing, |version| &version.environment);
    compare_entries("environment", variables, &after.environment, &mut compare);
    let topics = |version: &Version| {
        list(
            version
                .triggers
                .topics
                .iter()
                .map(ToString::to_string)
                .collect(),
        )
    };
    compare("topics", before.and_then(topics), topics(after));
    let nothing = BTreeMap::new();
    let schedules = before.map_or(&nothing, |version| &version.triggers.schedules);
    compare_entries(
        "schedules",
        schedules,
        &after.triggers.schedules,
        &mut compare,
    );
    if before.is_some() || after.idle_after_ms != Some(IDLE_AFTER_MS) {
        let idle = |version: &Version| version.idle_after_ms.map(|ms| ms.to_string());
        compare("idle_after_ms", before.and_then(idle), idle(after));
    }
    let description = |version: &Version| version.card.description.clone();
    compare(
        "description",
        before.and_then(description),
        description(after),
    );
    let schema = |version: &Version| version.card.input_schema.clone();
    compare("input_schema", before.and_then(schema), schema(after));
    let entities = entity_settings(before.and_then(|version| version.entities));
    compare_entries(
        "entities",
        &entities,
        &entity_settings(after.entities),
        &mut compare,
    );
    changes
}

fn entity_settings(terms: Option<EntityTerms>) -> BTreeMap<&'static str, u64> {
    let Some(terms) = terms else {
        return BTreeMap::new();
    };
    let expiry = terms.expire_after_ms.map(|ms| ("expire_after_ms", ms));
    [("max", terms.max), ("idle_after_ms", terms.idle_after_ms)]
        .into_iter()
        .chain(expiry)
        .collect()
}

/// Compares two maps entry by entry, each as `FIELD.NAME`.
fn compare_entries<K: Ord + std::fmt::Display, T: ToString>(
    field: &str,
    before: &BTreeMap<K, T>,
    after: &BTreeMap<K, T>,
    mut compare: impl FnMut(&str, Option<String>, Option<String>),
) {
    let names: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    for name in names {
        let shown = |all: &BTreeMap<K, T>| all.get(name).map(T::to_string);
        compare(&format!("{field}.{name}"), shown(before), shown(after));
    }
}

/// A version, with the facts about its access that only the node knows.
#[derive(Clone, Debug)]
pub struct VersionAccess<'a> {
    /// The version.
    pub version: &'a Version,
    /// Its limits, with the defaults.
    pub limits: BTreeMap<String, u64>,
    /// The imports of its program.
    pub imports: Vec<String>,
}

impl VersionAccess<'_> {
    /// What this version of `agent` may do or accepts beyond the `current` one, each as a line for people. Each needs a grant.
    #[must_use]
    pub fn widens(&self, current: &Self, agent: &Address) -> Vec<String> {
        let (old, new) = (current.version, self.version);
        let mut more = widening(&current.contents(agent), &self.contents(agent), |_| None);
        more.retain(|one| !matches!(one, Widened::Import(name) if is_without_authority(name)));
        let topics = new.triggers.topics.difference(&old.triggers.topics);
        (more.iter().map(ToString::to_string))
            .chain(topics.map(|topic| format!("a new topic: `{topic}`")))
            .chain(accepted_beyond(&old.accepts, &new.accepts))
            .collect()
    }

    /// What a manifest would state about its access.
    fn contents(&self, agent: &Address) -> Contents {
        let version = self.version;
        // The texts were validated when they were requested.
        let grants = version.rights.iter().filter_map(|text| text.parse().ok());
        Contents {
            trust_domain: None,
            address: agent.clone(),
            program: version.program.0,
            number: 1,
            limits: self.limits.clone(),
            imports: self.imports.iter().cloned().collect(),
            protocols: version.protocols.iter().map(ToString::to_string).collect(),
            services: version.services.iter().cloned().collect(),
            rights: Rights::try_new(grants).ok(),
            // Another environment is not wider authority.
            environment: BTreeMap::new(),
            triggers: None,
            entities: None,
            signed_at: Moment::EPOCH,
        }
    }
}

fn is_without_authority(import: &str) -> bool {
    WITHOUT_AUTHORITY
        .iter()
        .any(|package| import.starts_with(package))
}

/// The messages that `new` accepts and `old` refuses.
fn accepted_beyond(old: &Accepts, new: &Accepts) -> Vec<String> {
    let includes = |old: &String, new: &String| {
        let patterns = old.parse::<Pattern>().ok().zip(new.parse().ok());
        patterns.is_some_and(|(old, new)| old.includes(&new))
    };
    let mut more = listed_beyond("sender", &old.senders, &new.senders, includes);
    let (before, after) = (&old.performatives, &new.performatives);
    more.extend(listed_beyond("performative", before, after, PartialEq::eq));
    if let Some((count, seconds)) = old.rate {
        // The count is also the largest burst.
        let is_higher = |(new_count, new_seconds): (u32, u32)| {
            new_count > count
                || u64::from(new_count) * u64::from(seconds)
                    > u64::from(count) * u64::from(new_seconds)
        };
        if new.rate.is_none_or(is_higher) {
            more.push(format!(
                "more than {count} messages per {seconds} s from a sender"
            ));
        }
    }
    if old.signed && !new.signed {
        more.push("unsigned messages of operators".to_owned());
    }
    more
}

/// The entries of `new` that no entry of `old` includes. An empty list accepts everything.
fn listed_beyond<T: std::fmt::Display>(
    noun: &str,
    old: &[T],
    new: &[T],
    includes: impl Fn(&T, &T) -> bool,
) -> Vec<String> {
    match (old, new) {
        ([], _) => Vec::new(),
        (_, []) => vec![format!("every {noun}")],
        _ => (new.iter())
            .filter(|new| !old.iter().any(|old| includes(old, new)))
            .map(|new| format!("a new {noun}: `{new}`"))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{envelope::Performative, registry::core::tests::deployment};

    fn texts(all: &[&str]) -> Vec<String> {
        all.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn rights_beyond_the_current_version_are_listed() {
        let with = |rights: &[&str]| Version {
            rights: texts(rights),
            ..deployment(1).version(1, 0)
        };
        let before = with(&["send acme/*", "read acme/one"]);
        let asked = with(&["send acme/two", "read acme/two", "send other/one"]);
        let bare = with(&[]);
        let access = |version, memory, imports: &[&str]| VersionAccess {
            version,
            limits: [("memory_bytes".to_owned(), memory)].into(),
            imports: texts(&[&["caxton:agent/log"], imports].concat()),
        };
        let agent = "acme/one".parse().unwrap();
        let listed = |old, new: VersionAccess<'_>| new.widens(&old, &agent);
        let kv = &["caxton:agent/kv"];
        assert_eq!(
            listed(access(&before, 1, &[]), access(&asked, 2, kv)),
            [
                "a higher limit: `memory_bytes` is 2, was 1",
                "a new import: `caxton:agent/kv`",
                "a new right: `send other/one`",
                "a new right: `read acme/two`",
            ]
        );
        let clock = &["wasi:clocks/wall-clock@0.2.12"];
        let outside = &["wasi:http/outgoing-handler@0.2.12"];
        for (old, new, count) in [
            (access(&bare, 1, &[]), access(&bare, 1, clock), 0),
            (access(&bare, 1, &[]), access(&bare, 1, outside), 1),
            (access(&before, 2, kv), access(&before, 1, &[]), 0),
            (access(&bare, 1, &[]), access(&before, 1, &[]), 2),
        ] {
            assert_eq!(listed(old, new).len(), count);
        }
    }

    #[test]
    fn messages_that_only_the_new_version_accepts_are_listed() {
        let strict = Accepts {
            senders: texts(&["acme/*"]),
            performatives: vec![Performative::Request],
            rate: Some((10, 60)),
            signed: true,
        };
        let check = |change: fn(&mut Accepts), expected: &[&str]| {
            let mut new = strict.clone();
            change(&mut new);
            assert_eq!(accepted_beyond(&strict, &new), expected);
        };
        let faster = "more than 10 messages per 60 s from a sender";
        check(|_| (), &[]);
        check(|new| new.senders = texts(&["acme/one"]), &[]);
        check(
            |new| new.senders = texts(&["other/one"]),
            &["a new sender: `other/one`"],
        );
        check(
            |new| new.performatives.push(Performative::Inform),
            &["a new performative: `inform`"],
        );
        check(|new| new.rate = Some((5, 30)), &[]);
        check(|new| new.rate = Some((10, 59)), &[faster]);
        check(|new| new.rate = Some((11, 600)), &[faster]);
        let all = [
            "every sender",
            "every performative",
            faster,
            "unsigned messages of operators",
        ];
        check(|new| *new = Accepts::default(), &all);
        assert!(accepted_beyond(&Accepts::default(), &strict).is_empty());
    }
}
