//! Compares two versions by their programs and their [`Settings`]: what differs, and what of it widens access. Pure.

use std::collections::{BTreeMap, BTreeSet};

pub use caxton_capabilities::settings::Change;
use caxton_capabilities::{
    EntityTerms, Triggers, Widened,
    settings::{Entities, Restrictions, Settings},
};

use super::core::IDLE_AFTER_MS;
use crate::ports::{Accepts, Card, Version};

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

impl Version {
    /// The settings with which it was deployed.
    #[must_use]
    pub fn settings(&self) -> Settings {
        // No `..`: a new field does not compile until it is a setting, or is listed here as none.
        let Self {
            limits,
            protocols,
            services,
            rights,
            accepts,
            environment,
            triggers: Triggers { schedules, topics },
            entities,
            idle_after_ms,
            card: Card {
                description,
                input_schema,
            },
            number: _,
            program: _,
            source: _,
            deployed_ms: _,
            deployed_by: _,
            token: _,
            manifest: _,
            state_format: _,
            is_rejected: _,
            has_current_defaults: _,
        } = self;
        Settings {
            limits: limits.clone(),
            protocols: Some(words(protocols)),
            services: Some(words(services)),
            rights: Some(rights.clone()),
            accepts: (*accepts != Accepts::default()).then(|| accepts.into()),
            environment: environment.clone(),
            topics: Some(words(topics)),
            schedules: (schedules.iter())
                .map(|(name, schedule)| (name.to_string(), schedule.clone()))
                .collect(),
            idle_after_ms: Some(idle_after_ms.unwrap_or(0)),
            description: description.clone(),
            input_schema: input_schema.clone(),
            entities: entities.map(entity_settings),
        }
    }
}

impl From<&Accepts> for Restrictions {
    fn from(accepts: &Accepts) -> Self {
        let Accepts {
            senders,
            performatives,
            rate,
            signed,
        } = accepts;
        Self {
            senders: Some(senders.clone()),
            performatives: Some(words(performatives)),
            rate: rate.map(|(count, seconds)| format!("{count}/{seconds}")),
            signed: Some(*signed),
        }
    }
}

const fn entity_settings(terms: EntityTerms) -> Entities {
    let EntityTerms {
        max,
        idle_after_ms,
        expire_after_ms,
    } = terms;
    Entities {
        max: Some(max),
        idle_after_ms: Some(idle_after_ms),
        expire_after_ms,
    }
}

fn words<'a, T: ToString + 'a>(values: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    values.into_iter().map(ToString::to_string).collect()
}

/// The differences between two versions; the source is not compared.
pub(super) fn diff(before: Option<&Version>, after: &Version) -> Vec<Change> {
    let program = Change {
        field: "program".to_owned(),
        from: before.map(|version| version.program.to_string()),
        to: Some(after.program.to_string()),
    };
    // The default idle time of a first version is not worth a line.
    let none = || Settings {
        idle_after_ms: after.idle_after_ms.filter(|ms| *ms == IDLE_AFTER_MS),
        ..Settings::default()
    };
    let mut changes = Vec::from_iter((program.from != program.to).then_some(program));
    let before = before.map_or_else(none, Version::settings);
    changes.extend(after.settings().diff(&before));
    changes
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
    /// What this version may do or accepts beyond the `current` one, each as a line for people. Each needs a grant.
    #[must_use]
    pub fn widens(&self, current: &Self) -> Vec<String> {
        let imports: BTreeSet<&String> = (self.imports.iter())
            .filter(|import| !current.imports.contains(import) && !is_without_authority(import))
            .collect();
        (imports.into_iter())
            .map(|import| Widened::Import(import.clone()).to_string())
            .chain(self.settings().widens(&current.settings()))
            .collect()
    }

    fn settings(&self) -> Settings {
        Settings {
            limits: self.limits.clone(),
            ..self.version.settings()
        }
    }
}

fn is_without_authority(import: &str) -> bool {
    WITHOUT_AUTHORITY
        .iter()
        .any(|package| import.starts_with(package))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::core::tests::deployment;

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
        let listed = |old, new: VersionAccess<'_>| new.widens(&old);
        let kv = &["caxton:agent/kv"];
        assert_eq!(
            listed(access(&before, 1, &[]), access(&asked, 2, kv)),
            [
                "a new import: `caxton:agent/kv`",
                "a higher limit: `memory_bytes` is 2, was 1",
                "a new right: `read acme/two`",
                "a new right: `send other/one`",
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
}
