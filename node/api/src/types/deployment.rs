//! A deployment, and the settings of a version.
//!
//! Flags, a project file and a request are all a [`Deployment`] that names some settings. [`Deployment::merge`] is the only rule that
//! combines them with each other and with the current version.

mod merge;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{EntitySettings, Schedule};
use crate::whole;

/// A program for an agent, and changes of its settings. A setting that is absent keeps its value, and has its default in a new agent.
/// Maps and objects change only the entries that they name, and a list replaces the whole list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Deployment {
    /// `sha256:…` of an uploaded program, or `demo:NAME`.
    pub program: String,
    /// Origin of the program, as free text; at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Start from the default settings instead of those of the current version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
    /// Settings that return to their defaults before the other fields apply, such as `rights`, `entities`, `limits.cpu`,
    /// `environment.REGION` or `accepts.rate`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unset: Vec<String>,
    /// `false` sets the limit `journal_bytes` to 0. `true` sets it to 32 MiB, unless it has a size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<bool>,
    /// Limits that differ from the defaults, by name.
    #[serde(
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "whole::map"
    )]
    pub limits: BTreeMap<String, u64>,
    /// Interaction protocols that the node enforces: `request`, `query`, `contract-net`. Default: those of the
    /// demo, else none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocols: Option<Vec<String>>,
    /// Services under which other agents of the tenant find the agent. Default: those of the demo, else none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
    /// Rights of the agent's capability token, each `ACTION PATTERN` and within the rights of the deployer. Default:
    /// to send within the tenant. At most 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 32))]
    pub rights: Option<Vec<String>>,
    /// Restrictions on the messages that the agent accepts. Default: only policies apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts: Option<AcceptsChange>,
    /// Variables that the program reads, by name: at most 64, and 16 KiB of values. They are stored in plain text and visible
    /// to everyone who may read the agent, so values that look like keys are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<BTreeMap<String, String>>,
    /// Schedules by name, at most 16.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
    /// Topics of the tenant to which the agent is subscribed, at most 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Serve entities, `tenant/agent/ID`; `{}` changes none of their settings. Default: messages to entities are refused, and their data is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entities: Option<EntitySettings>,
    /// The agent leaves memory after this time without a message, at most a day; 0: never. Default: 10 minutes.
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
    /// Permit a new version that has more rights or accepts more messages than the current one.
    #[serde(default)]
    pub grant: bool,
    /// Manifest signed by the deployer, `cxm1.…` (docs/internals/formats/manifest.md). It covers the kept settings too.
    /// Required unless this is a dry run, or `security.require_signed_deployment` is off.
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

/// Changes of the restrictions on accepted messages. An absent field keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptsChange {
    /// Permitted senders: `TENANT/*`, `TENANT/AGENT`, `operator:NAME`; empty: every sender that policies permit. At
    /// most 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub senders: Option<Vec<String>>,
    /// Permitted performatives; empty: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub performatives: Option<Vec<String>>,
    /// Rate limit for each sender, `N/SECONDS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
    /// Whether messages from operators must be signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<bool>,
}

impl From<Accepts> for AcceptsChange {
    fn from(accepts: Accepts) -> Self {
        Self {
            senders: Some(accepts.senders),
            performatives: Some(accepts.performatives),
            rate: accepts.rate,
            signed: Some(accepts.signed),
        }
    }
}

impl From<AcceptsChange> for Accepts {
    fn from(change: AcceptsChange) -> Self {
        Self {
            senders: change.senders.unwrap_or_default(),
            performatives: change.performatives.unwrap_or_default(),
            rate: change.rate,
            signed: change.signed.unwrap_or_default(),
        }
    }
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
    /// The agent leaves memory after this time without a message; 0: never.
    #[serde(default)]
    pub idle_after_ms: u64,
    /// What the agent does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The JSON Schema of its arguments as a tool, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<String>,
}
