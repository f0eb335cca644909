//! The entities of an agent.

use caxton_capabilities::EntityTerms;
use serde::{Deserialize, Serialize};

use crate::whole;

/// The number and the lifetime of an agent's entities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EntitySettings {
    /// Maximum number of entities; absent: 1,000,000.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub max: Option<u64>,
    /// An entity leaves memory after this time without a message, at most a day; absent: 30 seconds.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub idle_after_ms: Option<u64>,
    /// An entity without timers is deleted this long after its last successful reaction, a second to ten years; absent: never.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub expire_after_ms: Option<u64>,
}

impl EntitySettings {
    /// The settings with their defaults, as a manifest has them.
    ///
    /// # Errors
    /// The text names the value that is out of bounds.
    pub fn terms(self) -> Result<EntityTerms, String> {
        for (name, value, range) in [
            ("max", self.max, EntityTerms::MAX),
            (
                "idle_after_ms",
                self.idle_after_ms,
                EntityTerms::IDLE_AFTER_MS,
            ),
            (
                "expire_after_ms",
                self.expire_after_ms,
                EntityTerms::EXPIRE_AFTER_MS,
            ),
        ] {
            if let Some(value) = value.filter(|value| !range.contains(value)) {
                let (min, max) = range.into_inner();
                return Err(format!(
                    "entities.{name} is {value}, but must be {min} to {max}"
                ));
            }
        }
        let default = EntityTerms::default();
        Ok(EntityTerms {
            max: self.max.unwrap_or(default.max),
            idle_after_ms: self.idle_after_ms.unwrap_or(default.idle_after_ms),
            expire_after_ms: self.expire_after_ms,
        })
    }
}

impl From<EntityTerms> for EntitySettings {
    fn from(terms: EntityTerms) -> Self {
        Self {
            max: Some(terms.max),
            idle_after_ms: Some(terms.idle_after_ms),
            expire_after_ms: terms.expire_after_ms,
        }
    }
}

/// An entity of an agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Entity {
    /// Its id.
    pub id: String,
    /// `tenant/agent/ID`.
    pub address: String,
    /// When it was created.
    pub created_at: String,
    /// The time of its last stored reaction, to a second.
    pub used_at: String,
    /// Whether it is in memory.
    pub active: bool,
    /// Whether it has a revocation of its own.
    pub revoked: bool,
    /// The keys that its program has stored; only in the response for a single entity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// The size of these keys and their values; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
    /// Its pending timers; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<u64>,
    /// Messages that it has not handled yet; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// The node on which it runs; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Its partition, unless it is pinned to that node; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u64>,
    /// The topics to which it is subscribed; only in that response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
}

/// The subscription of an entity to a topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EntitySubscription {
    /// The name of the topic.
    pub topic: String,
    /// `tenant/agent/ID`.
    pub entity: String,
}

/// The result of deleting a part of the entities with a prefix.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeletedEntities {
    /// Entities that were deleted.
    pub deleted: u64,
    /// Entities that remain, because the caller may not delete them.
    pub denied: u64,
    /// Cursor for the next part; absent after the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_settings_have_defaults_and_bounds() {
        let terms = |text| {
            serde_json::from_str::<EntitySettings>(text)
                .unwrap()
                .terms()
        };
        assert_eq!(terms("{}"), Ok(EntityTerms::default()));
        let least = terms(r#"{"max":1,"idle_after_ms":1,"expire_after_ms":1000}"#).unwrap();
        assert_eq!(EntitySettings::from(least).terms(), Ok(least));
        for wrong in [
            r#"{"max":0}"#,
            r#"{"idle_after_ms":86400001}"#,
            r#"{"expire_after_ms":999}"#,
        ] {
            assert!(terms(wrong).is_err(), "{wrong}");
        }
    }
}
