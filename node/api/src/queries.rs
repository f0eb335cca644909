//! The queries of operations. They deny unknown parameters. `dry_run` is in none of them: every change takes it.

use serde::Deserialize;

use crate::types::LoadOrder;

/// Options for removing a document.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct RemoveQuery {
    /// Remove the document even if that locks out operators; absent: `false`.
    #[serde(default)]
    pub force: bool,
}

/// The part of the tree to show.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TreeQuery {
    /// Only actors up to this depth; with 1, no agents.
    #[cfg_attr(test, param(maximum = 255))]
    pub depth: Option<u8>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Selects agents.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ChangesQuery {
    /// Only agents of this tenant.
    pub tenant: Option<String>,
}

/// Filters for agents.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct AgentsQuery {
    /// Only agents of this tenant.
    pub tenant: Option<String>,
    /// Only agents in this state: `running`, `starting`, `restarting`, `stopped`, `failed`, `suspended` or `frozen`.
    pub state: Option<String>,
    /// Only agents whose current version this operator has deployed.
    pub deployed_by: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// The page of cards to read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct CardsQuery {
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// The part of the audit log to read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct AuditQuery {
    /// Start with this many of the last events that match; absent: with the first event.
    pub tail: Option<u32>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Whether to list the events of all nodes, by time. Absent: only those of this node's log, as verification needs them.
    pub cluster: Option<bool>,
    /// Only events whose type starts with this text, such as `agent.` or `authorization.deny`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Only events whose actor contains this text.
    pub actor: Option<String>,
    /// Only events whose resource contains this text.
    pub resource: Option<String>,
    /// Only events with this result: `success`, `denied` or `failure`.
    pub result: Option<String>,
    /// Only events that contain this text in any field, in any letter case.
    pub text: Option<String>,
    /// Whether to include permitted messages, and permitted requests that only look at something; absent: `true`.
    pub routine: Option<bool>,
    /// Only events at or after this time.
    pub since: Option<String>,
    /// Only events at or before this time.
    pub until: Option<String>,
}

/// Locates the statement of a run in an audit log.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct StatementQuery {
    /// The end of the run, as in the statement.
    pub ended_ms: u64,
}

/// Selects events.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EventsQuery {
    /// Only events whose type starts with this text, such as `agent.` or `authorization.deny`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Only events whose actor contains this text.
    pub actor: Option<String>,
    /// Only events whose resource contains this text.
    pub resource: Option<String>,
    /// Only events with this result: `success`, `denied` or `failure`.
    pub result: Option<String>,
    /// Only events that contain this text in any field, in any letter case.
    pub text: Option<String>,
    /// Whether to include permitted messages, and permitted requests that only look at something; absent: `true`.
    pub routine: Option<bool>,
}

/// Filters for dead letters.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct DeadLettersQuery {
    /// Only dead letters to agents of this tenant.
    pub tenant: Option<String>,
    /// Only dead letters to agents of this name, and to their entities.
    pub agent: Option<String>,
    /// Only dead letters to entities with this id.
    pub entity: Option<String>,
    /// Only dead letters with this kind of failure, such as `trap`.
    pub fault: Option<String>,
    /// Only dead letters since this time, RFC 3339 in UTC.
    pub since: Option<String>,
    /// Only dead letters up to this time, RFC 3339 in UTC.
    pub until: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Options for showing a run.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct RunQuery {
    /// For polling: until the run has ended, show it as in lists, without reading its journal; absent: `false`.
    pub brief: Option<bool>,
}

/// Filters for runs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct RunsQuery {
    /// Only those of this tenant.
    pub tenant: Option<String>,
    /// Only those of agents with this name, and of their entities.
    pub agent: Option<String>,
    /// Only those of entities with this id.
    pub entity: Option<String>,
    /// Only those in this state: `running`, `waiting`, `succeeded`, `failed` or `cancelled`.
    pub state: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Filters for pending approvals.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ApprovalsQuery {
    /// Only those of this tenant.
    pub tenant: Option<String>,
    /// Only those of agents with this name, and of their entities.
    pub agent: Option<String>,
    /// Only those of entities with this id.
    pub entity: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// A page of rows.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct RowsQuery {
    /// Only those of this tenant.
    pub tenant: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// The period to show.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct HistoryQuery {
    /// Length of the period, 1 to 21,600; absent: 3,600.
    #[cfg_attr(test, param(minimum = 1, maximum = 21600))]
    pub seconds: Option<u64>,
    /// Maximum number of nodes on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Filter for entities.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EntitiesQuery {
    /// Only ids that start with this text.
    pub prefix: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// An entity.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EntityQuery {
    /// The id of the entity: 1 to 256 bytes.
    pub entity: String,
}

/// What to reinstate.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ReinstateQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
}

/// Entities to delete.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct DeletedEntitiesQuery {
    /// The start of their ids. Without `all` it is required, and must not be empty.
    #[serde(default)]
    pub prefix: String,
    /// Delete all entities, instead of those with a prefix; absent: `false`.
    #[serde(default)]
    pub all: bool,
    /// Maximum number of entities in this part, 1 to 1,000; absent: 1,000.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous response.
    pub cursor: Option<String>,
}

/// Filter for keys.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct KeysQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
    /// Only names that start with this text.
    pub prefix: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// A key.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct KeyQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
    /// The key, within the agent's limit `kv_key_bytes`.
    pub key: String,
}

/// A key to change.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ChangedKeyQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
    /// The key, within the agent's limit `kv_key_bytes`.
    pub key: String,
    /// Change the key only if its value has this `digest`, or with `none` if it does not exist.
    pub if_digest: Option<String>,
}

/// Selects agents.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct LoadQuery {
    /// Only agents of this tenant.
    pub tenant: Option<String>,
    /// List only agents whose `tenant/agent` contains this text, or whose id begins with it. The totals include the others.
    pub filter: Option<String>,
    /// List only agents that are down, fail or are behind; absent: `false`.
    pub troubled: Option<bool>,
    /// Also list active entities, to which `filter`, `order` and `agents` apply too; absent: `false`.
    pub entities: Option<bool>,
    /// The order of the agents; absent: `mailbox`.
    #[cfg_attr(test, param(inline))]
    pub order: Option<LoadOrder>,
    /// Maximum number of agents of each node, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub agents: Option<usize>,
    /// Maximum number of nodes on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Filters for log lines.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct LogSearchQuery {
    /// Only lines of the entity with this id.
    pub entity: Option<String>,
    /// Only agents of this tenant; absent: of all tenants.
    pub tenant: Option<String>,
    /// Only these agents, separated by commas. Names without a tenant belong to `tenant`, or else to `default`.
    pub agent: Option<String>,
    /// Only lines about this message: `msg_…` or a unique prefix.
    pub message: Option<String>,
    /// Only lines about messages of this trace: 32 hexadecimal digits, or a unique prefix of at least 4.
    pub trace: Option<String>,
    /// Only lines of this level or a more severe one: `debug`, `info`, `warn`, `error`, `node`.
    pub level: Option<String>,
    /// Only lines that contain this text.
    pub text: Option<String>,
    /// Only lines since this time: RFC 3339 in UTC.
    pub since: Option<String>,
    /// Only this many of the last matching lines, at most one page; ignored with `cursor`.
    pub tail: Option<u32>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Filters for a stream of log lines.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct LogFollowQuery {
    /// Only lines of the entity with this id.
    pub entity: Option<String>,
    /// Only agents of this tenant; absent: of all tenants.
    pub tenant: Option<String>,
    /// Only these agents, separated by commas. Names without a tenant belong to `tenant`, or else to `default`.
    pub agent: Option<String>,
    /// Only lines about this message: `msg_…` or a unique prefix.
    pub message: Option<String>,
    /// Only lines about messages of this trace: 32 hexadecimal digits, or a unique prefix of at least 4.
    pub trace: Option<String>,
    /// Only lines of this level or a more severe one: `debug`, `info`, `warn`, `error`, `node`.
    pub level: Option<String>,
    /// Only lines that contain this text.
    pub text: Option<String>,
    /// Only lines since this time: RFC 3339 in UTC.
    pub since: Option<String>,
    /// Start with this many of the last matching lines, at most 1,000; absent: 1,000.
    pub tail: Option<u32>,
}

/// The part of the log to read.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct LogQuery {
    /// Only lines of the entity with this id.
    pub entity: Option<String>,
    /// Start with this many of the last lines; absent: with all stored lines.
    pub tail: Option<u32>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Stored lines to send before new ones.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct LogStreamQuery {
    /// Only lines of the entity with this id.
    pub entity: Option<String>,
    /// Start with this many of the last lines; absent: with all stored lines.
    pub tail: Option<u32>,
}

/// Filter for the stream.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct StreamQuery {
    /// Only messages from or to these agents, separated by commas; absent: all.
    pub agents: Option<String>,
    /// Only messages from or to their entity with this id; absent: the agents and all their entities.
    pub entity: Option<String>,
}

/// What a backup contains.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct BackupQuery {
    /// Whether it has the certificate authority, whose keys stay encrypted or in their provider. Absent: it has, unless those keys are
    /// not encrypted.
    pub ca: Option<bool>,
}

/// The page to show.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct PageQuery {
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// The tenant to deploy for.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ProgramQuery {
    /// Tenant for which the caller may deploy; absent: the node.
    pub tenant: Option<String>,
}

/// Filters for enrolment tokens.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TokensQuery {
    /// Only tokens of this tenant.
    pub tenant: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Filters for sessions.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct SessionsQuery {
    /// Only sessions of this tenant.
    pub tenant: Option<String>,
    /// Only the session of this agent: `TENANT/AGENT`, or a name in `tenant` or else in `default`.
    pub agent: Option<String>,
    /// Only sessions of agents in this group.
    pub group: Option<String>,
    /// Only sessions in this state: `active`, `suspended` or `disconnected`.
    pub state: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// A subscription to cancel.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct SubscriptionQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
    /// The name of the topic.
    pub topic: String,
}

/// A page of the subscriptions of entities.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EntitySubscriptionsQuery {
    /// Only subscriptions to this topic.
    pub topic: Option<String>,
    /// Maximum number of subscriptions on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// A timer to cancel.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TimerQuery {
    /// The id of an entity; absent: the agent itself.
    pub entity: Option<String>,
    /// The name of the timer.
    pub name: String,
}

/// Filter for traces. Each condition may be met by another message of a trace.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TracesQuery {
    /// Only traces with a message from or to an agent of this tenant.
    pub tenant: Option<String>,
    /// Only traces with a message from or to this agent or its entities, or this entity, `tenant/agent/ID`.
    pub agent: Option<String>,
    /// Only traces with a message of a conversation whose id begins with this text.
    pub conversation: Option<String>,
    /// Only traces with a message that was `handled`, `answered`, `unread`, `refused` or `dead-lettered`, or with an attempt that `failed`.
    pub state: Option<String>,
    /// Only traces with a message that a rule has permitted whose name contains this text.
    pub rule: Option<String>,
    /// Only traces whose part on a node took longer.
    #[cfg_attr(test, param(maximum = 9007199254740991_u64))]
    pub slower_than_us: Option<u64>,
    /// Only traces that started at or after this time.
    pub since: Option<String>,
    /// Only traces that started at or before this time.
    pub until: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Between nodes: apply only the rarest condition, because the hops of another node may meet the others.
    #[cfg_attr(test, param(ignore))]
    pub candidates: Option<bool>,
    /// Between nodes: list what this node knows of each of these traces, which are separated by commas.
    #[cfg_attr(test, param(ignore))]
    pub parts: Option<String>,
}

/// What to show of a trace.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TraceQuery {
    /// Add the contents of messages, as far as the node keeps them and the caller may read them.
    pub content: Option<bool>,
}

/// Selects messages.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct TrafficQuery {
    /// Only messages from or to agents of this tenant.
    pub tenant: Option<String>,
    /// Maximum number of nodes on the page, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
}

/// Selects problems.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct ProblemsQuery {
    /// Only the problems of nodes, and of agents of this tenant.
    pub tenant: Option<String>,
    /// Maximum number of problems, 1 to 1,000; absent: 100.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    pub limit: Option<usize>,
}
