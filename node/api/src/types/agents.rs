//! Programs, agents and the results of deployments.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AgentSettings, Deployment, Reason, RemoteAgent};
use crate::whole;

/// A program in the store of the node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Program {
    /// `sha256:…` of the uploaded bytes, or `demo:NAME` in the list of demos.
    pub digest: String,
    /// Size of the upload.
    pub bytes: u64,
    /// Imports of the program.
    pub imports: Vec<String>,
    /// Whether the compiled program was already in the cache.
    pub cached: bool,
    /// Duration of check and compilation.
    pub took_us: u64,
    /// `demo:NAME`, if the program is a demo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub demo: Option<String>,
}

/// The last version that was deployed as a canary.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Canary {
    /// Its version number.
    pub version: u64,
    /// `running`, `promoted` or `rolled-back`.
    pub state: String,
    /// Why it was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Percent of the conversations, while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u64>,
    /// The rest of its duration. It is promoted only after it has handled a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_ms: Option<u64>,
    /// What it has handled so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<CanarySample>,
    /// What the current version has handled in the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_sample: Option<CanarySample>,
}

/// The first attempts of one version during a canary.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CanarySample {
    /// Messages.
    pub messages: u64,
    /// Those that failed.
    pub failures: u64,
    /// Median time of a reaction.
    pub p50_us: u64,
    /// Its 95th percentile.
    pub p95_us: u64,
}

/// The result of a deployment, or of a dry run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Deployed {
    /// `created`, `updated` or `unchanged`.
    pub outcome: String,
    /// Whether this was a dry run, which changes nothing.
    pub dry_run: bool,
    /// Whether the tenant did not exist before.
    #[serde(default)]
    pub created_tenant: bool,
    /// The agent after the deployment.
    pub agent: Agent,
    /// Differences from the previous version.
    pub changes: Vec<Change>,
    /// Duration of the request.
    pub took_us: u64,
    /// Only after a dry run without a manifest: the request with all settings that it keeps. Sign this one, and send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<Box<Deployment>>,
}

/// A difference between two versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Change {
    /// `program`, `limits.memory_bytes`, `services`, `environment.LOG_LEVEL`, …
    pub field: String,
    /// Previous value; absent if the field is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// New value; absent if the field was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// The class of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Classify {
    /// The class of what it stores and sends, and the highest that it receives: `public`, `internal`, `confidential` or `restricted`.
    pub classification: String,
    /// A lower class for what it sends. Each deployment of the agent then needs `tenant-admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declassifies_to: Option<String>,
}

/// An agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Agent {
    /// `agt_…`.
    pub id: String,
    /// Tenant of the agent.
    pub tenant: String,
    /// Name of the agent.
    pub name: String,
    /// `running`, `starting`, `restarting`, `stopped`, `failed`, `frozen`, or `suspended` with the reason in the field of that name.
    pub state: String,
    /// Current version.
    pub version: u64,
    /// Sequence number of the agent's last change in the node's store. Each change has a new, higher number; `caxton
    /// store export` lists them.
    pub sequence: u64,
    /// Program of the current version; `remote` for a remote agent.
    pub program: String,
    /// Origin of the program.
    pub source: String,
    /// Owner of the agent.
    pub owner: String,
    /// When the agent was created.
    pub created_at: String,
    /// When the current version was deployed.
    pub deployed_at: String,
    /// The node on which the agent runs.
    pub node: String,
    /// Messages that the agent has not handled yet: those in its mailbox, or `waiting` if that is more.
    pub mailbox: u64,
    /// Durable messages that it has not handled yet, counted up to 100,000 or 512 MiB.
    #[serde(default)]
    pub waiting: u64,
    /// Capacity of the mailbox.
    pub mailbox_max: u64,
    /// Messages handled since the agent started.
    pub handled: u64,
    /// Messages that failed since the agent started, with refused messages that it sent.
    pub failed: u64,
    /// Instances started since the agent started.
    pub instances: u64,
    /// Linear memory of its instance and those of its entities. Pages that are shared or unused count too.
    pub memory_bytes: u64,
    /// CPU time since the agent started.
    pub cpu_us: u64,
    /// The last error, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// Services that the agent offers.
    pub services: Vec<String>,
    /// Interaction protocols that the node enforces.
    pub protocols: Vec<String>,
    /// All limits in force, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, u64>,
    /// Versions, newest first; only in the response for a single agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<AgentVersion>,
    /// The settings of the current version; only in the response for a single agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<AgentSettings>,
    /// `started`, `stopped` or `unchanged`; only in the response to a start or a stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// Its partition, in which `sequence` counts; absent for an agent that is pinned to its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<u64>,
    /// The class that it was given: `public`, `internal`, `confidential` or `restricted`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// The lower class of what it sends, if it may declassify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declassifies_to: Option<String>,
    /// Why its program may not run now, whatever its state: a revocation, a blocked tenant, a freeze, or a key that its node lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<String>,
    /// The same, for programs. Absent for a missing key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<crate::openapi::ReasonWord>))]
    pub suspended_code: Option<Reason>,
    /// The topics to which it is subscribed, by its deployment or its program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The agent whose reply it waits for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// What else it waits for now: the `retry` of a message that has made calls, the `migration` of its keys, a receiver with a
    /// `backlog`, or room in its tenant's `storage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_for: Option<String>,
    /// The format of its keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_format: Option<u64>,
    /// Its canary, while that runs or is its newest version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// Its device, if it is a remote agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteAgent>,
    /// The number of its entities, if it serves or stores any; only in the response for a single agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entities: Option<u64>,
    /// Those of them that are in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_entities: Option<u64>,
    /// The size of their keys and values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity_bytes: Option<u64>,
    /// Their number on each node of a cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub entities_by_node: BTreeMap<String, u64>,
    /// How many of the 16 shards of its entities cannot be reached, or do not have its current deployment yet; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_shards: Option<u64>,
    /// It leaves memory after this time without a message; absent: it stays in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_after_ms: Option<u64>,
}

/// What those who may send to an agent learn about it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Card {
    /// Tenant of the agent.
    pub tenant: String,
    /// Name of the agent.
    pub name: String,
    /// Its current version.
    pub version: u64,
    /// When it was created.
    pub created_at: String,
    /// What it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The JSON Schema of its arguments as a tool, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<String>,
    /// Whether it serves entities.
    pub has_entities: bool,
    /// Whether its durable messages are runs.
    pub has_journal: bool,
}

/// A version of an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AgentVersion {
    /// Version number, from 1.
    pub version: u64,
    /// Whether this is the current version.
    pub current: bool,
    /// `running` or `rolled-back`, if the version is or was a canary that has not been promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<String>,
    /// Program of the version; `remote` for a remote agent.
    pub program: String,
    /// Origin of the program.
    pub source: String,
    /// When the version was deployed.
    pub deployed_at: String,
    /// Who deployed the version.
    pub deployed_by: String,
}

/// A rollback to an earlier version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// The version to restore; absent: the one before the current version, or during a canary the current one.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub version: Option<u64>,
    /// Permit a version with another format of keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Permit a version that has more rights or accepts more messages than the current one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub grant: bool,
}

/// Where an agent may run once it is no longer pinned.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Unpin {
    /// Nodes among which the copies of the agent lie; absent: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Labels that the nodes with its copies must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Whether it should run on another node than the agents whose names differ from its own only by a number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
}
