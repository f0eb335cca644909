//! The checks of a node for keys, for messages that a program sends, and for the number of its calls.

use std::collections::{BTreeMap, BTreeSet};

use super::entities::check_id;
use super::is_part;
use super::protocol::PROTOCOLS;
use crate::{Error, Message, Outgoing, entities, labels};

/// Longest key: a node's default, as the other limits.
const KEY_BYTES_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Bytes of all messages of one reaction.
const SENT_BYTES_MAX: usize = 1 << 20;
/// Messages of one reaction.
const SENT_MAX: usize = 100;
/// Longest `reply-with` and `in-reply-to`.
const LABEL_BYTES_MAX: usize = 128;
const CONTENT_TYPE_BYTES_MAX: usize = 127;

/// What the agent may send and write, as far as that depends on what it received and on its earlier calls.
#[derive(Debug)]
pub(super) struct Limits {
    /// Ids, labels and addresses that the agent received. It may send them back in whatever form a test gave them.
    received: BTreeSet<String>,
    /// Content of the largest received message. A node delivers a message above its default limit only to an agent
    /// whose limits were raised.
    received_bytes_max: usize,
    pub(super) has_journal: bool,
    reaction: Usage,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            received: BTreeSet::new(),
            received_bytes_max: 0,
            has_journal: true,
            reaction: Usage::default(),
        }
    }
}

/// What the running reaction has used.
#[derive(Debug, Default)]
struct Usage {
    calls: usize,
    /// Bytes of the last write of each key: a node counts no earlier one.
    writes: BTreeMap<String, usize>,
    write_bytes: usize,
    /// Queued messages and requests of calls.
    sent: usize,
    sent_bytes: usize,
}

pub(super) fn within(limit: &str, value: usize, max: usize) -> Result<(), Error> {
    if value <= max {
        return Ok(());
    }
    let text = format!("limit `{limit}` exceeded: {value}, allowed are {max}");
    Err(Error::Quota(text))
}

fn invalid(text: &str) -> Error {
    Error::Invalid(text.to_owned())
}

impl Limits {
    fn value_bytes_max(&self) -> usize {
        if self.has_journal { 8 << 20 } else { 64 << 10 }
    }

    /// Bytes of the keys and values that one reaction writes.
    fn write_bytes_max(&self) -> usize {
        if self.has_journal { 16 << 20 } else { 1 << 20 }
    }

    /// Calls of one reaction to the node.
    fn calls_max(&self) -> usize {
        if self.has_journal { 100_000 } else { 10_000 }
    }

    /// The limit `wait`.
    #[cfg(feature = "tasks")]
    pub(super) fn wait_ms(&self) -> u64 {
        if self.has_journal { 900_000 } else { 60_000 }
    }

    /// Records a message that the agent receives, and starts its reaction.
    pub(super) fn received(&mut self, message: &Message) {
        self.reaction = Usage::default();
        self.record(message);
    }

    /// Records the ids and the size of a received message, which may be the reply to a call.
    pub(super) fn record(&mut self, message: &Message) {
        let labels = [&message.reply_with, &message.in_reply_to];
        let texts = [&message.id, &message.sender, &message.conversation_id];
        let all = texts.into_iter().chain(labels.into_iter().flatten());
        self.received.extend(all.cloned());
        self.received_bytes_max = self.received_bytes_max.max(message.content.len());
    }

    /// Records the address of an agent that the agent can find.
    pub(super) fn offered(&mut self, agent: &str) {
        self.received.insert(agent.to_owned());
    }

    /// Counts a call to the node.
    pub(super) fn count_call(&mut self) {
        self.reaction.calls += 1;
    }

    /// Checks the number of calls. A node ends the program at the first call above the limit, so no later one counts.
    pub(super) fn check_calls(&self) -> Result<(), Error> {
        let calls = self.reaction.calls.min(self.calls_max() + 1);
        within("host_calls", calls, self.calls_max())
    }

    /// Checks and counts a write. A deletion counts as an empty value.
    pub(super) fn write(&mut self, key: &str, value: &[u8]) -> Result<(), Error> {
        if key.is_empty() {
            return Err(invalid("a key must not be empty"));
        }
        within("kv_key_bytes", key.len(), KEY_BYTES_MAX)?;
        within("kv_value_bytes", value.len(), self.value_bytes_max())?;
        let bytes = key.len() + value.len();
        let replaced = self.reaction.writes.get(key).copied().unwrap_or(0);
        let total = self.reaction.write_bytes - replaced + bytes;
        within(
            "kv_write_bytes",
            total,
            self.write_bytes_max().max(self.raised()),
        )?;
        self.reaction.writes.insert(key.to_owned(), bytes);
        self.reaction.write_bytes = total;
        Ok(())
    }

    /// Checks a timer, and counts it like a write if `set` succeeds.
    #[cfg(feature = "calls")]
    pub(super) fn write_timer(
        &mut self,
        text_bytes: usize,
        content: &[u8],
        set: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        within("kv_value_bytes", content.len(), self.value_bytes_max())?;
        let total = self.reaction.write_bytes + text_bytes + content.len();
        within(
            "kv_write_bytes",
            total,
            self.write_bytes_max().max(self.raised()),
        )?;
        set()?;
        self.reaction.write_bytes = total;
        Ok(())
    }

    /// The size that raised limits must allow: twice the largest received content, because a text in another encoding
    /// may be longer.
    fn raised(&self) -> usize {
        2 * self.received_bytes_max
    }

    /// Checks and counts a message or the request of a call.
    pub(super) fn send(&mut self, message: &Outgoing) -> Result<(), Error> {
        let raised = self.raised();
        let bytes = size(message);
        let total = self.reaction.sent_bytes + bytes;
        within("message_bytes", bytes, MESSAGE_BYTES_MAX.max(raised))?;
        within("outgoing_messages", self.reaction.sent + 1, SENT_MAX)?;
        within("outgoing_bytes", total, SENT_BYTES_MAX.max(raised))?;
        self.check_texts(message)?;
        self.reaction.sent += 1;
        self.reaction.sent_bytes = total;
        Ok(())
    }

    fn check_texts(&self, message: &Outgoing) -> Result<(), Error> {
        if message.receiver == "node" && is_part(message.performative, &message.reply_with) {
            return Err(invalid(
                "a part cannot go to `node`: keep the sender and the reply token of the request, and address it to these",
            ));
        }
        let is_new = |text: &&str| !self.received.contains(*text);
        let (agent, id) = entities::split(&message.receiver);
        id.map_or(Ok(()), check_id)?;
        if let Some(topic) = message.receiver.strip_prefix(labels::TOPIC_RECEIVER) {
            check_topic(topic)?;
        } else if is_new(&&*message.receiver) && !is_receiver(agent) {
            return Err(invalid(
                "receiver: expected `agent`, `tenant/agent`, `tenant/agent/ID`, `operator:name`, `topic:name` or `node`",
            ));
        }
        let conversation = message.conversation_id.as_deref().filter(is_new);
        if conversation.is_some_and(|id| !is_conversation(id)) {
            return Err(invalid(
                "conversation-id: expected `cnv_` and 26 characters of Crockford's base 32: see `sub_conversation`",
            ));
        }
        let is_protocol = |name: &str| name == "none" || PROTOCOLS.contains(&name);
        if message
            .protocol
            .as_deref()
            .is_some_and(|name| !is_protocol(name))
        {
            return Err(invalid(
                "protocol: expected request, query, contract-net or none",
            ));
        }
        check_content_type(&message.content_type)?;
        let labels = [&message.reply_with, &message.in_reply_to];
        let mut labels = labels.into_iter().flatten().map(String::as_str);
        if labels.any(|label| is_new(&label) && !is_label(label)) {
            return Err(invalid(
                "reply-with, in-reply-to: expected 1 to 128 bytes without control characters",
            ));
        }
        Ok(())
    }
}

/// The size that a node limits: the content and all texts.
fn size(message: &Outgoing) -> usize {
    let optional = [
        &message.conversation_id,
        &message.protocol,
        &message.reply_with,
        &message.in_reply_to,
    ];
    let texts = [&message.receiver, &message.content_type];
    let texts = texts.into_iter().chain(optional.into_iter().flatten());
    texts.map(String::len).sum::<usize>() + message.content.len()
}

pub(super) fn check_content_type(content_type: &str) -> Result<(), Error> {
    if content_type.contains('/') && content_type.len() <= CONTENT_TYPE_BYTES_MAX {
        return Ok(());
    }
    Err(invalid(
        "content-type: expected `type/subtype` of at most 127 bytes",
    ))
}

pub(super) fn check_topic(name: &str) -> Result<(), Error> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_allowed = |c: char| is_plain(c) || "._-".contains(c);
    if name.len() <= 64 && name.starts_with(is_plain) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(invalid(
        "topic: expected 1 to 64 of `a-z 0-9 . _ -`, the first a letter or digit",
    ))
}

fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (3..=64).contains(&name.len())
        && name.bytes().all(|byte| is_plain(byte) || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

fn is_receiver(text: &str) -> bool {
    match (text.strip_prefix("operator:"), text.split_once('/')) {
        (Some(operator), _) => is_name(operator),
        (None, Some((tenant, agent))) => is_name(tenant) && is_name(agent),
        (None, None) => is_name(text),
    }
}

fn is_conversation(id: &str) -> bool {
    id.strip_prefix("cnv_").is_some_and(|digits| {
        let is_digit = |digit: char| "0123456789abcdefghjkmnpqrstvwxyz".contains(digit);
        digits.len() == 26
            && digits.chars().all(is_digit)
            && digits.starts_with(|first| first <= '7')
    })
}

fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}
