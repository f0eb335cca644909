//! The bodies of the API as encodings of [`Settings`], which has the rules. Pure.

use std::collections::BTreeMap;

use caxton_capabilities::{
    JOURNAL_BYTES, TenantId,
    settings::{Entities, Restrictions, Settings},
};

use super::{AcceptsChange, AgentSettings, Deployment, EntitySettings, Schedule};

const JOURNAL_LIMIT: &str = "journal_bytes";

impl Deployment {
    /// The deployment that names all settings of a version in `tenant`, and no program.
    #[must_use]
    pub fn of_settings(mut settings: Settings, tenant: &TenantId) -> Self {
        // The default needs no rights of the deployer, unlike the same right by name.
        (settings.rights).take_if(|rights| *rights == [format!("send {tenant}/*")]);
        Self::default().with_settings(settings)
    }

    /// The deployment `patch`, with the settings of `self` that it does not name. The result is complete, so it has `reset`.
    ///
    /// # Errors
    /// `unset` names an unknown setting, or `journal` contradicts the limit beside it.
    pub fn merge(self, patch: Self) -> Result<Self, String> {
        let mut base = if patch.reset { Self::default() } else { self }.into_settings();
        for setting in &patch.unset {
            base.unset(setting).map_err(|error| error.to_string())?;
        }
        if let Some(has_journal) = patch.journal {
            let named = patch.limits.get(JOURNAL_LIMIT);
            if let Some(bytes) = named.filter(|bytes| (**bytes > 0) != has_journal) {
                let switch = if has_journal { "on" } else { "off" };
                return Err(format!(
                    "the journal is turned {switch}, but the limit `{JOURNAL_LIMIT}` is {bytes}: remove one of the two settings"
                ));
            }
            let bytes = base.limits.entry(JOURNAL_LIMIT.to_owned()).or_default();
            if (*bytes > 0) != has_journal {
                *bytes = if has_journal { JOURNAL_BYTES } else { 0 };
            }
        }
        let settings = base.merge(patch.clone().into_settings());
        Ok(Self {
            reset: true,
            unset: Vec::new(),
            journal: None,
            ..patch.with_settings(settings)
        })
    }

    fn into_settings(self) -> Settings {
        let schedule = |(name, Schedule { cron, time_zone })| {
            (name, caxton_capabilities::Schedule { cron, time_zone })
        };
        Settings {
            limits: self.limits,
            protocols: self.protocols,
            services: self.services,
            rights: self.rights,
            accepts: self.accepts.map(|accepts| Restrictions {
                senders: accepts.senders,
                performatives: accepts.performatives,
                rate: accepts.rate,
                signed: accepts.signed,
            }),
            environment: self.environment.unwrap_or_default(),
            topics: self.topics,
            schedules: self.schedules.into_iter().map(schedule).collect(),
            idle_after_ms: self.idle_after_ms,
            description: self.description,
            input_schema: self.input_schema,
            entities: self.entities.map(|entities| Entities {
                max: entities.max,
                idle_after_ms: entities.idle_after_ms,
                expire_after_ms: entities.expire_after_ms,
            }),
        }
    }

    fn with_settings(self, settings: Settings) -> Self {
        let Settings {
            limits,
            protocols,
            services,
            rights,
            accepts,
            environment,
            topics,
            schedules,
            idle_after_ms,
            description,
            input_schema,
            entities,
        } = settings;
        let schedule = |(name, caxton_capabilities::Schedule { cron, time_zone })| {
            (name, Schedule { cron, time_zone })
        };
        Self {
            limits,
            protocols,
            services,
            rights,
            accepts: accepts.map(Into::into),
            environment: Some(environment).filter(|all| !all.is_empty()),
            topics,
            schedules: BTreeMap::from_iter(schedules.into_iter().map(schedule)),
            idle_after_ms,
            description,
            input_schema,
            entities: entities.map(|entities| EntitySettings {
                max: entities.max,
                idle_after_ms: entities.idle_after_ms,
                expire_after_ms: entities.expire_after_ms,
            }),
            ..self
        }
    }
}

impl From<Restrictions> for AcceptsChange {
    fn from(restrictions: Restrictions) -> Self {
        Self {
            senders: restrictions.senders,
            performatives: restrictions.performatives,
            rate: restrictions.rate,
            signed: restrictions.signed,
        }
    }
}

impl From<Settings> for AgentSettings {
    fn from(settings: Settings) -> Self {
        let named = Deployment::default().with_settings(settings);
        Self {
            limits: named.limits,
            protocols: named.protocols.unwrap_or_default(),
            services: named.services.unwrap_or_default(),
            rights: named.rights.unwrap_or_default(),
            accepts: named.accepts.map(Into::into),
            environment: named.environment.unwrap_or_default(),
            schedules: named.schedules,
            topics: named.topics.unwrap_or_default(),
            entities: named.entities,
            idle_after_ms: named.idle_after_ms.unwrap_or_default(),
            description: named.description,
            input_schema: named.input_schema,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn current() -> Value {
        json!({
            "limits": {"cpu": 2_000, "journal_bytes": 7},
            "protocols": ["request"],
            "services": ["money"],
            "rights": ["send other/*"],
            "accepts": {"senders": ["acme/*"], "performatives": ["request"], "rate": "1/1", "signed": true},
            "environment": {"LEVEL": "low", "REGION": "eu"},
            "schedules": {"nightly": {"cron": "@daily", "time_zone": "UTC"}},
            "topics": ["news"],
            "entities": {"max": 5, "idle_after_ms": 6, "expire_after_ms": 7_000},
            "idle_after_ms": 0,
            "description": "bills",
            "input_schema": "{}",
        })
    }

    /// The settings after a patch of the current ones.
    fn patched(mut patch: Value) -> Result<Value, String> {
        patch["program"] = json!("demo:echo");
        let mut base = current();
        base["program"] = json!("demo:echo");
        let base: Deployment = serde_json::from_value(base).unwrap();
        let merged = base.merge(serde_json::from_value(patch).unwrap())?;
        let mut merged = serde_json::to_value(merged).unwrap();
        let is_setting = |field: &str| current().get(field).is_some();
        (merged.as_object_mut().unwrap()).retain(|field, _| is_setting(field));
        Ok(merged)
    }

    #[test]
    fn patch_changes_only_what_it_names() {
        assert_eq!(patched(json!({})), Ok(current()));
        for (patch, pointer, value) in [
            (json!({"limits": {"cpu": 1}}), "/limits/cpu", json!(1)),
            (json!({"journal": true}), "/limits/journal_bytes", json!(7)),
            (json!({"journal": false}), "/limits/journal_bytes", json!(0)),
            (json!({"topics": []}), "/topics", json!([])),
            (
                json!({"accepts": {"signed": false}}),
                "/accepts/signed",
                json!(false),
            ),
            (
                json!({"accepts": {"rate": "2/1"}}),
                "/accepts/rate",
                json!("2/1"),
            ),
            (
                json!({"environment": {"LEVEL": "high"}}),
                "/environment/LEVEL",
                json!("high"),
            ),
            (json!({"entities": {"max": 9}}), "/entities/max", json!(9)),
            (
                json!({"unset": ["environment"], "environment": {"A": "b"}}),
                "/environment",
                json!({"A": "b"}),
            ),
        ] {
            let mut expected = current();
            *expected.pointer_mut(pointer).unwrap() = value;
            assert_eq!(patched(patch), Ok(expected), "{pointer}");
        }
        assert_eq!(patched(json!({"reset": true})), Ok(json!({})));
    }

    #[test]
    fn each_setting_and_entry_can_be_unset() {
        for (field, value) in current().as_object().unwrap() {
            let merged = patched(json!({"unset": [field]})).unwrap();
            assert_eq!(merged.get(field), None, "{field}");
            for entry in value.as_object().into_iter().flat_map(|all| all.keys()) {
                let merged = patched(json!({"unset": [format!("{field}.{entry}")]})).unwrap();
                assert_eq!(merged[field].get(entry), None, "{field}.{entry}");
            }
        }
    }

    #[test]
    fn each_changed_setting_is_a_difference() {
        let settings = |mut body: Value| {
            body["program"] = json!("demo:echo");
            body["idle_after_ms"] = json!(body.get("idle_after_ms").map(|_| 1));
            let deployment: Deployment = serde_json::from_value(body).unwrap();
            deployment.into_settings()
        };
        let all = settings(current());
        assert_eq!(all.diff(&all), []);
        for field in current().as_object().unwrap().keys() {
            let changes = settings(patched(json!({"unset": [field]})).unwrap()).diff(&all);
            assert!(changes[0].field.starts_with(field), "{field}: {changes:?}");
            assert!(changes.iter().all(|change| change.to.is_none()), "{field}");
        }
    }

    #[test]
    fn unknown_setting_and_contradicting_journal_are_refused() {
        for patch in [
            json!({"unset": ["program"]}),
            json!({"unset": ["accepts.sender"]}),
            json!({"journal": false, "limits": {"journal_bytes": 1}}),
            json!({"journal": true, "limits": {"journal_bytes": 0}}),
        ] {
            assert!(patched(patch.clone()).is_err(), "{patch}");
        }
    }
}
