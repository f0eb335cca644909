//! Messages on their way ([`Envelope`]) and the steps recorded in their traces ([`Hop`]).
//!
//! The shape follows FIPA SC00061G (ACL message structure); performatives follow FIPA SC00037J.
//! The runtime stamps id, sender and trace: a program or a client cannot set them.

mod encoding;
mod stored;

use std::{sync::Arc, time::Duration};

use caxton_capabilities::{
    Address, ConversationId, EntityId, MessageId, Principal, TokenId, TraceId, vocabulary,
};
pub use caxton_capabilities::{Performative, UnknownWord};
use serde::{Deserialize, Serialize};

/// Longest label (`reply-with`, `in-reply-to`) in bytes: an id of any field system fits.
pub const LABEL_BYTES_MAX: usize = 128;
/// Longest content type in bytes (RFC 6838 allows 127 for each half; one half is ample).
pub const CONTENT_TYPE_BYTES_MAX: usize = 127;

/// Agents that may wait in one chain of calls. On one node each uses the stack of the first.
pub const CALLERS_MAX: usize = 16;

/// Whether `text` is a valid label (`reply-with`, `in-reply-to`): 1 to 128 bytes without control characters, which
/// could steer a terminal.
#[must_use]
pub fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}

/// Whether `text` is a media type with optional parameters (RFC 9110, section 8.3.1).
#[must_use]
pub fn is_content_type(text: &str) -> bool {
    let (essence, parameters) = text.split_once(';').unwrap_or((text, ""));
    let token = |part: &str| {
        let marks = b"!#$%&'*+-.^_`|~";
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || marks.contains(&byte))
    };
    text.len() <= CONTENT_TYPE_BYTES_MAX
        && essence
            .trim_end()
            .split_once('/')
            .is_some_and(|(kind, subtype)| token(kind) && token(subtype))
        && parameters
            .bytes()
            .all(|byte| byte.is_ascii_graphic() || byte == b' ')
}

/// A `reply-by` of up to a year is relative to now, like the `+` times of FIPA SC00070I, because programs have no
/// clock. As absolute times these values would be in 1970.
pub const REPLY_WITHIN_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1_000;

/// A program's `reply-by` as milliseconds since the Unix epoch.
#[must_use]
pub const fn reply_by_at(named_ms: u64, now_ms: u64) -> u64 {
    if named_ms <= REPLY_WITHIN_MS_MAX {
        now_ms.saturating_add(named_ms)
    } else {
        named_ms
    }
}

vocabulary!(
    /// The delivery guarantee of a message.
    Delivery, "delivery mode" {
        /// The message may be lost if a node fails, and is never handled twice.
        AtMostOnce = "at-most-once",
        /// Once accepted, the message is durable and retried until it is handled; its effect is applied once.
        AtLeastOnce = "at-least-once",
    }
);

vocabulary!(
    /// An interaction protocol that the runtime enforces for a conversation.
    Protocol, "protocol" {
        /// FIPA SC00026H.
        Request = "request",
        /// FIPA SC00027H.
        Query = "query",
        /// FIPA SC00029H.
        ContractNet = "contract-net",
    }
);

/// The position of a message in a W3C trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceParent {
    /// The trace it belongs to.
    pub trace: TraceId,
    /// The message whose handling caused it.
    pub cause: Option<MessageId>,
}

/// An amount of a run's budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Spending {
    /// HTTP requests, and calls of models and tools.
    pub calls: u64,
    /// Tokens of prompts and completions.
    pub tokens: u64,
}

/// What a message says about the budget of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Budget {
    /// In the request of a call: what the reaction to it may spend.
    Allowed(Spending),
    /// In the reply: what it has spent.
    Spent(Spending),
}

/// A message on its way. Immutable once accepted; shared, never copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// Stamped by the node that accepted it.
    pub id: MessageId,
    /// The performative.
    pub performative: Performative,
    /// Stamped by the runtime.
    pub sender: Principal,
    /// The receiver.
    pub receiver: Principal,
    /// The conversation it belongs to.
    pub conversation: ConversationId,
    /// The protocol that the conversation follows, if any.
    pub protocol: Option<Protocol>,
    /// The label that an answer must refer to; without one it refers to the id.
    pub reply_with: Option<Arc<str>>,
    /// The label or id that this answers.
    pub in_reply_to: Option<Arc<str>>,
    /// The deadline for an answer: milliseconds since the Unix epoch.
    pub reply_by: Option<u64>,
    /// Media type of the content.
    pub content_type: Arc<str>,
    /// The content, opaque to the runtime.
    pub content: Arc<[u8]>,
    /// The delivery guarantee.
    pub delivery: Delivery,
    /// The ids of the capability token it was accepted with, first block to last; empty if none was needed.
    pub tokens: Vec<TokenId>,
    /// The agents on whose behalf it is sent, if any: the first delegator comes first.
    pub behalf: Vec<Principal>,
    /// The authority that the sender delegates to the receiver: a token that the receiver's runtime holds.
    pub delegated_token: Option<Arc<[u8]>>,
    /// For the request of a call: the agents that wait in its chain, the sender last. Otherwise empty.
    pub callers: Vec<Address>,
    /// Set in the calls of a run with a budget, and in their replies.
    pub budget: Option<Box<Budget>>,
    /// The trace it belongs to.
    pub trace: TraceParent,
}

impl Envelope {
    /// The id of the entity that receives it, if any.
    #[must_use]
    pub fn entity(&self) -> Option<&EntityId> {
        self.receiver.as_agent()?.entity.as_ref()
    }

    /// The label that an answer refers to.
    #[must_use]
    pub fn label(&self) -> Arc<str> {
        self.reply_with
            .clone()
            .unwrap_or_else(|| self.id.to_string().into())
    }

    /// Whether `answer` is an answer to this message.
    #[must_use]
    pub fn is_answered_by(&self, answer: &Self) -> bool {
        self.is_named_by(answer.in_reply_to.as_deref())
    }

    fn is_named_by(&self, in_reply_to: Option<&str>) -> bool {
        in_reply_to.is_some_and(|label| match &self.reply_with {
            Some(own) => **own == *label,
            None => label.parse() == Ok(self.id),
        })
    }

    /// Whether a message with these fields, from the agent that handles this one, is its reply.
    #[must_use]
    pub fn takes_as_reply(
        &self,
        receiver: &Principal,
        performative: Performative,
        in_reply_to: Option<&str>,
    ) -> bool {
        *receiver == self.sender && performative.can_reply() && self.is_named_by(in_reply_to)
    }

    /// Whether an agent has sent this as the reply to the message that it handled. Its node has checked that claim.
    pub(crate) fn claims_to_reply(&self) -> bool {
        self.trace.cause.is_some()
            && self.in_reply_to.is_some()
            && self.callers.is_empty()
            && self.performative.can_reply()
    }
}

mod content_bytes {
    use std::sync::Arc;

    use serde::{Deserialize as _, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(
        bytes: &Arc<[u8]>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<[u8]>, D::Error> {
        struct Bytes;
        impl<'de> de::Visitor<'de> for Bytes {
            type Value = Arc<[u8]>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
                Ok(bytes.into())
            }
            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Self::Value, E> {
                Ok(bytes.into())
            }
            fn visit_seq<A: de::SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(seq)).map(Into::into)
            }
        }
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// A stable word, such as the kind of a refusal: a constant of the program.
pub type Word = &'static str;

/// One step of a message, recorded on the node where it happened. The serialized form is stored on disk: later versions
/// only add variants at the end.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Hop {
    /// The trace it belongs to.
    #[serde(with = "stored::trace")]
    pub trace: TraceId,
    /// The message.
    #[serde(with = "stored::message")]
    pub message: MessageId,
    /// The time: microseconds since the Unix epoch.
    pub at_us: u64,
    /// What happened.
    pub step: Step,
    /// The tenant whose share of the traces it is recorded in. Recorded hops no longer have it.
    #[serde(skip)]
    pub tenant: Option<caxton_capabilities::TenantId>,
}

/// What happened to a message.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Accepted at the gateway.
    Accepted {
        /// Who sent it.
        sender: Principal,
        /// Where to.
        receiver: Principal,
        /// The speech act.
        performative: Performative,
        /// The conversation.
        #[serde(with = "stored::conversation")]
        conversation: ConversationId,
        /// The message whose handling caused it.
        #[serde(with = "stored::cause")]
        cause: Option<MessageId>,
        /// The rule that permitted it.
        rule: Arc<str>,
        /// The subjects of the token's blocks: from the principal on whose behalf it is sent to the sender.
        chain: Vec<Principal>,
        /// Content bytes.
        bytes: u64,
        /// What is promised of it.
        delivery: Delivery,
    },
    /// Passed to the program.
    Started {
        /// How long it had waited.
        waited: Duration,
        /// The program's version.
        version: u64,
        /// The attempt, from 1.
        attempt: u32,
    },
    /// Handled successfully.
    Handled {
        /// CPU time of the program.
        cpu: Duration,
        /// Time from start to end, waits for the store included.
        wall: Duration,
        /// Calls the program made to its host.
        host_calls: u32,
        /// Peak of its memory in bytes.
        memory: u64,
    },
    /// Delivered to the request that waited for it.
    Answered,
    /// Refused, with the reason.
    Refused {
        /// A stable word.
        #[serde(deserialize_with = "stored::word::deserialize")]
        kind: Word,
        /// One line.
        reason: String,
    },
    /// The program failed on it.
    Failed {
        /// A stable word.
        #[serde(deserialize_with = "stored::word::deserialize")]
        kind: Word,
        /// One line.
        reason: String,
        /// Whether it will be tried again.
        retry: bool,
    },
    /// Moved to the dead letters.
    DeadLettered {
        /// One line.
        reason: String,
    },
    /// A program tried to send the message, but it was not accepted.
    Unsent {
        /// The sender.
        sender: Principal,
        /// Where to.
        receiver: Principal,
        /// The speech act.
        performative: Performative,
        /// The conversation.
        #[serde(with = "stored::conversation")]
        conversation: ConversationId,
        /// The message whose handling caused it.
        #[serde(with = "stored::message")]
        cause: MessageId,
        /// Content bytes.
        bytes: u64,
        /// A stable word.
        #[serde(deserialize_with = "stored::word::deserialize")]
        kind: Word,
        /// One line.
        reason: String,
    },
    /// The content of an accepted message, for operators who may read it.
    Content {
        /// Its media type.
        content_type: Arc<str>,
        /// Its first bytes, up to the limit of the node.
        #[serde(with = "content_bytes")]
        start: Arc<[u8]>,
    },
    /// What the node is in an accepted message: `timer` or `schedule NAME` as its sender, `topic NAME` as its receiver.
    NodeRole(Arc<str>),
    /// An external call of the message's reaction has ended.
    External(Box<ExternalHop>),
    /// A reply to an operator for which no request waits. That is no failure: the sender has not asked for it.
    Unread,
}

/// A call of a server, a model or a tool, or the reading of a secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExternalHop {
    /// `http`, `model`, `tool` or `secret`.
    pub kind: String,
    /// Method and URL without its query, or the name.
    pub target: String,
    /// The status of HTTP, or a stable word.
    pub outcome: String,
    /// Time from its start.
    pub took: Duration,
    /// Bytes of the request.
    pub sent: u64,
    /// Bytes of the response.
    pub received: u64,
    /// Tokens of a model.
    pub tokens: Option<u64>,
    /// The names of the secrets that it used.
    pub secrets: Vec<String>,
}

impl Step {
    /// The name of the step in lists.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Accepted { .. } | Self::Content { .. } | Self::NodeRole(_) => "accepted",
            Self::Started { .. } | Self::External(_) => "started",
            Self::Handled { .. } => "handled",
            Self::Answered => "answered",
            Self::Unread => "unread",
            Self::Refused { .. } | Self::Unsent { .. } => "refused",
            Self::Failed { .. } => "failed",
            Self::DeadLettered { .. } => "dead-lettered",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_reply_by_is_relative_and_long_one_is_absolute() {
        let now = 1_790_000_000_000;
        assert_eq!(reply_by_at(5_000, now), now + 5_000);
        assert_eq!(reply_by_at(now + 1, now), now + 1);
        assert_eq!(reply_by_at(REPLY_WITHIN_MS_MAX, u64::MAX), u64::MAX);
    }

    fn checks(text: &str, sound: bool) {
        assert_eq!(is_content_type(text), sound, "{text:?}");
    }

    #[test]
    fn content_type_has_two_tokens_and_optional_parameters() {
        checks("text/plain", true);
        checks("application/vnd.caxton.health+json", true);
        checks("text/plain; charset=utf-8", true);
        checks("text", false);
        checks("text/", false);
        checks("/plain", false);
        checks("text/plain/x", false);
        checks("text /plain", false);
        checks("text/plain\r\nx: y", false);
        checks("text/plain; \u{7f}", false);
        checks("téxt/plain", false);
        checks(
            &format!("text/{}", "a".repeat(CONTENT_TYPE_BYTES_MAX)),
            false,
        );
        checks("", false);
    }

    #[test]
    fn label_has_no_control_characters() {
        for (text, sound) in [
            ("question-7", true),
            ("", false),
            ("\u{1b}[2J", false),
            ("two\nlines", false),
        ] {
            assert_eq!(is_label(text), sound, "{text:?}");
        }
        assert!(is_label(&"é".repeat(LABEL_BYTES_MAX / 2)));
        assert!(!is_label(&"é".repeat(LABEL_BYTES_MAX / 2 + 1)));
    }
}
