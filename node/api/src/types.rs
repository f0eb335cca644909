//! Types of the REST API. JSON names are snake case; times are RFC 3339 in UTC; durations are whole microseconds (`_us`);
//! sizes are bytes (`_bytes`).
//!
//! Request bodies deny unknown fields, so that a misspelt limit is an error and not a missing limit.

use serde::{Deserialize, Serialize};

mod access;
mod agents;
mod audit;
mod authority;
mod cluster;
mod console;
mod databases;
mod deployment;
mod entities;
mod external;
mod keys;
mod messages;
mod observation;
mod operations;
mod problems;
mod questions;
mod receipts;
mod remote;
mod runs;
mod triggers;

pub use access::{
    AccessRevocation, ApiKey, CapabilityToken, Consequences, ConsideredRule, EvaluatePolicies,
    Evaluated, Freeze, NewAccessRevocation, NewApiKey, NewDeployerKey, NewFreeze,
    NewOperatorCertificate, NewServiceToken, Operator, OperatorCertificate, OperatorSpec, Policy,
    PolicyApplied, PolicyDraft, PolicySpec, ServiceToken, TeamSpec, Tenant, TenantSpec,
};
pub use agents::{
    Agent, AgentVersion, Canary, CanarySample, Card, Change, Classify, Deployed, Program, Rollback,
    Unpin,
};
pub use audit::{AuditCosignature, AuditHead, AuditLine, AuditProof, AuditVerification};
pub use authority::{
    Authority, AuthorityCertificate, NewRevocation, NewRotation, RevocationList,
    RevocationListTerms, RevocationReason, RevokedCertificate, RotationKind, TrustedRoots,
};
pub use caxton_capabilities::Reason;
pub use cluster::{
    ClusterStatus, JoinToken, Member, NewJoinToken, Partition, PartitionCopy, Recovery,
};
pub use console::{ConsoleLink, NewConsoleLink, NewPassword, SecondFactor};
pub use databases::{Database, NamedStatement, NewDatabase};
pub use deployment::{Accepts, AcceptsChange, AgentSettings, CanaryShare, Deployment};
pub use entities::{DeletedEntities, Entity, EntitySettings, EntitySubscription};
pub use external::{
    Hook, HookAccepted, Model, ModelBudget, ModelBudgetChange, ModelUse, NewHook, NewModel,
    NewSecret, NewToolServer, OAuthClient, Secret, SecretRotation, SecretText, Tool, ToolApproval,
    ToolServer, TracedCall,
};
pub use keys::{NewValue, StoredKey, StoredValue};
pub use messages::{
    BatchResult, BatchResults, DeadLetter, DeadLetterBatch, DeadLetterSelection, Leader, Message,
    MessageBatch, MessageEvent, MessageStatus, ReplyEvent, Reset, SendMessage, Sent, Trace,
    TraceSummary, TracedContent, TracedMessage,
};
pub use observation::{AgentChange, Alert, Flow, NodeAlerts, NodeHistory, NodeTraffic, Sample};
pub use operations::{
    AgentLoad, DryRun, EntityLoad, LatencyBucket, LoadOrder, NodeChecks, NodeLoad, PlannedHop,
    Reloaded, counted,
};
pub use problems::{Finding, FindingReason};
pub use questions::{AccessAnswer, AccessAnswers, AccessQuestion, AccessQuestions, Recording};
pub use receipts::{RunReceipt, StatementProof};
pub use remote::{
    EnrollmentToken, Group, Incident, NewEnrollmentToken, Posture, Reinstated, RemoteAgent,
    Session, TerminateAll, Terminated,
};
pub use runs::{
    Approval, ApprovalDecision, CancelRun, EarlierRefusal, NewDecision, NewRefusal, PromiseValue,
    Run, RunCancellation, RunStep,
};
pub use triggers::{Publication, Publish, Published, RefusedCopy, Schedule, Timer};

/// One page of a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Page<T> {
    /// The items, in the list's order.
    pub items: Vec<T>,
    /// Cursor for the next page, passed as `cursor`; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Nodes of the cluster that did not answer, or the leader of a partition that has none: their items are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            next: None,
            missing_nodes: Vec::new(),
        }
    }
}

/// An error, as problem details (RFC 9457).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Problem {
    /// `urn:caxton:error:CX….`
    #[serde(rename = "type")]
    pub kind: String,
    /// What the code means; the same for every problem with that code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What happened in this case.
    pub detail: String,
    /// A stable code, `CX` and four digits; `caxton explain CODE` describes it.
    pub code: String,
    /// How to fix it.
    pub remedy: String,
    /// Trace id under which the node logged the error.
    pub trace_id: String,
    /// Individual findings, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<String>,
    /// A `caxton` command that removes the cause, if the node knows one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Why the request was refused, if that is more specific than `code`. Programs read this, not the texts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<crate::openapi::ReasonWord>))]
    pub reason: Option<Reason>,
    /// The most similar name that exists, if a name was not found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub similar: Option<String>,
}

/// The authenticated caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Whoami {
    /// The principal, `operator:NAME`.
    pub principal: String,
    /// Authentication method: `api-key`, `service-token`, `jwt`, `certificate` or `local`.
    pub method: String,
    /// Identifier of the credential in the node's log and in the audit log.
    #[serde(default)]
    pub credential: String,
    /// Roles, `ROLE` or `ROLE@TENANT`.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Scopes of the credential, `ACTION PATTERN`; empty: all rights of the operator.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The node that answered.
    pub node: String,
}

/// Liveness or readiness.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Health {
    /// `pass`, `warn` or `fail`: the worst result of the checks. A node with warnings works.
    pub status: String,
    /// Results of the checks that failed.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// Every check; empty for liveness.
    #[serde(default)]
    pub checks: Vec<HealthCheck>,
}

/// A check of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HealthCheck {
    /// Name of the check, such as `disk`.
    pub name: String,
    /// `pass`, `warn` or `fail`.
    pub status: String,
    /// The result in words.
    pub text: String,
    /// How to fix it; absent if the check passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

/// A node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Node {
    /// Name of the node.
    pub name: String,
    /// SPIFFE id of the node.
    pub spiffe_id: String,
    /// `ready`, `starting`, `draining`, or `not-ready` while a check of `/health/ready` fails.
    pub state: String,
    /// Whether this is a development node.
    pub development: bool,
    /// Version of Caxton.
    pub version: String,
    /// Address of the management API.
    pub address: String,
    /// `HOST:PORT` of its gateway for remote agents; absent if that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// When the node started.
    pub started_at: String,
    /// Running agents.
    pub agents_running: u64,
    /// Agents that can run at the same time.
    pub agents_max: u64,
    /// What determines `agents_max`.
    pub agents_max_reason: String,
    /// Resident memory.
    pub memory_bytes: u64,
    /// SHA-256 of the root certificate.
    pub ca_fingerprint: String,
    /// When the node's certificate expires.
    pub certificate_expires_at: String,
    /// Data folder.
    pub data: String,
    /// Whether the data survives a restart.
    pub persistent: bool,
    /// Messages accepted since the start.
    pub messages_accepted: u64,
    /// Dead letters in the store.
    pub dead_letters: u64,
}

/// An actor of the supervised tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Actor {
    /// Name with the path of its supervisors: `node/agents/acme/billing`.
    pub name: String,
    /// `supervisor` or `worker`.
    pub role: String,
    /// `starting`, `running`, `restarting`, `stopped` or `failed`.
    pub state: String,
    /// Depth in the tree, from 0.
    pub depth: u32,
    /// Restarts since the node started.
    pub restarts: u64,
    /// Messages in the mailbox.
    pub mailbox: u64,
    /// Capacity of the mailbox.
    pub mailbox_max: u64,
    /// The last error, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// When the actor entered this state.
    pub since: String,
}

/// A limit of programs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LimitInfo {
    /// Name of the limit, as in `limits` of a deployment.
    pub name: String,
    /// `bytes`, `milliseconds` or `count`.
    pub unit: String,
    /// Value if a deployment does not set the limit.
    pub default: u64,
    /// Largest permitted value.
    pub max: u64,
    /// What the limit bounds, and its cost.
    pub doc: String,
}

/// One line of an agent's log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LogLine {
    /// Sequence number; a gap means that lines were dropped.
    pub sequence: u64,
    /// When the line was written.
    pub at: String,
    /// `debug`, `info`, `warn` or `error`; `node` for lines of the node itself.
    pub level: String,
    /// The text, with control characters escaped.
    pub text: String,
    /// The message that the agent was handling, or that was refused, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The trace of that message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// `tenant/agent`, in lists with lines of several agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The id of the entity that the line is about, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
}
