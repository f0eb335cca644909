//! The stored state of a run, and its rows in the ledger's index.

use std::sync::Arc;

use caxton_capabilities::{
    Address, ConversationId, Digest, MessageId, Principal, TokenId, TraceId, UnknownWord,
    vocabulary,
};
use serde::{Deserialize, Serialize};

use super::{Approval, Cancellation};
use crate::{
    envelope::{Envelope, Spending},
    own_keys::{INDEXED, OwnKeys, RUNS, Writes, encoded},
    ports::{CallFailure, Ledger, LedgerError, Version},
};

/// The indexes of runs: by id, with the record as its value; the newest first; and the unfinished ones by version.
pub(super) const BY_ID: &str = "run/";
pub(super) const BY_TIME: &str = "runs/";
const BY_VERSION: &str = "version/";

vocabulary!(
    /// How far a run has come.
    RunState, "state of a run" {
        /// Its message is stored, and it has made no call.
        Queued = "queued",
        /// It has made a call.
        Running = "running",
        /// It has left memory until a time, a promise, an approval or a reply.
        Waiting = "waiting",
        /// Its effects are committed.
        Succeeded = "succeeded",
        /// Its message is a dead letter.
        Failed = "failed",
        /// It has ended after a cancellation.
        Cancelled = "cancelled",
    }
);

impl RunState {
    /// Whether only a replay can change it.
    #[must_use]
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }
}

/// A run in a list. Times are in milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunRecord {
    /// The id of its message.
    pub id: MessageId,
    /// Its agent or entity.
    pub receiver: Address,
    /// The sender of its message.
    pub sender: Principal,
    /// The conversation of its message.
    pub conversation: ConversationId,
    /// The trace of its message.
    pub trace: TraceId,
    /// Its state.
    pub state: RunState,
    /// The version of its last attempt.
    pub version: u64,
    /// The program of that version.
    pub program: Digest,
    /// Whether its next attempt uses that version too.
    pub(crate) is_pinned: bool,
    /// The start of its first attempt, or of its replay; 0 while it is queued.
    pub started_ms: u64,
    /// Its end.
    pub ended_ms: Option<u64>,
    /// What a waiting run waits for, such as `promise paid`.
    pub waits_for: Vec<String>,
    /// The error with which it has ended.
    pub failure: Option<CallFailure>,
    /// The request to cancel it.
    pub cancellation: Option<Cancellation>,
}

/// What a run has done.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RunDetails {
    /// Its calls, in the order of their starts.
    pub steps: Vec<RunStep>,
    /// Those that needed an approval. After its end they have no content.
    pub approvals: Vec<Approval>,
    /// The digest of its message's content. This field and the next ones are set at its end.
    pub content: Option<Digest>,
    /// Those on whose behalf its message was sent, the agents that waited for it, its sender and its receiver.
    pub chain: Vec<Principal>,
    /// The blocks of the token of its message.
    pub sender_tokens: Vec<TokenId>,
    /// The blocks of its agent's token.
    pub agent_tokens: Vec<TokenId>,
    /// The deployer of its version.
    pub deployed_by: Option<Principal>,
    /// Its reply to the sender.
    pub result: Option<Arc<Envelope>>,
}

/// One call or wait of a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RunStep {
    /// From 0.
    pub number: u32,
    /// Such as `model default`, `POST example.com` or `sleep`.
    pub target: String,
    /// The digest of the request.
    pub request: Digest,
    /// The digest of the stored result; `None` without one.
    pub response: Option<Digest>,
    /// When the result was stored.
    pub ended_ms: Option<u64>,
    /// Whether the result is a failure.
    pub is_failure: bool,
    /// What it has used of the run's budget.
    pub spent: Spending,
}

/// Sorts the newest first.
pub(super) fn position(at_ms: u64, run: MessageId) -> String {
    format!("{:016x}-{run}", u64::MAX - at_ms)
}

pub(super) fn details_key(run: MessageId) -> String {
    format!("{RUNS}details/{run}")
}

fn record_key(run: MessageId) -> String {
    format!("{INDEXED}{BY_ID}{run}")
}

/// The keys of an ended run, besides its parts.
pub(super) fn keys_of_ended(run: MessageId, listed_name: &str) -> [String; 4] {
    [
        record_key(run),
        [INDEXED, listed_name].concat(),
        details_key(run),
        super::resolved::key(run),
    ]
}

fn version_prefix(agent: &Address, number: u64) -> String {
    format!("{BY_VERSION}{}/{}/{number}/", agent.tenant, agent.agent)
}

/// Whether unfinished runs of an agent or its entities in this ledger use the version.
pub(crate) fn has_open_runs(
    ledger: &dyn Ledger,
    agent: &Address,
    version: u64,
) -> Result<bool, LedgerError> {
    Ok(!ledger
        .indexed(&version_prefix(agent, version), None, 1)?
        .is_empty())
}

/// Whether an agent or entity has the record or the cancellation of any run.
pub(crate) fn has_run_keys(keys: OwnKeys<'_>) -> Result<bool, LedgerError> {
    Ok(!keys.list(RUNS, 1)?.is_empty() || !keys.list(&[INDEXED, BY_ID].concat(), 1)?.is_empty())
}

impl RunRecord {
    pub(crate) fn queued(message: &Envelope, receiver: &Address, version: &Version) -> Self {
        Self {
            id: message.id,
            receiver: receiver.clone(),
            sender: message.sender.clone(),
            conversation: message.conversation,
            trace: message.trace.trace,
            state: RunState::Queued,
            version: version.number,
            program: version.program,
            is_pinned: true,
            started_ms: 0,
            ended_ms: None,
            waits_for: Vec::new(),
            failure: None,
            cancellation: None,
        }
    }

    /// Its position in lists, which are sorted by this text.
    #[must_use]
    pub fn cursor(&self) -> String {
        position(self.started_ms, self.id)
    }

    pub(crate) fn load(keys: OwnKeys<'_>, run: MessageId) -> Result<Option<Self>, LedgerError> {
        keys.get(&record_key(run))
    }

    /// The runs of an agent or entity that have made a call, and have not ended.
    pub(crate) fn unfinished(keys: OwnKeys<'_>) -> Result<Vec<Self>, LedgerError> {
        let mut found = Vec::new();
        for key in keys.list(&[INDEXED, BY_VERSION].concat(), usize::MAX)? {
            if let Some(Ok(run)) = key.rsplit('/').next().map(str::parse) {
                found.extend(Self::load(keys, run)?);
            }
        }
        Ok(found)
    }

    /// Its name in [`BY_TIME`], which has all that lists select by.
    pub(super) fn listed_name(&self) -> String {
        format!(
            "{BY_TIME}{} {} {}",
            self.cursor(),
            self.state,
            self.receiver
        )
    }

    fn index_keys(&self) -> impl Iterator<Item = String> {
        let version = (!self.state.has_ended()).then(|| {
            format!(
                "{}{}",
                version_prefix(&self.receiver, self.version),
                self.id
            )
        });
        version
            .into_iter()
            .chain([self.listed_name()])
            .map(|name| [INDEXED, &name].concat())
    }

    /// Writes it in place of the stored record.
    pub(crate) fn write(&self, stored: Option<&Self>, writes: &mut Writes) {
        if let Some(stored) = stored {
            stored.delete(writes);
        }
        writes.extend(self.index_keys().map(|key| (key, Some(Vec::new()))));
        writes.insert(record_key(self.id), encoded(self));
    }

    pub(super) fn delete(&self, writes: &mut Writes) {
        if self.state.has_ended() {
            writes.extend(keys_of_ended(self.id, &self.listed_name()).map(|key| (key, None)));
        } else {
            let keys = self.index_keys().chain([record_key(self.id)]);
            writes.extend(keys.map(|key| (key, None)));
        }
    }
}
