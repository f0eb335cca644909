//! The effects of the running reaction so far: messages sent and keys written. The draft becomes a
//! [`Reaction`] if the program returns `ok`, and is discarded otherwise.
//!
//! Pure, except for calls to the [`Host`]: no clock and no wasm.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use crate::bindings::{AgentError, CallError, Message, Outgoing};
use crate::host::{Host, NewTimer};
use crate::limits::Limits;

/// Keys that one listing may return, as defined in `wit/agent.wit`.
pub(crate) const LIST_MAX: usize = 1_000;

/// Smallest page of committed keys, so that a short listing over many deleted keys needs few calls.
const PAGE_MIN: usize = 32;

/// The effects of one message. The caller applies them together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reaction {
    /// Ids from [`Host::admit`] and messages in their order: those given to `messaging.send` first, then
    /// those that the program returned.
    pub sent: Vec<(String, Outgoing)>,
    /// Keys with their new values; `None` deletes.
    pub writes: BTreeMap<String, Option<Vec<u8>>>,
}

/// A value above its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Over {
    pub(crate) limit: &'static str,
    pub(crate) value: u64,
    pub(crate) max: u64,
}

impl Over {
    /// Checks that `value` is at most `max`.
    pub(crate) fn check(limit: &'static str, value: usize, max: usize) -> Result<(), Self> {
        if value <= max {
            return Ok(());
        }
        Err(Self {
            limit,
            value: u64::try_from(value).unwrap_or(u64::MAX),
            max: u64::try_from(max).unwrap_or(u64::MAX),
        })
    }
}

impl Over {
    /// Checks the number of host calls of a reaction.
    pub(crate) fn calls(calls: u32, limits: &Limits) -> Result<(), Self> {
        let value = u64::from(calls);
        let max = limits.host_calls;
        let limit = "host_calls";
        if value <= max {
            Ok(())
        } else {
            Err(Self { limit, value, max })
        }
    }
}

impl From<Over> for AgentError {
    fn from(over: Over) -> Self {
        Self::Quota(format!(
            "limit `{}` exceeded: {}, allowed are {}",
            over.limit, over.value, over.max
        ))
    }
}

/// Why a message cannot be queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum QueueError {
    Over(Over),
    Refused(AgentError),
}

impl From<QueueError> for AgentError {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::Over(over) => over.into(),
            QueueError::Refused(refused) => refused,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReactionDraft {
    reaction: Reaction,
    sent_bytes: usize,
    write_bytes: usize,
    /// Requests of calls, which have left already.
    asked: usize,
}

impl ReactionDraft {
    /// The reaction, after the program returned `ok`.
    pub(crate) fn finish(self) -> Reaction {
        self.reaction
    }

    /// Adds a message if it is within the limits and the host admits it. Returns its id.
    pub(crate) fn queue(
        &mut self,
        limits: &Limits,
        host: &dyn Host,
        message: Outgoing,
    ) -> Result<String, QueueError> {
        self.add(limits, host, message)?;
        let added = self.reaction.sent.last();
        Ok(added.map(|(id, _)| id.clone()).unwrap_or_default())
    }

    /// As [`Self::queue`], without returning the id of the message.
    pub(crate) fn add(
        &mut self,
        limits: &Limits,
        host: &dyn Host,
        message: Outgoing,
    ) -> Result<(), QueueError> {
        self.add_with(limits, message, |message| host.admit(message))
    }

    /// As [`Self::add`], with another source of the id.
    pub(crate) fn add_with(
        &mut self,
        limits: &Limits,
        message: Outgoing,
        admit: impl FnOnce(&Outgoing) -> Result<String, AgentError>,
    ) -> Result<(), QueueError> {
        let total = self.sent_with(limits, &message).map_err(QueueError::Over)?;
        let id = admit(&message).map_err(QueueError::Refused)?;
        self.sent_bytes = total;
        self.reaction.sent.push((id, message));
        Ok(())
    }

    /// The bytes that the reaction has sent with one more message, if that is within the limits.
    fn sent_with(&self, limits: &Limits, message: &Outgoing) -> Result<usize, Over> {
        let bytes = message.bytes();
        let count = self.reaction.sent.len() + self.asked + 1;
        let total = self.sent_bytes.saturating_add(bytes);
        Over::check("message_bytes", bytes, limits.message_bytes)?;
        Over::check("outgoing_messages", count, limits.outgoing_messages)?;
        Over::check("outgoing_bytes", total, limits.outgoing_bytes)?;
        Ok(total)
    }

    /// Counts the request of a call. Returns how long it may wait.
    pub(crate) fn begin_call(
        &mut self,
        limits: &Limits,
        request: &Outgoing,
    ) -> Result<Duration, CallError> {
        self.sent_bytes = self.sent_with(limits, request).map_err(AgentError::from)?;
        self.asked += 1;
        Ok(limits.wait)
    }

    /// Checks the size of the reply to a call.
    pub(crate) fn check_reply(
        limits: &Limits,
        reply: Result<Message, CallError>,
    ) -> Result<Message, CallError> {
        let reply = reply?;
        Over::check("message_bytes", reply.bytes(), limits.message_bytes)
            .map_err(|over| CallError::new("reply-refused", AgentError::from(over).text()))?;
        Ok(reply)
    }

    /// Sets a timer, which counts like a key with its value.
    pub(crate) fn set_timer(
        &mut self,
        limits: &Limits,
        host: &dyn Host,
        timer: NewTimer,
    ) -> Result<(), AgentError> {
        Over::check("kv_value_bytes", timer.content.len(), limits.kv_value_bytes)?;
        let bytes = timer.name.len() + timer.content_type.len() + timer.content.len();
        let total = self.write_bytes.saturating_add(bytes);
        Over::check("kv_write_bytes", total, limits.kv_write_bytes)?;
        host.set_timer(timer)?;
        self.write_bytes = total;
        Ok(())
    }

    /// The value of `key`, including writes of this reaction.
    pub(crate) fn get(
        &self,
        limits: &Limits,
        host: &dyn Host,
        key: &str,
    ) -> Result<Option<Vec<u8>>, AgentError> {
        Over::check("kv_key_bytes", key.len(), limits.kv_key_bytes)?;
        match self.reaction.writes.get(key) {
            Some(written) => Ok(written.clone()),
            None => host.kv_get(key),
        }
    }

    /// Writes `key`; `None` deletes it.
    pub(crate) fn write(
        &mut self,
        limits: &Limits,
        key: String,
        value: Option<Vec<u8>>,
    ) -> Result<(), AgentError> {
        let size = value.as_ref().map_or(0, Vec::len);
        if key.is_empty() {
            return Err(AgentError::Invalid("a key must not be empty".to_owned()));
        }
        Over::check("kv_key_bytes", key.len(), limits.kv_key_bytes)?;
        Over::check("kv_value_bytes", size, limits.kv_value_bytes)?;
        let replaced = match self.reaction.writes.get(&key) {
            Some(old) => key.len().saturating_add(old.as_ref().map_or(0, Vec::len)),
            None => 0,
        };
        let total = self
            .write_bytes
            .saturating_sub(replaced)
            .saturating_add(key.len())
            .saturating_add(size);
        Over::check("kv_write_bytes", total, limits.kv_write_bytes)?;
        self.write_bytes = total;
        self.reaction.writes.insert(key, value);
        Ok(())
    }

    /// Keys with `prefix` after `after`, at most `limit`, in byte order: committed ones and those that this reaction
    /// wrote, without those it deleted.
    pub(crate) fn keys(
        &self,
        host: &dyn Host,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, AgentError> {
        let limit = limit.min(LIST_MAX);
        let mut written = self
            .reaction
            .writes
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter(|(key, value)| value.is_some() && after.is_none_or(|a| key.as_str() > a))
            .map(|(key, _)| key.as_str())
            .peekable();
        let mut keys: Vec<String> = Vec::new();
        let mut cursor = after.map(str::to_owned);
        // Each iteration moves the cursor or ends the loop, so the number of iterations is bounded by the keys that
        // this reaction deleted.
        while keys.len() < limit {
            let asked = limit.saturating_sub(keys.len()).clamp(PAGE_MIN, LIST_MAX);
            let page = host.kv_keys(prefix, cursor.as_deref(), asked)?;
            let last_page = page.len() < asked;
            let advanced = page.last() > cursor.as_ref();
            cursor = page.last().cloned().or(cursor);
            for key in page {
                while let Some(new) = written.next_if(|new| *new < key.as_str()) {
                    keys.push(new.to_owned());
                }
                written.next_if(|new| *new == key.as_str());
                if !matches!(self.reaction.writes.get(&key), Some(None)) {
                    keys.push(key);
                }
                if keys.len() >= limit {
                    break;
                }
            }
            if last_page || !advanced {
                break;
            }
        }
        keys.extend(written.map(str::to_owned));
        keys.truncate(limit);
        Ok(keys)
    }
}

#[cfg(test)]
mod tests;
