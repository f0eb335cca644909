//! Runs, their promises, and approvals of their calls.

use serde::{Deserialize, Serialize};

use super::Message;

/// The handling of a durable message by an agent with a journal. Lists omit `calls`, `tokens`, `steps`, `approvals` and `result`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Run {
    /// The id of its message, `msg_…`.
    pub id: String,
    /// Its agent or entity.
    pub agent: String,
    /// The sender of its message.
    pub sender: String,
    /// `queued`, `running`, `waiting`, `succeeded`, `failed` or `cancelled`.
    pub state: String,
    /// `cnv_…`.
    pub conversation: String,
    /// The trace of its message.
    pub trace: String,
    /// The version of the agent in its last attempt.
    pub version: u64,
    /// The digest of that version's program.
    pub program: String,
    /// The start of its first attempt, or of its replay; absent while it is queued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// The time of its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// What it waits for, such as `promise paid`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The kind of the failure that has ended it, such as `trap`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The text of that failure. Not in lists, and only with the action `logs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The request to cancel it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<RunCancellation>,
    /// The calls that count for the limit `run_calls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calls: Option<u64>,
    /// The tokens that count for the limit `run_tokens`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<u64>,
    /// Its calls and waits, in the order of their starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RunStep>,
    /// The approvals of its calls, without their contents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
    /// Its reply. Only the sender and callers with `content-read` get the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Message>,
}

impl Run {
    /// The states of the runs in lists.
    pub const LISTED_STATES: [&'static str; 5] =
        ["running", "waiting", "succeeded", "failed", "cancelled"];

    /// Whether only a replay can change it.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(&*self.state, "succeeded" | "failed" | "cancelled")
    }
}

/// One call or wait of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RunStep {
    /// Its position, from 0.
    pub number: u64,
    /// Such as `model default`, `POST example.com` or `sleep`.
    pub target: String,
    /// `unfinished`, `succeeded` or `failed`.
    pub state: String,
    /// The digest of the request.
    pub request: String,
    /// The digest of the stored result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response: Option<String>,
    /// When the result was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The calls that it has used of the run's budget.
    pub calls: u64,
    /// The tokens that it has used of the run's budget.
    pub tokens: u64,
}

/// The cancellation of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RunCancellation {
    /// An operator, the agent that has asked, or the node at the limit `run_time`.
    pub by: String,
    /// When it was requested.
    pub at: String,
    /// What the program and the sender were told: the `message` of the request, or the node's reason. It can be empty.
    pub reason: String,
    /// Whether the run ends without compensating.
    pub force: bool,
}

/// A request to cancel a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CancelRun {
    /// An internal note for the audit log: one line of at most 200 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// One such line for the program and the sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// End the run at once, without letting the program compensate.
    #[serde(default)]
    pub force: bool,
}

/// The value of a promise, at most 256 KiB: exactly one of the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PromiseValue {
    /// The value as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The value in base 64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
}

/// A call that a policy has held for approval. Only a single approval has a content, and only until its run ends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Approval {
    /// `RUN.STEP`.
    pub id: String,
    /// The run that makes the call.
    pub run: String,
    /// The number of the call among the steps of the run.
    pub step: u64,
    /// The agent or entity of the run.
    pub agent: String,
    /// The sender of the run's message.
    pub sender: String,
    /// `pending`, `approved`, `refused`, `expired` or `withdrawn`.
    pub state: String,
    /// Such as `tool shop/refund`, `POST example.com` or `request to acme/billing`.
    pub target: String,
    /// SHA-256 of the target, a line feed, and the content.
    pub digest: String,
    /// The rules that demand the approval.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// The number of operators who must approve.
    pub approvers: u64,
    /// When the call was held.
    pub requested_at: String,
    /// When it expires unless it is decided.
    pub expires_at: String,
    /// The decisions so far.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<ApprovalDecision>,
    /// Refusals of earlier calls of this run to the same target, such as before a replay. Only a single approval has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_refusals: Vec<EarlierRefusal>,
    /// The whole request without the values of secrets, if it is UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The same in base 64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_base64: Option<String>,
}

impl Approval {
    /// A heading, and the whole content for a person. Characters that are invisible or change the display of others are escaped.
    #[must_use]
    pub fn visible_content(&self) -> Option<(&'static str, String)> {
        let Some(text) = &self.content else {
            return Some(("Content in base 64", self.content_base64.clone()?));
        };
        let mut visible = String::with_capacity(text.len());
        for letter in text.chars() {
            match letter {
                '\n' | '\t' | ' '..='~' => visible.push(letter),
                _ => visible.extend(letter.escape_debug()),
            }
        }
        let heading = if visible == *text {
            "Content"
        } else {
            "Content, with special characters escaped"
        };
        Some((heading, visible))
    }
}

/// The decision of one operator about a held call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ApprovalDecision {
    /// The operator.
    pub by: String,
    /// The time of the decision.
    pub at: String,
    /// `false` for a refusal.
    pub approved: bool,
    /// The internal note. It is empty if none was given, and for callers who may not approve.
    pub reason: String,
    /// The message for the program and the sender.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The refusal of an earlier call of the same run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EarlierRefusal {
    /// The id of its approval.
    pub approval: String,
    /// Whether that call had the same digest.
    pub same_content: bool,
    /// The operator.
    pub by: String,
    /// The time of the refusal.
    pub at: String,
    /// The internal note; it can be empty.
    pub reason: String,
}

impl std::fmt::Display for EarlierRefusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            approval,
            by,
            at,
            reason,
            ..
        } = self;
        let call = if self.same_content {
            "this same call"
        } else {
            "a call to this target with another content"
        };
        let colon = if reason.is_empty() { "" } else { ": " };
        write!(
            f,
            "{by} has refused {call} before, as {approval} at {at}{colon}{reason}"
        )
    }
}

/// A request to approve a held call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NewDecision {
    /// An internal note for the audit log and other approvers: one line of at most 200 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Decide only if the call has this digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

/// A request to refuse a held call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NewRefusal {
    /// An internal note for the audit log and other approvers: one line of at most 200 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// One such line for the program, which may pass it on to the sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Decide only if the call has this digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_of_an_approval_hides_nothing() {
        for (content, expected) in [
            ("{\"to\": \"Zoë\\n\"}\n", "{\"to\": \"Zoë\\n\"}\n"),
            ("900\r1\u{1b}[K", r"900\r1\u{1b}[K"),
            ("\u{202e}1\u{200b}\u{e0041}", r"\u{202e}1\u{200b}\u{e0041}"),
        ] {
            let approval = Approval {
                content: Some(content.to_owned()),
                ..Approval::default()
            };
            let (heading, visible) = approval.visible_content().unwrap();
            assert_eq!(visible, expected);
            assert_eq!(heading.contains("escaped"), content != expected);
        }
    }
}
