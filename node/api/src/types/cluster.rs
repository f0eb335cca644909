//! The cluster, its members and join tokens.

use serde::{Deserialize, Serialize};

use crate::whole;

/// The cluster, as seen by one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ClusterStatus {
    /// Name of the cluster.
    pub name: String,
    /// The node that reports this view.
    pub node: String,
    /// `healthy` (all members are alive and ready, a node leads, and the control group is complete), `degraded` (more than half of the members are alive), `minority` or `isolated`.
    pub state: String,
    /// Members in the roster, reachable or not.
    pub agreed: u64,
    /// Members that are alive, this node included.
    pub alive: u64,
    /// Members that are suspect.
    pub suspect: u64,
    /// Members that are down.
    pub down: u64,
    /// Members that are alive, but on which a health check fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_ready: Vec<String>,
    /// Further reasons why the cluster is not healthy: a cut link, a wrong clock, a local freeze, an audit log that cannot be written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Address at which other nodes connect to this one.
    pub mesh_address: String,
    /// SHA-256 of the root certificate of the mesh.
    pub ca_fingerprint: String,
    /// Whether this node leads the cluster, and so issues certificates.
    pub is_ca: bool,
    /// Nodes that decide for the cluster. With three of them the cluster survives the loss of any one.
    #[serde(default)]
    pub control_nodes: u64,
    /// The control node that leads. Absent during an election and without a majority: nothing can be changed then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Whether this node is drained: it accepts no new agents.
    pub is_draining: bool,
    /// Health of this node's own failure detector: 0 is healthy, 8 is worst.
    pub local_health: u32,
    /// Restarts of the gossip loop since the node started.
    pub gossip_restarts: u32,
    /// Peers refused since the node started.
    pub refused: u64,
    /// How many more nodes, whichever they are, can fail now without stopping a partition or the control group. Absent if one of
    /// them is stopped already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives: Option<u64>,
    /// The number of partitions.
    #[serde(default)]
    pub partitions: u64,
    /// Partitions whose agents do not run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions_without_leader: Vec<u64>,
    /// Partitions with a leader, and with a copy that is missing, behind or moving.
    #[serde(default)]
    pub partitions_degraded: u64,
    /// Whether a partition has lost its majority for good: see `POST /cluster/recovery`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_recovery: bool,
    /// Agents without copies, which stop with their node.
    #[serde(default)]
    pub pinned_agents: u64,
}

/// A member of the cluster, as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Member {
    /// Name of the member, as in its certificate.
    pub name: String,
    /// `alive`, `suspect`, `down` or `left`.
    pub state: String,
    /// Whether this is the node that reports this view.
    pub is_own: bool,
    /// Mesh address of the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Address of the management API. This and the following fields are reported by the member itself, except
    /// `is_control_node` and the last five.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Agents that run on the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<u64>,
    /// Load average over the last minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<String>,
    /// Version of Caxton.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its labels, each as `key=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    /// Of a member that is down: the agents that are pinned to it, and so do not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_agents: Option<u64>,
    /// Whether the member issues certificates.
    pub is_ca: bool,
    /// Whether the member is one of the nodes that decide for the cluster.
    #[serde(default)]
    pub is_control_node: bool,
    /// Whether the member is drained: it accepts no new agents.
    pub is_draining: bool,
    /// Names of the health checks that fail on the member.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_checks: Vec<String>,
    /// When the member's certificate expires: as presented on the connection, else as reported by the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<String>,
    /// Generation; each start of the member increases it.
    pub generation: u64,
    /// Incarnation: how often the member refuted a suspicion.
    pub incarnation: u32,
    /// Whether a connection to the member is open.
    pub is_connected: bool,
    /// Whether the member is reachable only through other members.
    pub is_relayed: bool,
}

/// A join token to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewJoinToken {
    /// Lifetime in seconds, from 60 to 2,592,000 (30 days); absent: 3,600.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 60, maximum = 2592000))]
    pub ttl_s: Option<u64>,
    /// Number of nodes that can join with the token, from 1 to 1,000; absent: 1.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000))]
    pub uses: Option<u64>,
    /// Host names by which clients call the nodes that join with the token. `{node}` stands for the name of each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 8))]
    pub hosts: Vec<String>,
    /// Make it independent of the caller's credential, which it otherwise cannot outlive. Needs `operator-admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// A join token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct JoinToken {
    /// Id of the token. Not a secret.
    pub id: String,
    /// When the token was created.
    pub created_at: String,
    /// When the token expires.
    pub expires_at: String,
    /// Number of nodes that can join with the token.
    pub uses: u32,
    /// Number of nodes that can still join.
    pub uses_left: u32,
    /// Who created the token.
    pub created_by: String,
    /// The secret token, only in the response that creates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A replicated group of agents.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Partition {
    /// Its number.
    pub id: u64,
    /// `healthy`; `degraded` if a copy is not current; `unavailable` without a leader; `lost` if it needs a recovery.
    pub state: String,
    /// The node that runs its agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The number of its agents.
    pub agents: u64,
    /// How many more of its nodes can fail; absent without a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives: Option<u64>,
    /// Its copies.
    pub copies: Vec<PartitionCopy>,
    /// The nodes and labels to which its copies are restricted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<String>,
}

/// A copy of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PartitionCopy {
    /// Its node.
    pub node: String,
    /// `leader`, `current`, `behind`, `unavailable` or `lost`.
    pub state: String,
}

/// The partitions that have begun again after the loss of their majority.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Recovery {
    /// Those that continue from their newest remaining copy.
    pub continued: Vec<u64>,
    /// Those without any remaining copy, whose agents must be restored from a backup.
    pub emptied: Vec<u64>,
}
