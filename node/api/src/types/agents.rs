//! Programs, deployments and agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{EntitySettings, Reason, RemoteAgent, Schedule};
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

/// The desired state of an agent, for `PUT`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Deployment {
    /// `sha256:…` of an uploaded program, or `demo:NAME`.
    pub program: String,
    /// Origin of the program, as free text; at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Limits that differ from the defaults, by name.
    #[serde(
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "whole::map"
    )]
    pub limits: BTreeMap<String, u64>,
    /// Interaction protocols that the node enforces: `request`, `query`, `contract-net`. Absent: those of the
    /// demo, else none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocols: Option<Vec<String>>,
    /// Services under which other agents of the tenant find the agent. Absent: those of the demo, else none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
    /// Rights of the agent's capability token, each `ACTION PATTERN` and within the rights of the deployer. Absent:
    /// to send within the tenant. At most 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 32))]
    pub rights: Option<Vec<String>>,
    /// Restrictions on the messages that the agent accepts. Absent: only policies apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts: Option<Accepts>,
    /// Variables that the program reads, by name: at most 64, and 16 KiB of values. They are stored in plain text and visible
    /// to everyone who may read the agent, so values that look like keys are refused. Absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<BTreeMap<String, String>>,
    /// Schedules by name, at most 16.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
    /// Topics of the tenant to which the agent is subscribed, at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Serve entities, `tenant/agent/ID`; `{}` has the defaults. Absent: messages to entities are refused, and their data is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entities: Option<EntitySettings>,
    /// The agent leaves memory after this time without a message, at most a day; 0: never. Absent: as in its current version, and
    /// 10 minutes for a new agent.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub idle_after_ms: Option<u64>,
    /// What the agent does, for its callers: at most 2,000 characters. With it the agent is a tool of MCP, and is served by A2A.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The JSON Schema of an object, as JSON of at most 16 KiB: the arguments of that tool. It needs `description`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<String>,
    /// Run the new version beside the current one at first. Absent: it replaces the current one, also if it is the canary now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryShare>,
    /// Permit a program that declares an earlier format of keys than the stored one. If an agent with this name was lost with its
    /// partition, also delete its surviving entities.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Permit a new version that needs more rights than the current one.
    #[serde(default)]
    pub grant: bool,
    /// Manifest signed by the deployer, `cxm1.…` (docs/internals/formats/manifest.md). Required unless
    /// `security.require_signed_deployment` is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// Deploy only if this is the current version; 0: the agent does not exist yet.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub if_version: Option<u64>,
    /// Only show the changes, do not deploy.
    #[serde(default)]
    pub dry_run: bool,
    /// Node to which a new agent is pinned: it has no copies, and runs only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Whether a new agent is pinned to the node that is asked. That is the default in a cluster of one or two nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// Nodes among which the copies of a new agent lie; absent: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Labels that the nodes with its copies must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Whether it should run on another node than the agents whose names differ from its own only by a number.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spread: bool,
    /// An existing partition for a new agent, for example that of an agent with which it exchanges many messages.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub partition: Option<u64>,
}

/// What a canary handles, and for how long.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CanaryShare {
    /// Percent of the conversations.
    #[serde(deserialize_with = "whole::number")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 99))]
    pub percent: u64,
    /// The time after which it becomes the current version, unless it was rolled back: a second to a week.
    #[serde(deserialize_with = "whole::number")]
    #[cfg_attr(test, schema(minimum = 1000, maximum = 604_800_000))]
    pub duration_ms: u64,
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

/// Restrictions on the messages that an agent accepts, in addition to the policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Accepts {
    /// Permitted senders: `TENANT/*`, `TENANT/AGENT`, `operator:NAME`; empty: every sender that policies permit. At
    /// most 64.
    #[serde(default)]
    #[cfg_attr(test, schema(max_items = 64))]
    pub senders: Vec<String>,
    /// Permitted performatives; empty: all.
    #[serde(default)]
    pub performatives: Vec<String>,
    /// Rate limit for each sender, `N/SECONDS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// Whether messages from operators must be signed.
    #[serde(default)]
    pub signed: bool,
}

impl std::fmt::Display for Accepts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.performatives.as_slice() {
            [] => f.write_str("messages")?,
            some => f.write_str(&some.join(", "))?,
        }
        if !self.senders.is_empty() {
            write!(f, " from {}", self.senders.join(", "))?;
        }
        if let Some(rate) = &self.rate {
            write!(f, " at a rate of {rate} s")?;
        }
        if self.signed {
            f.write_str(" that are signed if an operator sends them")?;
        }
        Ok(())
    }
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
    /// `running`, `starting`, `restarting`, `stopped` or `failed`.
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
    /// What else it waits for now: the `retry` of a message that has made calls, or the `migration` of its keys.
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

/// What a version was deployed with. A deployment with the same program and settings changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AgentSettings {
    /// Limits that differ from the defaults, by name.
    #[serde(default)]
    pub limits: BTreeMap<String, u64>,
    /// Interaction protocols that the node enforces.
    #[serde(default)]
    pub protocols: Vec<String>,
    /// Services under which other agents of the tenant find the agent.
    #[serde(default)]
    pub services: Vec<String>,
    /// Rights of the agent's capability token, each `ACTION PATTERN`.
    #[serde(default)]
    pub rights: Vec<String>,
    /// Restrictions on the messages that the agent accepts; absent: only policies apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts: Option<Accepts>,
    /// Variables that the program reads, by name.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Schedules by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
    /// The topics of the deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The settings of its entities; absent: it serves none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entities: Option<EntitySettings>,
    /// What the agent does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The JSON Schema of its arguments as a tool, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<String>,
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
    /// Permit rights that the current version lacks.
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
