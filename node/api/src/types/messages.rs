//! Messages, their delivery, traces and dead letters.

use serde::{Deserialize, Serialize};

use crate::whole;

/// A message to send. The node sets the sender.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SendMessage {
    /// The receiver: `agent` (of tenant `default`), `tenant/agent`, or an entity, `tenant/agent/ID`.
    pub to: String,
    /// The class of the content. A receiver of a lower class is refused; absent: the receiver's class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// FIPA performative; absent: `request`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub performative: Option<String>,
    /// Content as text. Give either this or `content_base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Content in base 64 (RFC 4648, section 4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
    /// Media type of the content; absent: `text/plain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// `at-most-once` or `at-least-once`; absent: `at-least-once`, but `at-most-once` for a `query` without an idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery: Option<String>,
    /// Id of the conversation; absent: a new conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversation: Option<String>,
    /// Interaction protocol of the conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// Label that the reply carries in `in_reply_to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_with: Option<String>,
    /// Label of the message that this one answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_reply_to: Option<String>,
    /// Time by which a reply is expected, RFC 3339 in UTC with a final `Z`, and in the future. The message is not handled
    /// after that time, and `wait_ms` ends then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_by: Option<String>,
    /// Signature of the sender, `cxp1.` and base64url, for agents that require one (docs/agents/messages.md).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    /// Wait for the reply for up to this many milliseconds, at most 600,000; absent: do not wait.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub wait_ms: Option<u64>,
    /// Whether a durable message is only stored on this node, until its receiver's partition can be reached. It is lost with this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub queue: bool,
    /// The same as the header `Idempotency-Key`, which a message of a batch cannot have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
}

/// Messages to send in one request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MessageBatch {
    /// 1 to 256 messages.
    #[cfg_attr(test, schema(min_items = 1, max_items = 256))]
    pub messages: Vec<SendMessage>,
}

/// The results of a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BatchResults {
    /// One for each message, in their order.
    pub results: Vec<BatchResult>,
}

/// The result of one message of a batch. It has `sent` or `problem`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BatchResult {
    /// The HTTP status that a request with only this message would have had.
    pub status: u16,
    /// The message, if it was accepted, with its reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Sent>,
    /// Why it was refused, or has no reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<super::Problem>,
}

/// An accepted message.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Sent {
    /// `msg_…`.
    pub message: String,
    /// `cnv_…`.
    pub conversation: String,
    /// 32 hexadecimal digits.
    pub trace: String,
    /// Whether the message is stored durably on this node.
    pub durable: bool,
    /// Sequence number of the message in the node's store, if the message is durable; for a duplicate, that of the
    /// message's last change, or absent. `caxton store export` lists them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// Whether this node accepted a message with the same idempotency key before. Also if another node did, the agent
    /// handles the message only once.
    pub duplicate: bool,
    /// The reply, if one was waited for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Message>,
    /// Time from acceptance to the reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_us: Option<u64>,
    /// The partition that has committed it, in which `sequence` counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u64>,
    /// `queued` if only this node has it, which is no acknowledgement. In the stream of a run: `succeeded`, `failed` or `cancelled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The node that leads the receiver's partition, if that is another one. Later messages are faster there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<Leader>,
}

/// The node that leads a partition. This is only a hint: every node accepts every message.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Leader {
    /// Its name.
    pub node: String,
    /// The address of its API, `HOST:PORT`, as in the list of members.
    pub api: String,
}

/// An event of a streamed reply. It has one of its fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReplyEvent {
    /// A part of the reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<Message>,
    /// The run was repeated, and some of the parts so far are invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<Reset>,
    /// The request with its reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Sent>,
    /// Why there is no reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<super::Problem>,
}

/// Tells a client to drop the last parts that it has received.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Reset {
    /// The number of parts that stay valid, from the first part of the run.
    pub keep: usize,
}

/// A message.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Message {
    /// `msg_…`.
    pub id: String,
    /// FIPA performative.
    pub performative: String,
    /// Sender.
    pub sender: String,
    /// Receiver.
    pub receiver: String,
    /// `cnv_…`.
    pub conversation: String,
    /// Interaction protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<String>,
    /// Label that the reply carries in `in_reply_to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply_with: Option<String>,
    /// Label of the message that this one answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_reply_to: Option<String>,
    /// Media type.
    pub content_type: String,
    /// Content, if it is UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Content in base 64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
    /// `at-most-once` or `at-least-once`.
    pub delivery: String,
}

/// The delivery status of a message.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MessageStatus {
    /// `msg_…`.
    pub message: String,
    /// `pending`, `done`, `dead` or `unknown` (not durable on this node, or no longer stored).
    pub state: String,
    /// Number of delivery attempts.
    pub attempts: u32,
    /// Sequence number of the change in the node's store, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The partition that stores it, in which `sequence` counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u64>,
    /// If the state is `unknown`: nodes of the cluster that did not answer, and may have the message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

/// An accepted message in the live stream, without its content.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MessageEvent {
    /// When the message was accepted: RFC 3339 with microseconds.
    pub at: String,
    /// `msg_…`.
    pub message: String,
    /// Trace id.
    pub trace: String,
    /// `cnv_…`.
    pub conversation: String,
    /// FIPA performative.
    pub performative: String,
    /// Sender.
    pub sender: String,
    /// Receiver.
    pub receiver: String,
    /// Size of the content.
    pub bytes: u64,
}

/// A trace with its messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Trace {
    /// 32 hexadecimal digits.
    pub trace: String,
    /// When the first hop was recorded.
    pub started_at: String,
    /// Time from the first to the last hop.
    pub took_us: u64,
    /// Messages of the trace, by time of acceptance.
    pub messages: Vec<TracedMessage>,
    /// Whether hops are missing because the trace buffer was full.
    pub truncated: bool,
    /// Whether messages between agents that the caller may not trace are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_hidden: bool,
    /// Nodes of the cluster that did not answer: their hops are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

/// A message of a trace, summarized from its hops.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TracedMessage {
    /// `msg_…`.
    pub message: String,
    /// The message whose handling caused this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The node that accepted the message.
    pub node: String,
    /// Sender.
    pub sender: String,
    /// Receiver.
    pub receiver: String,
    /// FIPA performative.
    pub performative: String,
    /// `cnv_…`.
    pub conversation: String,
    /// Size of the content.
    pub bytes: u64,
    /// The policy rule that permitted the message.
    pub rule: String,
    /// Principals of the capability token, from the one on whose behalf the sender acts to the sender; empty if no
    /// token was needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chain: Vec<String>,
    /// Microseconds from the start of the trace to acceptance.
    pub accepted_us: u64,
    /// Microseconds in the mailbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_us: Option<u64>,
    /// Microseconds from the start of the trace to the start of handling.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_us: Option<u64>,
    /// Microseconds from the start of the trace to the end of handling.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_us: Option<u64>,
    /// CPU time of the program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_us: Option<u64>,
    /// Number of host calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_calls: Option<u32>,
    /// Peak memory of the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Version of the agent that handled the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Delivery attempts so far.
    pub attempts: u32,
    /// `accepted`, `started`, `handled`, `answered`, `refused`, `failed`, `dead-lettered`, or `unread` for a reply that no request waited for.
    pub state: String,
    /// Reason, if the message was refused, failed or became a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The kind of that reason, such as `denied` or `trap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The content, with `content=true` and for callers who may read it; absent if it is empty or was not kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<TracedContent>,
    /// What the party `node` stands for: `timer` or `schedule NAME` as the sender, `topic NAME` as the receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_role: Option<String>,
    /// The external calls of its reactions, in the order of their ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<super::TracedCall>,
}

/// The content of a message of a trace, up to `trace.content_bytes` of the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TracedContent {
    /// Media type.
    pub content_type: String,
    /// The text, or its start; absent if the content is not UTF-8 text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Number of bytes that were kept; the message has `bytes`.
    pub kept_bytes: u64,
}

/// A trace in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TraceSummary {
    /// 32 hexadecimal digits.
    pub trace: String,
    /// When the trace started.
    pub started_at: String,
    /// Sender of the first message.
    pub sender: String,
    /// Receiver of the first message.
    pub receiver: String,
    /// Performative of the first message.
    pub performative: String,
    /// Number of messages.
    pub messages: u64,
    /// Messages that were refused or had a failed attempt.
    #[serde(default)]
    pub failed: u64,
    /// Time from the first to the last hop.
    pub took_us: u64,
}

/// Selects dead letters for an action on all of them. Without filters it applies to all dead letters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeadLetterSelection {
    /// Only dead letters to agents of this tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Only dead letters to agents of this name, and to their entities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Only dead letters to entities with this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// Only dead letters with this kind of failure, such as `trap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// Only dead letters since this time, RFC 3339 in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Only dead letters up to this time, RFC 3339 in UTC; absent: the time of the first request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// `next` of the previous response, with the same filters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Only count the dead letters.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of an action on a part of the selected dead letters, from the oldest to the newest.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeadLetterBatch {
    /// Dead letters that match, in this part.
    pub matched: u64,
    /// Of these, the ones that were deleted or delivered again; 0 for a dry run. The others are unchanged: their agent
    /// does not exist, or another client was faster.
    pub done: u64,
    /// The action applies to dead letters up to this time.
    pub until: String,
    /// Cursor for the next part; absent after the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Nodes of the cluster that are down: their dead letters are unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

/// A message whose delivery was given up.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeadLetter {
    /// `msg_…`.
    pub message: String,
    /// When delivery was given up.
    pub at: String,
    /// Sender.
    pub sender: String,
    /// Receiver.
    pub receiver: String,
    /// FIPA performative.
    pub performative: String,
    /// Size of the content.
    pub bytes: u64,
    /// Number of delivery attempts.
    pub attempts: u32,
    /// Kind of the failure, a stable word such as `trap`.
    pub fault: String,
    /// Description of the failure, one line.
    pub reason: String,
    /// The message; only in the response for a single dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<Message>,
}

impl DeadLetter {
    /// The fault of a message whose repetition has made other calls.
    pub const DIVERGED: &str = "diverged";
    /// What an operator must know before the replay of such a message.
    pub const DIVERGED_REPLAY: &str =
        "calls that have changed are sent, and the effects of earlier ones stand";
}
