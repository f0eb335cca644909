//! Messages, and their form on the socket (docs/internals/formats/remote.md, "Messages").

use std::{borrow::Cow, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Deserializer, de};
use serde_json::{Map, Value};

const DURABLE: &str = "at-least-once";

/// A message to send. Text and bytes convert into one: `Outgoing::from("hello").durable(true)`.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Outgoing {
    fields: Map<String, Value>,
    pub(crate) key: Option<String>,
}

impl Outgoing {
    /// Sets the performative. The default is `request` in `ask`, otherwise `inform`.
    pub fn performative(self, performative: &str) -> Self {
        self.with("performative", performative)
    }

    /// Sets the media type. The default is `text/plain` for text, and `application/octet-stream` for bytes.
    pub fn content_type(self, content_type: &str) -> Self {
        self.with("content_type", content_type)
    }

    /// Selects delivery at least once, or at most once.
    pub fn durable(self, is_durable: bool) -> Self {
        self.with(
            "delivery",
            if is_durable { DURABLE } else { "at-most-once" },
        )
    }

    /// Makes the message durable, and [`Agent::send`](crate::Agent::send) idempotent for this key of 1 to 128 bytes.
    pub fn key(self, key: &str) -> Self {
        Self {
            key: Some(key.to_owned()),
            ..self.durable(true)
        }
    }

    /// Continues a conversation.
    pub fn conversation(self, id: &str) -> Self {
        self.with("conversation", id)
    }

    /// Sets the interaction protocol.
    pub fn protocol(self, protocol: &str) -> Self {
        self.with("protocol", protocol)
    }

    /// Sets the label that the reply names.
    pub fn reply_with(self, label: &str) -> Self {
        self.with("reply_with", label)
    }

    /// Names the message that this one answers.
    pub fn in_reply_to(self, label: &str) -> Self {
        self.with("in_reply_to", label)
    }

    /// Sets the deadline for a reply, up to a year from now.
    pub fn reply_within(self, time: Duration) -> Self {
        self.with("reply_by", milliseconds(time))
    }

    /// Joins the trace of the message being handled, which has this id.
    pub fn cause(self, id: &str) -> Self {
        self.with("cause", id)
    }

    fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(field.to_owned(), value.into());
        self
    }

    pub(crate) fn encode(self, to: Option<&str>) -> Value {
        match to {
            Some(to) => self.with("to", to).fields.into(),
            None => self.fields.into(),
        }
    }
}

impl From<String> for Outgoing {
    fn from(text: String) -> Self {
        Self::default().with("content", text)
    }
}

impl From<&str> for Outgoing {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&[u8]> for Outgoing {
    fn from(bytes: &[u8]) -> Self {
        Self::default()
            .with("content_base64", BASE64_STANDARD.encode(bytes))
            .content_type("application/octet-stream")
    }
}

impl From<Vec<u8>> for Outgoing {
    fn from(bytes: Vec<u8>) -> Self {
        bytes.as_slice().into()
    }
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)
}

/// An accepted message.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Sent {
    /// The message's id.
    pub id: String,
    /// The id of its conversation.
    pub conversation: String,
    /// The id of its trace.
    pub trace: String,
    /// Whether its key had been used before, so that nothing was sent.
    pub duplicate: bool,
}

/// A received message.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Message {
    /// The message's id.
    pub id: String,
    /// A word such as `request`, `inform` or `failure`.
    pub performative: String,
    /// `TENANT/AGENT`, `operator:NAME` or `node`.
    pub sender: String,
    /// `TENANT/AGENT`, or `TENANT/AGENT/ID` for an entity.
    pub receiver: String,
    /// The id of its conversation.
    pub conversation: String,
    /// The id of its trace.
    pub trace: String,
    /// The media type of the content.
    pub content_type: String,
    /// The content; see also [`Message::text`].
    #[serde(flatten, deserialize_with = "content")]
    pub content: Vec<u8>,
    /// Whether it is delivered at least once.
    #[serde(rename = "delivery", deserialize_with = "is_durable")]
    pub is_durable: bool,
    /// The interaction protocol.
    pub protocol: Option<String>,
    /// The label that a reply names.
    pub reply_with: Option<String>,
    /// The label or id of the message that this one answers.
    pub in_reply_to: Option<String>,
    /// The deadline for a reply, in milliseconds since 1970.
    pub reply_by: Option<u64>,
}

impl Message {
    /// The content as UTF-8, with U+FFFD for invalid bytes.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.content)
    }

    /// The id of the entity that receives it: `alice` for `acme/chat/alice`.
    pub fn entity(&self) -> Option<&str> {
        self.receiver.splitn(3, '/').nth(2)
    }
}

fn content<'de, D: Deserializer<'de>>(fields: D) -> Result<Vec<u8>, D::Error> {
    #[derive(Deserialize)]
    struct Content {
        content: Option<String>,
        content_base64: Option<String>,
    }
    let Content {
        content,
        content_base64,
    } = Content::deserialize(fields)?;
    match content_base64 {
        Some(encoded) => BASE64_STANDARD.decode(encoded).map_err(de::Error::custom),
        None => Ok(content.unwrap_or_default().into_bytes()),
    }
}

fn is_durable<'de, D: Deserializer<'de>>(delivery: D) -> Result<bool, D::Error> {
    Ok(String::deserialize(delivery)? == DURABLE)
}
