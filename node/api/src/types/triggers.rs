//! Timers, schedules and topics.

use serde::{Deserialize, Serialize};

/// When an agent receives a message of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Minute, hour, day, month and weekday as in crontab(5), optionally after seconds; or `@hourly`, `@daily`, ….
    pub cron: String,
    /// A zone of the IANA database, such as `Europe/Vienna`; absent: `UTC`.
    #[serde(default = "utc")]
    pub time_zone: String,
}

fn utc() -> String {
    "UTC".to_owned()
}

/// A pending timer, or the next occurrence of a schedule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Timer {
    /// Its name.
    pub name: String,
    /// `timer` or `schedule`.
    pub kind: String,
    /// When it is due.
    pub due_at: String,
    /// The cron expression and time zone of a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
}

/// A message for all subscribers of a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Publish {
    /// Content as text. Give either this or `content_base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Content in base 64 (RFC 4648, section 4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
    /// Media type of the content; absent: `text/plain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The class of the content. Subscribers of a lower class are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// `at-most-once` or `at-least-once`; absent: `at-least-once`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<String>,
}

/// The result of a publication.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Published {
    /// The topic.
    pub topic: String,
    /// The trace of all copies: 32 hexadecimal digits.
    pub trace: String,
    /// Subscribers whose copy was accepted, now or with the same idempotency key before.
    pub accepted: u64,
    /// Whether some of the subscribers are entities.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_entities: bool,
    /// Subscribers whose copy was refused.
    pub refused: Vec<RefusedCopy>,
}

/// A subscriber that has not received a publication.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RefusedCopy {
    /// The subscriber.
    pub agent: String,
    /// The reason.
    pub reason: String,
}

/// A publication, as a subscribed client receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Publication {
    /// `msg_…`.
    pub message: String,
    /// When it was published.
    pub at: String,
    /// The publisher.
    pub sender: String,
    /// Media type of the content.
    pub content_type: String,
    /// Size of the whole content. Only its first 128 KiB are included.
    pub bytes: u64,
    /// Content, if it is UTF-8 text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Content in base 64, if it is not text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
}
