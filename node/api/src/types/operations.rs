//! Operating a cluster: dry runs, checks and load of all nodes, and reloading the configuration.

use serde::{Deserialize, Serialize};

use super::HealthCheck;

/// What a request with `dry_run=true` would do. The node has authorized and validated it, and changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DryRun {
    /// Always `true`.
    pub dry_run: bool,
    /// The consequence, as the rest of a sentence that begins with "This": `stops tenant acme: 5 agents`.
    pub effect: String,
    /// Whether the request would change anything.
    pub changes: bool,
    /// The steps that a message would take; empty for other requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<PlannedHop>,
}

impl DryRun {
    /// A request that would have this effect.
    #[must_use]
    pub fn new(effect: impl Into<String>) -> Self {
        Self {
            dry_run: true,
            effect: effect.into(),
            changes: true,
            path: Vec::new(),
        }
    }

    /// A request whose goal is reached already.
    #[must_use]
    pub fn unchanged(reason: &str) -> Self {
        Self {
            changes: false,
            ..Self::new(format!("changes nothing: {reason}"))
        }
    }
}

/// A number with its noun: `1 agent`, `5 agents`.
#[must_use]
pub fn counted<N: std::fmt::Display>(number: N, noun: &str) -> String {
    let number = number.to_string();
    match noun.strip_suffix("ty") {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ties"),
        None => format!("{number} {noun}s"),
    }
}

/// A step of a message that was not sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PlannedHop {
    /// The node that would take the step.
    pub node: String,
    /// `forward`, `authorize`, `store`, and `deliver` or `fail`.
    pub step: String,
    /// The next node, the rule that permits the message, or the state of the receiver.
    pub detail: String,
}

/// The checks of one node: those of `/health/ready`, and those of its connections to other members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NodeChecks {
    /// Name of the node.
    pub name: String,
    /// The checks.
    pub checks: Vec<HealthCheck>,
}

/// The work of one node in the last 5 to 10 seconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NodeLoad {
    /// Name of the node.
    pub name: String,
    /// Agents on the node; with `tenant`, only those of that tenant.
    pub agents: u64,
    /// Messages that they handle per second.
    pub messages_per_s: f64,
    /// How many of these messages took how long, from their acceptance to the end of the reaction.
    pub latencies: Vec<LatencyBucket>,
    /// Resident memory; absent if a tenant is selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Dead letters in the store; absent if a tenant is selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
    /// The checks of `/health/ready` that do not pass.
    pub problems: Vec<HealthCheck>,
    /// The first of the agents in the requested order.
    pub busiest: Vec<AgentLoad>,
    /// With `entities=true`, the first of the active entities that the caller may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<EntityLoad>,
}

/// Messages that took about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LatencyBucket {
    /// None of them took longer, and none less than four fifths of this.
    pub up_to_us: u64,
    /// Their number.
    pub messages: u64,
}

impl LatencyBucket {
    /// The time within which 99 % of the messages in these buckets were handled; none without messages.
    #[must_use]
    pub fn p99_us(buckets: impl IntoIterator<Item = Self>) -> Option<u64> {
        let mut buckets: Vec<Self> = buckets.into_iter().collect();
        buckets.sort_unstable_by_key(|bucket| std::cmp::Reverse(bucket.up_to_us));
        let add = |sum: u64, bucket: &Self| sum.saturating_add(bucket.messages);
        let slower_max = buckets.iter().fold(0, add) / 100;
        let mut slower = 0;
        let bucket = buckets.iter().find(|bucket| {
            slower = add(slower, bucket);
            slower > slower_max
        });
        bucket.map(|bucket| bucket.up_to_us)
    }
}

/// The work of one agent and its entities on one node, in the last 5 to 10 seconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AgentLoad {
    /// `tenant/agent`.
    pub agent: String,
    /// The node on which the agent runs.
    pub node: String,
    /// `running`, `stopped`, `frozen`, `suspended` if it is revoked or its tenant is blocked, `offline` for a remote agent whose device does not listen, or `down` if it should run and does not.
    pub state: String,
    /// Whether it is `suspended` because it is revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    /// The number of its current version.
    #[serde(default)]
    pub version: u64,
    /// Messages in the mailbox, or the durable ones that wait if they are more.
    pub mailbox: u64,
    /// Capacity of the mailbox.
    pub mailbox_max: u64,
    /// Messages handled per second.
    pub messages_per_s: f64,
    /// The time within which 99 % of them were handled; absent without messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<u64>,
    /// Their processor time, in percent of a core.
    pub cpu_percent: f64,
    /// Linear memory of its instance and those of its entities. Pages that are shared or unused count too.
    pub memory_bytes: u64,
    /// Messages per second whose reaction failed; they are part of `messages_per_s`.
    pub failures_per_s: f64,
    /// Messages that failed since the agent started.
    pub failed: u64,
    /// Whether `node` runs only entities of the agent, and another node the agent itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_entities: bool,
}

impl AgentLoad {
    /// Its state for people.
    #[must_use]
    pub fn shown_state(&self) -> &str {
        if self.revoked { "revoked" } else { &self.state }
    }

    /// The agents of these nodes by name, each with the work of its entities on all of them. Its latency is that of the slowest node.
    #[must_use]
    pub fn of_cluster(nodes: Vec<NodeLoad>) -> Vec<Self> {
        let mut all = Vec::from_iter(nodes.into_iter().flat_map(|node| node.busiest));
        all.sort_by(|one, other| {
            (&one.agent, one.only_entities).cmp(&(&other.agent, other.only_entities))
        });
        all.dedup_by(|part, sum| {
            let is_part = part.only_entities && part.agent == sum.agent;
            if is_part {
                sum.add_entities(part);
            }
            is_part
        });
        all
    }

    fn add_entities(&mut self, part: &Self) {
        self.messages_per_s += part.messages_per_s;
        self.failures_per_s += part.failures_per_s;
        self.cpu_percent += part.cpu_percent;
        self.p99_us = self.p99_us.max(part.p99_us);
        self.memory_bytes = self.memory_bytes.saturating_add(part.memory_bytes);
        self.failed = self.failed.saturating_add(part.failed);
    }
}

/// The work of an active entity since its activation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EntityLoad {
    /// `tenant/agent/ID`.
    pub entity: String,
    /// The node on which it runs.
    pub node: String,
    /// `running`, `stopped`, `frozen`, or `suspended` if it or its agent is revoked or its tenant is blocked.
    pub state: String,
    /// Messages in its mailbox.
    pub mailbox: u64,
    /// Messages that it has handled.
    pub handled: u64,
    /// Messages that failed.
    pub failed: u64,
    /// Their processor time.
    pub cpu_us: u64,
    /// Linear memory of its instance.
    pub memory_bytes: u64,
}

/// An order of agents: the largest figure first, or by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum LoadOrder {
    /// Agents that are down or failing, then by messages in the mailbox.
    #[default]
    Mailbox,
    /// Messages per second.
    Rate,
    /// The 99th percentile of the latency.
    Latency,
    /// Processor time.
    Cpu,
    /// Memory.
    Memory,
    /// Failed messages.
    Failed,
    /// Tenant and name.
    Name,
}

impl LoadOrder {
    /// Sorts entities. They have only totals: handled messages stand for the rate, and the processor time of each for the latency.
    pub fn sort_entities(self, entities: &mut [EntityLoad]) {
        let figures = |load: &EntityLoad| match self {
            Self::Mailbox => (load.mailbox, load.handled),
            Self::Rate => (load.handled, 0),
            Self::Latency => (load.cpu_us / load.handled.max(1), load.handled),
            Self::Cpu => (load.cpu_us, load.handled),
            Self::Memory => (load.memory_bytes, load.handled),
            Self::Failed => (load.failed, load.handled),
            Self::Name => (0, 0),
        };
        entities.sort_unstable_by(|one, other| {
            (figures(other), &one.entity).cmp(&(figures(one), &other.entity))
        });
    }

    /// Sorts agents. Among equal ones the busier comes first.
    pub fn sort(self, agents: &mut [AgentLoad]) {
        agents.sort_unstable_by(|one, other| {
            let by_rate = other.messages_per_s.total_cmp(&one.messages_per_s);
            let by_name = one.agent.cmp(&other.agent);
            let waiting = |load: &AgentLoad| {
                (
                    load.state == "down",
                    load.state == "suspended",
                    load.failures_per_s > 0.0,
                    load.mailbox,
                )
            };
            let first = match self {
                Self::Mailbox => waiting(other).cmp(&waiting(one)),
                Self::Rate => by_rate,
                Self::Latency => other.p99_us.cmp(&one.p99_us),
                Self::Cpu => other.cpu_percent.total_cmp(&one.cpu_percent),
                Self::Memory => other.memory_bytes.cmp(&one.memory_bytes),
                Self::Failed => other.failed.cmp(&one.failed),
                Self::Name => by_name,
            };
            first.then(by_rate).then(by_name)
        });
    }
}

/// The result of reloading the configuration of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Reloaded {
    /// Name of the node.
    pub node: String,
    /// Changed settings that are in effect now.
    pub applied: Vec<String>,
    /// Changed settings that take effect after a restart.
    pub after_restart: Vec<String>,
    /// Whether the API presents another certificate now.
    pub has_new_certificate: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_ignores_the_slowest_hundredth() {
        let p99 = |buckets: &[(u64, u64)]| {
            LatencyBucket::p99_us(
                (buckets.iter()).map(|&(up_to_us, messages)| LatencyBucket { up_to_us, messages }),
            )
        };
        assert_eq!(p99(&[]), None);
        assert_eq!(p99(&[(10, 0)]), None);
        assert_eq!(p99(&[(900, 1), (10, 99)]), Some(10));
        assert_eq!(p99(&[(10, 49), (900, 2), (10, 49)]), Some(900));
        assert_eq!(p99(&[(10, 1), (900, 1)]), Some(900));
    }
}
