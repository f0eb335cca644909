//! Applies the settings that a deployment names to those of a version or a project. Pure.

use caxton_capabilities::{JOURNAL_BYTES, TenantId};

use super::{AcceptsChange, AgentSettings, Deployment, EntitySettings};

const JOURNAL_LIMIT: &str = "journal_bytes";

impl Deployment {
    /// The deployment that names all settings of a version in `tenant`, and no program.
    #[must_use]
    pub fn of_settings(settings: AgentSettings, tenant: &TenantId) -> Self {
        let AgentSettings {
            limits,
            protocols,
            services,
            rights,
            accepts,
            environment,
            schedules,
            topics,
            entities,
            idle_after_ms,
            description,
            input_schema,
        } = settings;
        Self {
            limits,
            protocols: Some(protocols),
            services: Some(services),
            // The default needs no rights of the deployer, unlike the same right by name.
            rights: Some(rights).filter(|rights| *rights != [format!("send {tenant}/*")]),
            accepts: accepts.map(Into::into),
            environment: Some(environment),
            schedules,
            topics: Some(topics),
            entities,
            idle_after_ms: Some(idle_after_ms),
            description,
            input_schema,
            ..Self::default()
        }
    }

    /// The deployment `patch`, with the settings of `self` that it does not name. The result is complete, so it has `reset`.
    ///
    /// # Errors
    /// `unset` names an unknown setting, or `journal` contradicts the limit beside it.
    pub fn merge(self, patch: Self) -> Result<Self, String> {
        let mut base = if patch.reset { Self::default() } else { self };
        for setting in &patch.unset {
            base.restore_default(setting)?;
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
        base.limits.extend(patch.limits);
        base.schedules.extend(patch.schedules);
        Ok(Self {
            reset: true,
            unset: Vec::new(),
            journal: None,
            limits: base.limits,
            protocols: patch.protocols.or(base.protocols),
            services: patch.services.or(base.services),
            rights: patch.rights.or(base.rights),
            accepts: merged(base.accepts, patch.accepts, |old, new| AcceptsChange {
                senders: new.senders.or(old.senders),
                performatives: new.performatives.or(old.performatives),
                rate: new.rate.or(old.rate),
                signed: new.signed.or(old.signed),
            }),
            environment: merged(base.environment, patch.environment, |old, new| {
                old.into_iter().chain(new).collect()
            }),
            schedules: base.schedules,
            topics: patch.topics.or(base.topics),
            entities: merged(base.entities, patch.entities, |old, new| EntitySettings {
                max: new.max.or(old.max),
                idle_after_ms: new.idle_after_ms.or(old.idle_after_ms),
                expire_after_ms: new.expire_after_ms.or(old.expire_after_ms),
            }),
            idle_after_ms: patch.idle_after_ms.or(base.idle_after_ms),
            description: patch.description.or(base.description),
            input_schema: patch.input_schema.or(base.input_schema),
            ..patch
        })
    }

    /// Removes a setting, or its entry after a dot.
    fn restore_default(&mut self, setting: &str) -> Result<(), String> {
        let (field, entry) = match setting.split_once('.') {
            Some((field, entry)) => (field, Some(entry)),
            None => (setting, None),
        };
        let (accepts, entities) = (self.accepts.iter_mut(), self.entities.iter_mut());
        match (field, entry) {
            ("limits", None) => self.limits.clear(),
            ("limits", Some(name)) => self.limits.retain(|kept, _| kept != name),
            ("protocols", None) => self.protocols = None,
            ("services", None) => self.services = None,
            ("rights", None) => self.rights = None,
            ("accepts", None) => self.accepts = None,
            ("accepts", Some("senders")) => accepts.for_each(|one| one.senders = None),
            ("accepts", Some("performatives")) => accepts.for_each(|one| one.performatives = None),
            ("accepts", Some("rate")) => accepts.for_each(|one| one.rate = None),
            ("accepts", Some("signed")) => accepts.for_each(|one| one.signed = None),
            ("environment", None) => self.environment = None,
            ("environment", Some(name)) => {
                (self.environment.iter_mut()).for_each(|all| all.retain(|kept, _| kept != name));
            }
            ("schedules", None) => self.schedules.clear(),
            ("schedules", Some(name)) => self.schedules.retain(|kept, _| kept != name),
            ("topics", None) => self.topics = None,
            ("entities", None) => self.entities = None,
            ("entities", Some("max")) => entities.for_each(|one| one.max = None),
            ("entities", Some("idle_after_ms")) => {
                entities.for_each(|one| one.idle_after_ms = None)
            }
            ("entities", Some("expire_after_ms")) => {
                entities.for_each(|one| one.expire_after_ms = None);
            }
            ("idle_after_ms", None) => self.idle_after_ms = None,
            // A schema needs a description.
            ("description", None) => (self.description, self.input_schema) = (None, None),
            ("input_schema", None) => self.input_schema = None,
            _ => {
                let shown: String = setting.escape_debug().take(64).collect();
                return Err(format!(
                    "unknown setting `{shown}` in `unset`; expected a field such as `rights`, or an entry such as `limits.cpu`"
                ));
            }
        }
        Ok(())
    }
}

fn merged<T>(old: Option<T>, new: Option<T>, merge: impl FnOnce(T, T) -> T) -> Option<T> {
    match (old, new) {
        (Some(old), Some(new)) => Some(merge(old, new)),
        (old, new) => new.or(old),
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
        let settings = serde_json::from_value(current()).unwrap();
        let base = Deployment::of_settings(settings, &"acme".parse().unwrap());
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
