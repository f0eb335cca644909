//! The lines with which an agent sends and receives messages: the same on QUIC, the local socket and the WebSocket.

use std::{collections::BTreeMap, num::NonZeroUsize};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use caxton_capabilities::{Address, ConversationId, MessageId, Performative, Principal, TraceId};
use serde::{Deserialize, Serialize, de::value::MapDeserializer};
use serde_json::Value;

/// Requests that a client may have without an answer.
pub const OPEN_REQUESTS_MAX: usize = 64;
/// Messages that a device can have at once. Each can then have a response and a part open.
pub const CAPACITY_MAX: usize = OPEN_REQUESTS_MAX / 2;
/// The default timeout of an `ask`.
pub const CALL_TIMEOUT_MS: u64 = 30_000;
/// The kind of error for a call whose attempt has ended.
pub const WITHDRAWN: &str = "withdrawn";

/// The content of a message, as text or in base64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Content {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
}

impl Content {
    /// Text, unless JSON would need more than two bytes for one.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let is_plain = |text: &&str| {
            text.bytes()
                .all(|byte| byte >= b' ' || matches!(byte, b'\n' | b'\r' | b'\t'))
        };
        match str::from_utf8(bytes).ok().filter(is_plain) {
            Some(text) => Self {
                content: Some(text.to_owned()),
                content_base64: None,
            },
            None => Self {
                content: None,
                content_base64: Some(STANDARD.encode(bytes)),
            },
        }
    }

    pub fn into_bytes(self) -> Result<Vec<u8>, &'static str> {
        match (self.content, self.content_base64) {
            (text, None) => Ok(text.unwrap_or_default().into_bytes()),
            (None, Some(encoded)) => STANDARD
                .decode(encoded)
                .map_err(|_invalid| "`content_base64` is not base64"),
            (Some(_), Some(_)) => Err("give `content` or `content_base64`, not both"),
        }
    }
}

/// A message that an agent sends. A misspelt field is an error: without `reply_by` a message could be handled days later.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Outgoing {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub performative: Option<Performative>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conversation: Option<ConversationId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply_with: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_reply_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply_by: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<MessageId>,
}

impl Outgoing {
    /// Whether a `send` of this message is durable, unless it takes the delivery mode of its `cause`.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        match &self.delivery {
            Some(named) => named == "at-least-once",
            None => (self.performative).is_none_or(Performative::is_durable_by_default),
        }
    }
}

/// A message that an agent receives.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Incoming {
    pub id: MessageId,
    pub performative: Performative,
    pub sender: Principal,
    pub receiver: Principal,
    pub conversation: ConversationId,
    pub trace: TraceId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_with: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_reply_to: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_by: Option<u64>,
    pub content_type: String,
    #[serde(flatten)]
    pub content: Content,
    pub delivery: String,
}

/// One delivery of a message. Calls name it, so that those of a withdrawn one do not count for the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub id: MessageId,
    pub number: u64,
}

/// A line from an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Request {
    Send {
        #[serde(default)]
        r#ref: u64,
        message: Box<Outgoing>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<String>,
    },
    Ask {
        #[serde(default)]
        r#ref: u64,
        message: Box<Outgoing>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timeout_ms: Option<u64>,
    },
    Find {
        #[serde(default)]
        r#ref: u64,
        service: String,
    },
    Status {
        #[serde(default)]
        r#ref: u64,
    },
    Endpoint {
        #[serde(default)]
        r#ref: u64,
    },
    Post {
        #[serde(default)]
        r#ref: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        attempt: Option<Attempt>,
        path: String,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        headers: BTreeMap<String, String>,
        #[serde(flatten)]
        content: Content,
    },
    Part {
        #[serde(default)]
        r#ref: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        attempt: Option<Attempt>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        content_type: Option<String>,
        #[serde(flatten)]
        content: Content,
    },
    Resume {
        r#ref: u64,
    },
    Listen {
        /// How many messages the client handles at once; one if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        capacity: Option<NonZeroUsize>,
    },
    Pause,
    Done {
        id: MessageId,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        send: Vec<Outgoing>,
    },
    Fail {
        id: MessageId,
        #[serde(default)]
        reason: String,
        #[serde(default)]
        retry: bool,
    },
    Return {
        id: MessageId,
    },
}

impl Request {
    /// The request in a line, or the answer to an invalid one.
    pub fn parse(line: &[u8]) -> Result<Self, Box<Event>> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        serde_json::from_slice(line).map_err(|error| {
            let field = invalid_field(line)
                .map(|field| format!("`{field}`: "))
                .unwrap_or_default();
            let reason = format!(
                "invalid request: {}",
                super::printable(&format!("{field}{error}"))
            );
            Box::new(Event::error(Self::ref_in(line), "invalid", reason))
        })
    }

    /// For an invalid `done` or `fail`, the request that ends its message all the same.
    #[must_use]
    pub fn failure_in(line: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Ending {
            r#type: String,
            id: MessageId,
        }
        let Ending { r#type, id } = serde_json::from_slice(line).ok()?;
        matches!(&*r#type, "done" | "fail").then(|| Self::Fail {
            id,
            reason: format!("its `{type}` was invalid"),
            retry: false,
        })
    }

    /// The `ref` of a line that is not handled.
    #[must_use]
    pub fn ref_in(line: &[u8]) -> Option<u64> {
        #[derive(Deserialize)]
        struct Referred {
            r#ref: u64,
        }
        serde_json::from_slice::<Referred>(line)
            .ok()
            .map(|line| line.r#ref)
    }
}

/// The field whose value makes a request invalid. Serde does not name it in a tagged enum.
fn invalid_field(line: &[u8]) -> Option<String> {
    let request: Value = serde_json::from_slice(line).ok()?;
    let sent = request
        .get("send")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let of_messages = sent
        .chain(request.get("message"))
        .filter_map(Value::as_object)
        .flatten()
        .find(|(name, value)| {
            Outgoing::deserialize(MapDeserializer::new([(name.as_str(), *value)].into_iter()))
                .is_err()
        });
    let is_invalid = |(name, value): &(&String, &Value)| match name.as_str() {
        "ref" | "timeout_ms" => !value.is_u64(),
        "capacity" => NonZeroUsize::deserialize(*value).is_err(),
        "id" => MessageId::deserialize(*value).is_err(),
        "key" | "service" | "reason" | "path" | "content" | "content_type" => !value.is_string(),
        "retry" => !value.is_boolean(),
        _ => false,
    };
    of_messages
        .or_else(|| request.as_object()?.iter().find(is_invalid))
        .map(|(name, _)| name.clone())
}

/// A line to an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Event {
    Sent {
        r#ref: u64,
        id: MessageId,
        conversation: ConversationId,
        trace: TraceId,
        duplicate: bool,
    },
    Reply {
        r#ref: u64,
        message: Box<Incoming>,
    },
    Found {
        r#ref: u64,
        agents: Vec<Address>,
    },
    Message {
        message: Box<Incoming>,
        #[serde(default)]
        number: u64,
    },
    Head {
        r#ref: u64,
        status: u16,
        content_type: String,
    },
    Data {
        r#ref: u64,
        #[serde(flatten)]
        content: Content,
        /// Whether the response continues only after `resume`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        paused: bool,
    },
    End {
        r#ref: u64,
    },
    Withdrawn {
        attempt: Attempt,
        reason: String,
    },
    Error {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        r#ref: Option<u64>,
        /// The message whose end it refuses.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        id: Option<MessageId>,
        kind: String,
        reason: String,
    },
    Reset,
    /// A line of a later version.
    #[serde(other)]
    Unknown,
}

impl Event {
    pub fn error(r#ref: Option<u64>, kind: &str, reason: impl ToString) -> Self {
        Self::Error {
            r#ref,
            id: None,
            kind: kind.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// The error for a `done` or `fail`.
    #[must_use]
    pub fn refused_end(id: MessageId, kind: &str, reason: String) -> Self {
        Self::Error {
            r#ref: None,
            id: Some(id),
            kind: kind.to_owned(),
            reason,
        }
    }

    /// The `ref` of the request that it answers.
    pub(crate) const fn ref_mut(&mut self) -> Option<&mut u64> {
        match self {
            Self::Sent { r#ref, .. }
            | Self::Reply { r#ref, .. }
            | Self::Found { r#ref, .. }
            | Self::Head { r#ref, .. }
            | Self::Data { r#ref, .. }
            | Self::End { r#ref } => Some(r#ref),
            Self::Error { r#ref, .. } => r#ref.as_mut(),
            Self::Message { .. } | Self::Withdrawn { .. } | Self::Reset | Self::Unknown => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn misspelt_field_is_refused_with_the_ref() {
        let answer = Request::parse(
            br#"{"type":"send","ref":7,"message":{"to":"echo","delivry":"at-least-once"}}"#,
        )
        .unwrap_err();
        assert!(
            matches!(&*answer, Event::Error { r#ref: Some(7), reason, .. } if reason.contains("delivry")),
            "{answer:?}"
        );
        assert!(Request::parse("\u{feff}{\"type\":\"listen\"}\r\n".as_bytes()).is_ok());
    }

    proptest! {
        #[test]
        fn content_survives_in_at_most_twice_its_size(bytes in prop_oneof![any::<Vec<u8>>(), "[\0-\u{200}]*".prop_map(String::into_bytes)]) {
            let encoded = serde_json::to_vec(&Content::of(&bytes)).unwrap();
            prop_assert!(encoded.len() <= 2 * bytes.len() + 32);
            prop_assert_eq!(serde_json::from_slice::<Content>(&encoded).unwrap().into_bytes(), Ok(bytes));
        }
    }

    #[test]
    fn error_names_the_invalid_field() {
        for (line, field) in [
            (
                r#"{"type": "ask", "message": {"to": "echo", "content": {}}}"#,
                "`content`: ",
            ),
            (
                r#"{"type": "ask", "message": {"to": "echo"}, "timeout_ms": 1.5}"#,
                "`timeout_ms`: ",
            ),
            (r#"{"type": "done", "id": "7"}"#, "`id`: "),
            (r#"{"type": "listen", "capacity": 0}"#, "`capacity`: "),
        ] {
            let answer = format!("{:?}", Request::parse(line.as_bytes()).unwrap_err());
            assert!(answer.contains(field), "{answer}");
        }
    }
}
