//! The durable calls of a message that is not done yet, as keys of the asking agent: a repeated reaction finds their results here.
//!
//! An entry is committed together with its request, and deleted together with the end of its message. The entries of a dead letter
//! are kept, so that a replay repeats no effect.
//!
//! - this file: calls of other agents, which every agent has, and the end of a journal
//! - `purge`: its deletion with a dead letter
//! - `core`, `rows`, `run`: the external calls, clock readings and random numbers of an agent with `journal_bytes`
//! - `tasks`: what such a run waits for, and when it leaves memory

mod core;
mod purge;
mod rows;
mod run;
mod tasks;

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use caxton_capabilities::{AgentId, Digest, MessageId, Principal, TraceId};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid};

use self::rows::Rows;
pub use self::{
    core::{CallRequest, StoredResult, WaitResult},
    run::{Halted, Run},
    tasks::{OpenTask, TaskKind},
};
use crate::{
    envelope::{Envelope, Spending},
    new_message::NewMessage,
    own_keys::{OwnKeys, Writes, encoded},
    ports::{CallFailure, DeadLetter, LedgerError, ProgramFailure},
    runs::RunStep,
};

/// The kind of the dead letter of a reaction that did not repeat its calls.
pub(super) const DIVERGED: &str = "diverged";
/// The same for a run that exceeds `journal_bytes`.
pub(super) const JOURNAL_FULL: &str = "journal-full";

const ENTRIES: &str = "\u{1}ask/";
/// Stands for the number in the name of a run's call, whose order its journal has.
const OF_RUN: &str = "/task/";
/// Earlier releases have a key with this prefix, a time and the message, for each dead letter with entries.
const DEAD_LETTERED: &str = "\u{1}buried/";

/// One call.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) request: Asked,
    pub(super) outcome: Outcome,
}

/// A request, whatever its number.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Asked {
    pub(super) receiver: Principal,
    /// Of receiver, performative, conversation and content.
    digest: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The request is stored, and no reply has been taken from the ledger.
    Sent,
    Replied(Arc<Envelope>),
    Failed(CallFailure),
}

/// The mark of a message that has diverged.
#[derive(Debug, Serialize, Deserialize)]
enum Divergence {
    /// Its replay may make other calls.
    Permitted,
    /// It has done so, and need not repeat the calls of these names.
    Replaced(Vec<String>),
}

/// What the journal has for the next call of a reaction.
pub(super) enum Found {
    /// An earlier attempt has made the call, under this name.
    Made(String, Outcome),
    /// An earlier attempt has made another call under its number, to this receiver.
    Other(Principal),
    Nothing,
}

impl Asked {
    pub(super) fn of(handled: &Envelope, request: &NewMessage) -> Self {
        let conversation = request.conversation.unwrap_or(handled.conversation).uuid();
        let texts = format!(
            "{} {} {}",
            request.receiver, request.performative, request.content_type
        );
        let all = [
            conversation.as_bytes().as_slice(),
            &Digest::of(&request.content).0,
            texts.as_bytes(),
        ];
        Self {
            receiver: request.receiver.clone(),
            digest: Digest::of(&all.concat()).0,
        }
    }

    /// The id of the request. `before` is that of the reaction's previous one, so each id covers the number of its call and all
    /// requests so far.
    ///
    /// Its version is not 8, which marks idempotency keys.
    pub(super) fn id(
        &self,
        agent: AgentId,
        handled: &Envelope,
        before: Option<MessageId>,
    ) -> MessageId {
        let ids = [
            agent.uuid().as_u128(),
            handled.id.uuid().as_u128(),
            // An idempotency key, and with it the id of a message, can be used again after a day.
            handled.trace.trace.as_u128(),
            before.map_or(0, |id| id.uuid().as_u128()),
        ];
        let all = [ids.map(u128::to_be_bytes).as_flattened(), &self.digest].concat();
        let mut bytes = [0; 16];
        bytes
            .iter_mut()
            .zip(Digest::of(&all).0)
            .for_each(|(byte, hashed)| *byte = hashed);
        MessageId::from_uuid(Builder::from_random_bytes(bytes).into_uuid())
    }
}

/// The failure of a reaction that has not repeated its call with this number.
pub(super) fn diverged(number: u32, target: &impl Display) -> ProgramFailure {
    let reason = format!(
        "the repeated reaction did not repeat its call {} (to `{target}`), whose effect stands: the request depends on the time, on \
         chance or on a key that has changed, or another version made the first attempt. A replay sends the changed requests too",
        number + 1
    );
    ProgramFailure::lasting(DIVERGED, reason)
}

impl CallRequest {
    /// What tells the calls of agents apart that have their own entries.
    #[must_use]
    pub fn digest_of_call(handled: &Envelope, request: &NewMessage) -> Digest {
        Digest(Asked::of(handled, request).digest)
    }

    /// That of a message which a reaction to `handled` sends with `verb`.
    #[must_use]
    pub fn of_message(verb: &str, handled: &Envelope, message: &NewMessage) -> Self {
        let Asked { receiver, digest } = Asked::of(handled, message);
        let terms = (
            verb,
            digest,
            &message.reply_with,
            &message.in_reply_to,
            message.authority.delegated_token.is_some(),
        );
        Self {
            target: format!("{verb} {receiver}"),
            digest: Digest::of(&encoded(&terms).unwrap_or_default()).0,
        }
    }
}

/// What the keys of a run's journal, promises and approvals start with.
pub(crate) fn journal_prefix(run: MessageId) -> String {
    format!("{ENTRIES}{run}/run/")
}

/// The calls in the journal of a run.
pub(crate) fn steps_of(
    keys: OwnKeys<'_>,
    run: MessageId,
    trace: TraceId,
) -> Result<Vec<RunStep>, LedgerError> {
    let (mut steps, mut committed_ms) = (BTreeMap::<u32, RunStep>::new(), None);
    for entry in Rows::new(run, trace).load(keys)? {
        match entry {
            core::Entry::Committed(ms) => committed_ms = Some(ms),
            core::Entry::Input(core::Input::Begun(number, CallRequest { target, digest })) => {
                let (request, spent) = (Digest(digest), Spending::default());
                steps.entry(number).or_insert(RunStep {
                    number,
                    target,
                    request,
                    response: None,
                    ended_ms: None,
                    is_failure: false,
                    spent,
                });
            }
            core::Entry::Result(number, result) => {
                if let Some(step) = steps.get_mut(&number) {
                    (step.response, step.ended_ms) =
                        (Some(Digest::of(&result.events.0)), committed_ms);
                    (step.is_failure, step.spent) = (result.is_failure, result.spent);
                }
            }
            _ => {}
        }
    }
    Ok(steps.into_values().collect())
}

/// Whether the request of a call is stored, and its reply is not.
pub(crate) fn awaits_reply(keys: OwnKeys<'_>, call: &str) -> Result<bool, LedgerError> {
    Ok(Journal(keys)
        .entry(call)?
        .is_some_and(|entry| matches!(entry.outcome, Outcome::Sent)))
}

/// Whether a key has an [`Entry`], and is neither a mark nor a row of a run.
fn is_call(key: &str) -> bool {
    !key.ends_with(DIVERGED) && !key.contains("/run/")
}

/// The name of a call in its label and its key.
pub(super) fn call_name(handled: MessageId, number: u32, request: MessageId) -> String {
    format!("{handled}/{number:03}/{request}")
}

/// The write of an entry.
pub(super) fn write(call: &str, entry: &Entry) -> (String, Option<Vec<u8>>) {
    ([ENTRIES, call].concat(), encoded(entry))
}

fn mark_key(handled: MessageId) -> String {
    format!("{ENTRIES}{handled}/{DIVERGED}")
}

impl Divergence {
    /// Whether a repetition may omit this call.
    fn frees(&self, call: &str) -> bool {
        match self {
            Self::Permitted => true,
            Self::Replaced(names) => names.iter().any(|name| name == call),
        }
    }
}

/// The journal of one agent.
#[derive(Clone, Copy)]
pub(super) struct Journal<'a>(pub(super) OwnKeys<'a>);

impl Journal<'_> {
    pub(super) fn is_empty(&self) -> Result<bool, LedgerError> {
        Ok(self.0.list(ENTRIES, 1)?.is_empty())
    }

    pub(super) fn entry(&self, call: &str) -> Result<Option<Entry>, LedgerError> {
        // SECURITY: the name can come from a label of another sender.
        if !is_call(call) {
            return Ok(None);
        }
        self.0.get(&[ENTRIES, call].concat())
    }

    /// Whether a message has made a durable call.
    pub(super) fn has_calls(&self, handled: MessageId) -> Result<bool, LedgerError> {
        Ok(!self.0.list(&format!("{ENTRIES}{handled}/"), 1)?.is_empty())
    }

    /// Looks up a call with this number and name. `used` has the names of the reaction's earlier calls.
    ///
    /// After the replay of a diverged message, a request that was sent before is found under any number: its effect stands.
    pub(super) fn find(
        &self,
        handled: MessageId,
        (number, call): (u32, &str),
        request: &Asked,
        used: &[String],
    ) -> Result<Found, LedgerError> {
        let divergence = self.divergence(handled)?;
        let is_optional = |name: &str| divergence.as_ref().is_some_and(|mark| mark.frees(name));
        let is_unused = |name: &str| used.iter().all(|one| one != name);
        if !is_optional(call)
            && let Some(entry) = self.entry(call)?
        {
            return Ok(Found::Made(call.to_owned(), entry.outcome));
        }
        if let Some(receiver) = self.required(handled, number, divergence.as_ref())? {
            return Ok(Found::Other(receiver));
        }
        if divergence.is_some() {
            for name in self.calls(&format!("{handled}/"))? {
                if is_optional(&name)
                    && is_unused(&name)
                    && let Some(entry) =
                        self.entry(&name)?.filter(|entry| entry.request == *request)
                {
                    return Ok(Found::Made(name, entry.outcome));
                }
            }
        }
        Ok(Found::Nothing)
    }

    /// The name and the request's id of a run's call. `nth` counts its equal requests from 1, so each is sent once, in whatever order
    /// its attempts make them.
    pub(super) fn name_in_run(
        &self,
        handled: &Envelope,
        request: &Asked,
        nth: u32,
    ) -> Result<(String, MessageId), LedgerError> {
        let id = request.id(
            self.0.agent,
            handled,
            Some(MessageId::from_uuid(Uuid::from_u128(nth.into()))),
        );
        // A version without a journal may have made the first attempt.
        let mut found = 0;
        for name in self.calls(&format!("{}/0", handled.id))? {
            found += u32::from(
                self.entry(&name)?
                    .is_some_and(|entry| entry.request == *request),
            );
            if found == nth {
                return Ok((name, id));
            }
        }
        Ok((format!("{}{OF_RUN}{id}", handled.id), id))
    }

    /// The requests of a run that have no reply, with their receivers.
    pub(super) fn unanswered(
        &self,
        handled: MessageId,
    ) -> Result<Vec<(MessageId, Principal)>, LedgerError> {
        let mut found = Vec::new();
        for name in self.calls(&format!("{handled}{OF_RUN}"))? {
            if let Some(Entry {
                request,
                outcome: Outcome::Sent,
            }) = self.entry(&name)?
                && let Some(Ok(id)) = name.rsplit('/').next().map(str::parse)
            {
                found.push((id, request.receiver));
            }
        }
        Ok(found)
    }

    /// The receiver of the call that a repetition must make under this number.
    pub(super) fn earlier(
        &self,
        handled: MessageId,
        number: u32,
    ) -> Result<Option<Principal>, LedgerError> {
        self.required(handled, number, self.divergence(handled)?.as_ref())
    }

    fn required(
        &self,
        handled: MessageId,
        number: u32,
        divergence: Option<&Divergence>,
    ) -> Result<Option<Principal>, LedgerError> {
        let mut calls = self.calls(&format!("{handled}/{number:03}/"))?.into_iter();
        let Some(call) = calls.find(|name| divergence.is_none_or(|mark| !mark.frees(name))) else {
            return Ok(None);
        };
        Ok(self.entry(&call)?.map(|entry| entry.request.receiver))
    }

    /// Ends the permission of a replayed message to make other calls, before it makes its first new one. Its next attempt must repeat
    /// the new calls, and may repeat the former ones.
    pub(super) fn replace(
        &self,
        handled: MessageId,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if let Some(Divergence::Permitted) = self.divergence(handled)? {
            let replaced = Divergence::Replaced(self.calls(&format!("{handled}/"))?);
            writes.insert(mark_key(handled), encoded(&replaced));
        }
        Ok(())
    }

    fn divergence(&self, handled: MessageId) -> Result<Option<Divergence>, LedgerError> {
        self.0.get(&mark_key(handled))
    }

    /// The names of the calls that begin with `prefix`, by number.
    fn calls(&self, prefix: &str) -> Result<Vec<String>, LedgerError> {
        let keys = self.0.list(&[ENTRIES, prefix].concat(), usize::MAX)?;
        let names = keys.iter().filter_map(|key| key.strip_prefix(ENTRIES));
        Ok(names
            .filter(|name| is_call(name))
            .map(str::to_owned)
            .collect())
    }

    /// Whether no later call can depend on the result of this one.
    pub(super) fn is_last(&self, call: &str) -> Result<bool, LedgerError> {
        let OwnKeys { ledger, agent } = self.0;
        let handled = call.split('/').next().unwrap_or_default();
        let (prefix, key) = (format!("{ENTRIES}{handled}/"), [ENTRIES, call].concat());
        let next = ledger.kv_keys(agent, &prefix, Some(&key), 1)?;
        Ok(call.contains(OF_RUN) || !next.iter().any(|key| is_call(key)))
    }

    /// Deletes the entries of a message.
    pub(super) fn forget(
        &self,
        handled: impl Display,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        let keys = self.0.list(&format!("{ENTRIES}{handled}/"), usize::MAX)?;
        writes.extend(keys.into_iter().map(|key| (key, None)));
        Ok(())
    }

    /// The same for a message that may have been a dead letter.
    pub(super) fn forget_failed(
        &self,
        handled: MessageId,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if !self.has_calls(handled)? {
            return Ok(());
        }
        let (name, keys) = (handled.to_string(), self.0.list(DEAD_LETTERED, usize::MAX)?);
        writes.extend(
            keys.into_iter()
                .filter(|key| key.ends_with(&name))
                .map(|key| (key, None)),
        );
        self.forget(handled, writes)
    }

    /// Marks the entries of a dead letter, which stay as long as it does.
    pub(super) fn dead_letter(
        &self,
        letter: &DeadLetter,
        writes: &mut Writes,
    ) -> Result<(), LedgerError> {
        if !self.has_calls(letter.envelope.id)? {
            return Ok(());
        }
        let mut rows = Rows::new(letter.envelope.id, letter.envelope.trace.trace);
        rows.load(self.0)?;
        if !rows.is_empty() {
            rows.append(
                &[core::Entry::Failed {
                    may_diverge: letter.kind == DIVERGED,
                }],
                writes,
            );
        }
        if letter.kind == DIVERGED {
            writes.insert(
                mark_key(letter.envelope.id),
                encoded(&Divergence::Permitted),
            );
        }
        Ok(())
    }
}
