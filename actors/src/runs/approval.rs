//! The approval of one call of a run, and how decisions change it. Pure.

use caxton_capabilities::{
    Address, ApprovalTerms, Digest, MessageId, Principal, TraceId, UnknownWord, vocabulary,
};
use serde::{Deserialize, Serialize};

use super::{SignalError, record::position, signals::approval_key};
use crate::own_keys::{Bytes, INDEXED, Writes, encoded};

/// The index of pending approvals, the newest first.
pub(super) const PENDING: &str = "approvals/";

vocabulary!(
    /// Whether a held call may be made.
    ApprovalState, "state of an approval" {
        /// It needs further decisions.
        Pending = "pending",
        /// The call is made, once.
        Approved = "approved",
        /// An operator has refused it.
        Refused = "refused",
        /// It was not approved in time.
        Expired = "expired",
        /// The run no longer waits for it.
        Withdrawn = "withdrawn",
    }
);

/// A call as its approvers see it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeldCall {
    /// Such as `tool shop/refund`, `POST example.com` or `request to acme/billing`.
    pub target: String,
    /// The whole request, without the values of secrets.
    pub content: Bytes,
    /// SHA-256 of the target, a line feed, and the content.
    pub digest: Digest,
    /// What the policies have demanded.
    pub terms: ApprovalTerms,
}

impl HeldCall {
    /// A call with its digest.
    #[must_use]
    pub fn new(target: String, content: Vec<u8>, terms: ApprovalTerms) -> Self {
        let digest = Digest::of(&[target.as_bytes(), b"\n", &content].concat());
        Self {
            target,
            content: Bytes(content),
            digest,
            terms,
        }
    }
}

/// The decision of one operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Decision {
    /// The operator, also if they have used one of their API keys.
    pub by: Principal,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// `false` for a refusal.
    pub is_approved: bool,
    /// What the operator has written.
    #[serde(rename = "reason")]
    pub words: Words,
}

/// A note for operators, and a message for the program. Each is one line, and may be empty.
///
/// They are stored as one text, in which a message follows a line feed. The single line of version 0.2 is a note.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Words(String);

impl Words {
    /// Neither may contain a line feed.
    #[must_use]
    pub fn new(note: &str, message: &str) -> Self {
        Self(
            format!("{note}\n{message}")
                .trim_end_matches('\n')
                .to_owned(),
        )
    }

    /// SECURITY: only for the audit log and for those who may approve.
    #[must_use]
    pub fn note(&self) -> &str {
        self.0.split('\n').next().unwrap_or_default()
    }

    /// The program receives it with a refusal, and may pass it on to its sender.
    #[must_use]
    pub fn message(&self) -> &str {
        self.0.split_once('\n').map_or("", |(_, message)| message)
    }
}

/// A call that a policy has held, with its decisions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Approval {
    /// The run that makes the call.
    pub run: MessageId,
    /// The number of the call among the steps of the run.
    pub step: u32,
    /// The agent or entity of the run.
    pub agent: Address,
    /// The sender of the run's message.
    pub sender: Principal,
    /// The trace of the run.
    pub trace: TraceId,
    /// The call.
    pub call: HeldCall,
    /// Milliseconds since the Unix epoch.
    pub requested_ms: u64,
    /// Its state.
    pub state: ApprovalState,
    /// The decisions so far.
    pub decisions: Vec<Decision>,
    /// Whether its run has failed since. It then permits nothing, and is kept only for the receipt.
    pub is_closed: bool,
}

impl Approval {
    /// `RUN.STEP`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}.{}", self.run, self.step)
    }

    /// The run and the step in an id.
    #[must_use]
    pub fn parse_id(id: &str) -> Option<(MessageId, u32)> {
        let (run, step) = id.split_once('.')?;
        run.parse().ok().zip(step.parse().ok())
    }

    /// Its position in lists, which are sorted by this text.
    #[must_use]
    pub fn cursor(&self) -> String {
        format!(
            "{}.{:010}",
            position(self.requested_ms, self.run),
            self.step
        )
    }

    /// When it expires unless it is decided.
    #[must_use]
    pub const fn expires_ms(&self) -> u64 {
        self.requested_ms
            .saturating_add(self.call.terms.expires_after_ms)
    }

    /// Whether the operator has already decided the same about the call with this digest.
    #[must_use]
    pub fn has_decision(&self, digest: Digest, decision: &Decision) -> bool {
        let is_same = |earlier: &Decision| {
            earlier.by == decision.by && earlier.is_approved == decision.is_approved
        };
        digest == self.call.digest && self.decisions.iter().any(is_same)
    }

    /// Adds a decision about the call with this digest. Each operator counts once: a repetition changes nothing.
    ///
    /// # Errors
    /// The approval is not pending, or is for another call. It is unchanged.
    pub fn decide(&mut self, digest: Digest, decision: Decision) -> Result<(), SignalError> {
        if self.has_decision(digest, &decision) {
            return Ok(());
        }
        if self.state != ApprovalState::Pending {
            return Err(SignalError::Decided(self.state));
        }
        if decision.at_ms >= self.expires_ms() {
            return Err(SignalError::Decided(ApprovalState::Expired));
        }
        if digest != self.call.digest {
            return Err(SignalError::OtherContent);
        }
        if !decision.is_approved {
            self.state = ApprovalState::Refused;
        } else if self.decisions.len() + 1 >= usize::from(self.call.terms.approvers) {
            self.state = ApprovalState::Approved;
        }
        self.decisions.push(decision);
        Ok(())
    }

    pub(crate) fn without_content(mut self) -> Self {
        self.call.content = Bytes::default();
        self
    }

    pub(crate) fn index_key(&self) -> String {
        format!(
            "{INDEXED}{PENDING}{} {} {}",
            self.cursor(),
            ApprovalState::Pending,
            self.agent
        )
    }

    pub(crate) fn write(&self, writes: &mut Writes) {
        writes.insert(approval_key(self.run, self.trace, self.step), encoded(self));
        writes.insert(
            self.index_key(),
            (self.state == ApprovalState::Pending).then(Vec::new),
        );
    }
}
