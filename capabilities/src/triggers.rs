//! The triggers of an agent: its schedules and its topics. A manifest signs their digest.
//!
//! Cron expressions and time zones are only texts here: the node checks them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::{digest::Digest, id::Name};

/// Longest name of a topic.
pub const TOPIC_BYTES_MAX: usize = 64;
/// Topics of a deployment, and as many again that its program subscribes to. Each is an entry in the cluster's directory.
pub const TOPICS_MAX: usize = 64;
/// Schedules of one agent.
pub const SCHEDULES_MAX: usize = 16;

/// The name of a topic within a tenant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Topic(SmolStr);

/// The text is not the name of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the name of a topic has 1 to {TOPIC_BYTES_MAX} characters of `a-z 0-9 . _ -`, the first a letter or digit"
)]
pub struct ParseTopicError;

impl Topic {
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The service under which directories list its subscribers: `topic-` and 160 bits of the name's SHA-256.
    ///
    /// # Panics
    /// Never: such a text is a name.
    #[must_use]
    pub fn service(&self) -> Name {
        let mut name = format!("topic-{}", Digest::of(self.0.as_bytes()).to_hex());
        name.truncate("topic-".len() + 40);
        name.parse().expect("hexadecimal digits make a name")
    }
}

impl FromStr for Topic {
    type Err = ParseTopicError;

    fn from_str(text: &str) -> Result<Self, ParseTopicError> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let is_valid = text.len() <= TOPIC_BYTES_MAX
            && text.bytes().next().is_some_and(is_plain)
            && (text.bytes()).all(|byte| is_plain(byte) || b"._-".contains(&byte));
        is_valid.then(|| Self(text.into())).ok_or(ParseTopicError)
    }
}

impl TryFrom<String> for Topic {
    type Error = ParseTopicError;

    fn try_from(text: String) -> Result<Self, ParseTopicError> {
        text.parse()
    }
}

impl From<Topic> for String {
    fn from(topic: Topic) -> Self {
        topic.0.into()
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// When an agent receives a message of the node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schedule {
    /// A cron expression.
    pub cron: String,
    /// The name of a zone in the IANA database.
    pub time_zone: String,
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.cron, self.time_zone)
    }
}

/// The schedules and topics of a deployment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Triggers {
    /// Schedules, by name.
    pub schedules: BTreeMap<Name, Schedule>,
    /// The topics to which the agent is subscribed.
    pub topics: BTreeSet<Topic>,
}

impl Triggers {
    /// The digest in a manifest (docs/internals/formats/manifest.md, "Bytes"); `None` without triggers.
    #[must_use]
    pub fn digest(&self) -> Option<[u8; 32]> {
        let mut bytes = Vec::new();
        let mut put = |texts: &[&str]| {
            for text in texts {
                bytes.extend(u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes());
                bytes.extend(text.as_bytes());
            }
        };
        for (name, Schedule { cron, time_zone }) in &self.schedules {
            put(&["schedule", name.as_str(), cron, time_zone]);
        }
        for topic in &self.topics {
            put(&["topic", topic.as_str()]);
        }
        (!bytes.is_empty()).then(|| Digest::of(&bytes).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_topics_are_plain() {
        for text in ["a", "orders.created", "7_up-x", &"a".repeat(64)] {
            assert_eq!(text.parse::<Topic>().unwrap().as_str(), text);
        }
        for text in ["", ".a", "Orders", "a b", "a/b", "é", &"a".repeat(65)] {
            assert_eq!(text.parse::<Topic>(), Err(ParseTopicError), "{text}");
        }
    }

    /// Nodes of different versions must find each other's subscribers.
    #[test]
    fn service_of_a_topic_is_stable() {
        let service = "abc".parse::<Topic>().unwrap().service();
        assert_eq!(
            service.as_str(),
            "topic-ba7816bf8f01cfea414140de5dae2223b00361a3"
        );
    }

    #[test]
    fn digest_covers_each_text_with_its_length() {
        let of = |cron: &str, time_zone: &str| {
            let (cron, time_zone) = (cron.to_owned(), time_zone.to_owned());
            let schedules = [("tick".parse().unwrap(), Schedule { cron, time_zone })].into();
            let topics = ["a".parse().unwrap()].into();
            Triggers { schedules, topics }.digest()
        };
        let bytes =
            b"\0\0\0\x08schedule\0\0\0\x04tick\0\0\0\x01*\0\0\0\x03UTC\0\0\0\x05topic\0\0\0\x01a";
        assert_eq!(of("*", "UTC"), Some(Digest::of(bytes).0));
        assert_ne!(of("*U", "TC"), of("*", "UTC"));
        assert_eq!(Triggers::default().digest(), None);
    }
}
