//! The durable calls of a message that is not done yet, as keys of the asking agent: a repeated reaction finds their results here.
//!
//! An entry is committed together with its request, and deleted together with the end of its message. The entries of a dead letter
//! are kept, so that a replay repeats no effect.

use std::sync::Arc;

use caxton_capabilities::{AgentId, Digest, MessageId, Principal};
use serde::{Deserialize, Serialize};
use uuid::Builder;

use crate::{
    envelope::Envelope,
    new_message::NewMessage,
    own_keys::{OwnKeys, Writes, encoded},
    ports::{CallFailure, DeadLetter, LedgerError},
};

/// The kind of the dead letter of a reaction that did not repeat its calls.
pub(super) const DIVERGED: &str = "diverged";

const ENTRIES: &str = "\u{1}ask/";
/// The dead letters that have entries, by time.
const BURIED: &str = "\u{1}buried/";
/// Dead letters of one agent whose entries are kept.
const BURIED_MAX: usize = 1_000;

/// One call.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) receiver: Principal,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The request is stored, and no reply has been taken from the ledger.
    Sent,
    Replied(Arc<Envelope>),
    Failed(CallFailure),
}

/// The id of a durable request. `before` is that of the reaction's previous one, so each id covers the number of its call and all
/// requests so far.
///
/// Its version is not 8, which marks idempotency keys.
pub(super) fn request_id(
    agent: AgentId,
    handled: &Envelope,
    before: Option<MessageId>,
    request: &NewMessage,
) -> MessageId {
    let conversation = request.conversation.unwrap_or(handled.conversation);
    let ids = [
        agent.uuid().as_u128(),
        handled.id.uuid().as_u128(),
        // An idempotency key, and with it the id of a message, can be used again after a day.
        handled.trace.trace.as_u128(),
        before.map_or(0, |id| id.uuid().as_u128()),
        conversation.uuid().as_u128(),
    ];
    let texts = format!(
        "{} {} {}",
        request.receiver, request.performative, request.content_type
    );
    let all = [
        ids.map(u128::to_be_bytes).as_flattened(),
        &Digest::of(&request.content).0,
        texts.as_bytes(),
    ]
    .concat();
    let mut bytes = [0; 16];
    bytes
        .iter_mut()
        .zip(Digest::of(&all).0)
        .for_each(|(byte, hashed)| *byte = hashed);
    MessageId::from_uuid(Builder::from_random_bytes(bytes).into_uuid())
}

/// The name of a call in its label and its key.
pub(super) fn call_name(handled: MessageId, number: u32, request: MessageId) -> String {
    format!("{handled}/{number:03}/{request}")
}

/// The write of an entry.
pub(super) fn write(call: &str, entry: &Entry) -> (String, Option<Vec<u8>>) {
    ([ENTRIES, call].concat(), encoded(entry))
}

/// The journal of one agent.
#[derive(Clone, Copy)]
pub(super) struct Journal<'a>(pub(super) OwnKeys<'a>);

impl Journal<'_> {
    pub(super) fn is_empty(&self) -> Result<bool, LedgerError> {
        Ok(self.0.list(ENTRIES, 1)?.is_empty())
    }

    pub(super) fn entry(&self, call: &str) -> Result<Option<Entry>, LedgerError> {
        // SECURITY: the name can come from a label of another sender, and the mark is not an entry.
        if call.ends_with(DIVERGED) {
            return Ok(None);
        }
        self.0.get(&[ENTRIES, call].concat())
    }

    /// The receiver of the call that an earlier attempt made under this number. `None` also after the replay of a diverged
    /// message, with which an operator permits other calls.
    pub(super) fn earlier(
        &self,
        handled: MessageId,
        number: u32,
    ) -> Result<Option<Principal>, LedgerError> {
        let Some(key) = self
            .0
            .list(&format!("{ENTRIES}{handled}/{number:03}/"), 1)?
            .pop()
        else {
            return Ok(None);
        };
        if self
            .0
            .get::<()>(&format!("{ENTRIES}{handled}/{DIVERGED}"))?
            .is_some()
        {
            return Ok(None);
        }
        Ok(self.0.get::<Entry>(&key)?.map(|entry| entry.receiver))
    }

    /// After the replay of a diverged message: deletes its earlier calls from this number on, and the permission for other ones. Its
    /// next attempt must repeat this one.
    pub(super) fn replace_from(
        &self,
        handled: MessageId,
        number: u32,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        let prefix = format!("{ENTRIES}{handled}/");
        if self.0.get::<()>(&[&prefix, DIVERGED].concat())?.is_none() {
            return Ok(());
        }
        let is_kept = |key: &String| {
            let called = key
                .strip_prefix(&prefix)
                .and_then(|call| call.split('/').next()?.parse().ok());
            called.is_some_and(|called: u32| called < number)
        };
        let replaced = self
            .0
            .list(&prefix, usize::MAX)?
            .into_iter()
            .filter(|key| !is_kept(key));
        for key in replaced {
            writes.entry(key).or_insert(None);
        }
        Ok(())
    }

    /// Whether no later call can depend on the result of this one.
    pub(super) fn is_last(&self, call: &str) -> Result<bool, LedgerError> {
        let OwnKeys { ledger, agent } = self.0;
        let handled = call.split('/').next().unwrap_or_default();
        let (prefix, key) = (format!("{ENTRIES}{handled}/"), [ENTRIES, call].concat());
        let next = ledger.kv_keys(agent, &prefix, Some(&key), 1)?;
        Ok(next.iter().all(|key| key.ends_with(DIVERGED)))
    }

    /// Deletes the entries of a message.
    pub(super) fn forget(
        &self,
        handled: impl std::fmt::Display,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        let keys = self.0.list(&format!("{ENTRIES}{handled}/"), usize::MAX)?;
        writes.extend(keys.into_iter().map(|key| (key, None)));
        Ok(())
    }

    /// Keeps the entries of a dead letter, and deletes those of the oldest one if there are too many.
    pub(super) fn bury(&self, letter: &DeadLetter, writes: &mut Writes) -> Result<(), LedgerError> {
        let handled = letter.envelope.id.to_string();
        if self.0.list(&format!("{ENTRIES}{handled}/"), 1)?.is_empty() {
            return Ok(());
        }
        let buried = self.0.list(BURIED, BURIED_MAX)?;
        let again = buried.iter().find(|key| key.ends_with(&handled));
        if let Some(key) = again {
            writes.insert(key.clone(), None);
        } else if let Some(oldest) = buried.first().filter(|_| buried.len() == BURIED_MAX) {
            self.forget(oldest.rsplit('/').next().unwrap_or_default(), writes)?;
            writes.insert(oldest.clone(), None);
        }
        writes.insert(
            format!("{BURIED}{:016x}/{handled}", letter.at_ms),
            encoded(&()),
        );
        if letter.kind == DIVERGED {
            writes.insert(format!("{ENTRIES}{handled}/{DIVERGED}"), encoded(&()));
        }
        Ok(())
    }
}
