//! Agents as the ledger records them, and the issuer of their tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use caxton_capabilities::{
    Address, AgentId, Digest, EntityId, EntityTerms, HolderKey, Name, Principal, Topic, Triggers,
};
use serde::{Deserialize, Serialize};

use super::PartitionId;
use crate::envelope::{Performative, Protocol};

/// The desired state of an agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Desired {
    /// The agent runs, also after a restart of the node.
    Running,
    /// The agent is stopped; durable messages wait for it.
    Stopped,
}

/// The ledger's record of an agent, or of one of its [shards](crate::shards).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AgentRecord {
    /// Its id.
    pub id: AgentId,
    /// Its address.
    pub address: Address,
    /// Time of creation: milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The principal that created it.
    pub owner: Principal,
    /// The desired state.
    pub desired: Desired,
    /// The number of the version in use.
    pub current: u64,
    /// Its retained versions, oldest first (`agents.versions_kept`).
    pub versions: Vec<Version>,
    /// The ledger's sequence of its last change; 0 before the first.
    #[serde(skip)]
    pub sequence: u64,
    /// The partition whose ledger contains it; `None` for an agent that is pinned to this node.
    #[serde(skip)]
    pub partition: Option<PartitionId>,
    /// The topics to which its program has subscribed. This field and the next ones came later: the ledger MUST store them beside
    /// the record.
    #[serde(skip)]
    pub subscribed: BTreeSet<Topic>,
    /// The version that handles a share of the conversations.
    #[serde(skip)]
    pub canary: Option<Canary>,
    /// How the last canary has ended.
    #[serde(skip)]
    pub last_canary: Option<CanaryResult>,
    /// Whether any version of the agent has had entities.
    #[serde(skip)]
    pub is_sharded: bool,
    /// The subscriptions of a shard's entities.
    #[serde(skip)]
    pub entity_topics: BTreeSet<(Topic, EntityId)>,
}

impl AgentRecord {
    /// The id of the agent, also for a shard.
    #[must_use]
    pub fn agent_id(&self) -> AgentId {
        self.address
            .shard
            .map_or(self.id, |shard| shard.agent_id(self.id))
    }

    /// The services under which the cluster's directory lists the agent. A stopped one is found only by its topics, whose durable
    /// messages wait for it.
    #[must_use]
    pub fn listed_services(&self) -> Vec<String> {
        if self.address.shard.is_some() {
            return self
                .entity_topics
                .iter()
                .map(|(topic, id)| format!("{}/{id}", topic.service()))
                .collect();
        }
        let Some(version) = self.current_version() else {
            return Vec::new();
        };
        let services = version
            .services
            .iter()
            .filter(|_| self.desired == Desired::Running);
        let topics = version.triggers.topics.union(&self.subscribed);
        let all = services.cloned().chain(topics.map(Topic::service));
        all.map(|name| name.to_string()).collect()
    }
}

/// A version that runs beside the current one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Canary {
    /// Its number.
    pub version: u64,
    /// What it handles.
    pub share: CanaryShare,
}

/// What a canary handles, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CanaryShare {
    /// Percent of the conversations, 1 to 99.
    pub percent: u8,
    /// The time until it becomes the current version.
    pub duration_ms: u64,
}

impl fmt::Display for CanaryShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.duration_ms.div_ceil(1_000);
        let (length, unit) = [(3_600, "h"), (60, "min")]
            .into_iter()
            .find(|(length, _)| seconds.is_multiple_of(*length))
            .unwrap_or((1, "s"));
        write!(f, "{}% for {} {unit}", self.percent, seconds / length)
    }
}

/// How a canary has ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CanaryResult {
    /// The number of its version.
    pub version: u64,
    /// Why it was rolled back; `None` if it became the current version.
    pub reason: Option<String>,
}

/// The format of an agent's keys, as its program declares it: from 1, which is the default.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct StateFormat(pub u32);

impl Default for StateFormat {
    fn default() -> Self {
        Self(1)
    }
}

impl fmt::Display for StateFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One version of an agent: program, limits and terms.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Version {
    /// From 1 and increasing; revoked numbers are skipped.
    pub number: u64,
    /// The program.
    pub program: Digest,
    /// The origin of the program, as given by the deployer (`demo:echo`, a file's name).
    pub source: String,
    /// Time of deployment: milliseconds since the Unix epoch.
    pub deployed_ms: u64,
    /// The principal that deployed it.
    pub deployed_by: Principal,
    /// Limits that differ from the defaults, by name.
    pub limits: BTreeMap<String, u64>,
    /// Protocols that the runtime enforces for it.
    pub protocols: Vec<Protocol>,
    /// Services under which other agents find it.
    pub services: Vec<Name>,
    /// The rights of its token, each as `ACTION PATTERN`.
    pub rights: Vec<String>,
    /// The messages that it accepts.
    pub accepts: Accepts,
    /// The variables that its program reads, by name. Skipped, because records had none at first: the ledger MUST store them
    /// beside the record.
    #[serde(skip)]
    pub environment: BTreeMap<String, String>,
    /// The bytes of its capability token; empty before it is issued.
    pub token: Vec<u8>,
    /// The bytes of its signed manifest; empty for an unsigned deployment.
    pub manifest: Vec<u8>,
    /// Its schedules and topics. This field and the next ones are stored like `environment`.
    #[serde(skip)]
    pub triggers: Triggers,
    /// Set if it has entities.
    #[serde(skip)]
    pub entities: Option<EntityTerms>,
    /// The agent ends its instance after so long without a message.
    #[serde(skip)]
    pub idle_after_ms: Option<u64>,
    /// The format of keys that its program has declared in its trial.
    #[serde(skip)]
    pub state_format: StateFormat,
    /// Whether it was rolled back as a canary: then only a rollback that names it chooses it.
    #[serde(skip)]
    pub is_rejected: bool,
    /// What it tells its callers about itself.
    #[serde(skip)]
    pub card: Card,
    /// `false` if Caxton 0.1 or 0.2 has deployed it. It then keeps their default limits: no journal, and no budget for a run.
    #[serde(skip)]
    pub has_current_defaults: bool,
}

/// What an agent tells its callers about itself. It has no effect on the messages that it accepts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Card {
    /// What it does, for people and models.
    pub description: Option<String>,
    /// The JSON Schema of its requests, as JSON.
    pub input_schema: Option<String>,
}

/// Stands for the program of a remote agent, which runs on its device. No stored program has this digest.
pub const REMOTE_PROGRAM: Digest = Digest([0xff; 32]);

impl Version {
    /// Whether its program runs on a device outside the cluster.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.program == REMOTE_PROGRAM
    }

    /// The program that the cluster stores for it.
    #[must_use]
    pub fn stored_program(&self) -> Option<Digest> {
        (!self.is_remote()).then_some(self.program)
    }
}

/// The messages that an agent accepts, as its deployer set it. Others are refused even if policies permit them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Accepts {
    /// Patterns of senders (`acme/*`, `operator:ann`); empty for all.
    pub senders: Vec<String>,
    /// Performatives; empty for all.
    pub performatives: Vec<Performative>,
    /// Rate limit for each sender: messages and seconds.
    pub rate: Option<(u32, u32)>,
    /// Whether messages of operators must be signed. Those of agents are authenticated by their runtimes.
    pub signed: bool,
}

/// Issues the capability tokens of agents and holds their keys.
pub trait TokenAuthority: Send + Sync + 'static {
    /// The bytes of a token for `agent`, held by [`TokenAuthority::key`], with the rights of the version, on behalf of
    /// its deployer.
    ///
    /// # Errors
    /// A right is invalid, or signing failed; as a text for the deployer.
    fn issue(&self, agent: &Address, version: &Version) -> Result<Vec<u8>, String>;

    /// The key with which the runtime holds the tokens of `agent`: always the same. It MUST leave the node only with the agent.
    fn key(&self, agent: &Address) -> HolderKey;
}
