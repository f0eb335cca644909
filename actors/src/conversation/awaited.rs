//! Answers that are awaited by a deadline, the `reply-by` of FIPA SC00061G.
//!
//! This is an index of the table of conversations. The deadline is stored with its conversation, which survives a
//! restart; the index is then rebuilt.

use std::{collections::BTreeSet, sync::Arc};

use caxton_capabilities::{ConversationId, MessageId, Principal, TraceId};

use super::table::Key;
use crate::envelope::Protocol;

/// The deadline of an awaited answer, and the message it answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Awaited {
    /// Milliseconds since the Unix epoch.
    pub by_ms: u64,
    /// The message that awaits an answer.
    pub message: MessageId,
    /// Its trace.
    pub trace: TraceId,
    /// Whether it is durable.
    pub is_durable: bool,
}

/// An answer that did not arrive in time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Overdue {
    pub(crate) conversation: ConversationId,
    /// The peer that did not answer.
    pub(crate) peer: Principal,
    pub(crate) protocol: Protocol,
    /// The label of the message that awaits the answer.
    pub(crate) label: Arc<str>,
    pub(crate) awaited: Awaited,
}

impl Overdue {
    /// Whether it is the answer to the message with this label.
    pub(super) fn is_for(&self, conversation: ConversationId, label: &str) -> bool {
        self.conversation == conversation && &*self.label == label
    }
}

/// Conversations by the deadline of their answer. Bounded by the table it belongs to.
#[derive(Clone, Debug, Default)]
pub(super) struct ByTime(BTreeSet<(u64, Key)>);

impl ByTime {
    pub(super) fn add(&mut self, by_ms: u64, key: Key) {
        self.0.insert((by_ms, key));
    }

    pub(super) fn remove(&mut self, by_ms: u64, key: &Key) {
        self.0.remove(&(by_ms, key.clone()));
    }

    /// The earliest deadline.
    pub(super) fn next(&self) -> Option<u64> {
        self.0.first().map(|(by_ms, _)| *by_ms)
    }

    /// Removes the earliest entry, if its deadline has passed.
    pub(super) fn take_passed(&mut self, now_ms: u64) -> Option<Key> {
        self.next().filter(|by_ms| *by_ms < now_ms)?;
        self.0.pop_first().map(|(_, key)| key)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}
