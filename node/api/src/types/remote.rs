//! Remote agents: enrolment tokens, sessions and groups.

use serde::{Deserialize, Serialize};

use crate::whole;

/// An enrolment token to create.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewEnrollmentToken {
    /// Label of the token. It need not be unique, and is not the name of an agent.
    pub name: String,
    /// Tenant of the agents that enrol; absent: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The only name that may enrol. If that is a remote agent already, its key is replaced; it keeps its groups, and the settings
    /// that are not given here. Absent: any unused name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Groups of the agents, for use in policies; at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 16))]
    pub groups: Vec<String>,
    /// Rights of the agents, each to `send`, `model` or `tool` and within the rights of the caller. Absent: to send within
    /// the tenant. At most 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 32))]
    pub rights: Option<Vec<String>>,
    /// Services under which other agents of the tenant find the agents; at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub services: Vec<String>,
    /// Topics of the tenant to which the agents are subscribed; at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 64))]
    pub topics: Vec<String>,
    /// Interaction protocols that the node enforces for the agents: `request`, `query`, `contract-net`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<String>,
    /// Whether the agents have entities, whose messages a device handles at the same time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub entities: bool,
    /// Number of devices that can enrol; absent: 1.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 1, maximum = 100_000))]
    pub max_uses: Option<u64>,
    /// Lifetime in seconds, from a minute to 365 days; absent: 24 hours.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    #[cfg_attr(test, schema(minimum = 60, maximum = 31_536_000))]
    pub expires_in_s: Option<u64>,
    /// Make it independent of the caller's credential, which it otherwise cannot outlive. Needs `operator-admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting: bool,
}

/// A token with which devices enrol as remote agents.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EnrollmentToken {
    /// Id of the token. Not a secret.
    pub id: String,
    /// Label of the token.
    pub name: String,
    /// `active`, `used`, `expired` or `revoked`.
    pub state: String,
    /// Tenant of the agents that enrol.
    pub tenant: String,
    /// The only name that may enrol; absent: any unused name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Groups of the agents.
    pub groups: Vec<String>,
    /// Rights of the agents, each `ACTION PATTERN`.
    pub rights: Vec<String>,
    /// Services that the agents offer.
    pub services: Vec<String>,
    /// Topics to which the agents are subscribed.
    pub topics: Vec<String>,
    /// Interaction protocols that the node enforces for the agents.
    #[serde(default)]
    pub protocols: Vec<String>,
    /// Whether the agents have entities.
    #[serde(default)]
    pub entities: bool,
    /// Number of devices that have enrolled.
    pub uses: u64,
    /// Number of devices that can enrol in total.
    pub max_uses: u64,
    /// When the token was created.
    pub created_at: String,
    /// Who created the token.
    pub created_by: String,
    /// When the token expires.
    pub expires_at: String,
    /// The secret token, `cxe1.…`; only in the response that creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// `HOST:PORT` of the gateway of the node that created the token, unless it is off; only in that response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The gateways of all nodes; only in that response.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
}

/// The device of a remote agent. The fields of its enrolment are absent while it must enrol again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RemoteAgent {
    /// Whether a program on the device listens for messages.
    pub online: bool,
    /// Whether the agent is revoked.
    pub revoked: bool,
    /// When the device enrolled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrolled_at: Option<String>,
    /// Id of the token with which it enrolled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrollment_token: Option<String>,
    /// When its certificate expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<String>,
    /// SHA-256 of its public key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_fingerprint: Option<String>,
    /// Its IPv4 address in the tunnel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel_address: Option<String>,
    /// Groups of the agent.
    pub groups: Vec<String>,
}

/// A remote agent that was reinstated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Reinstated {
    /// `TENANT/AGENT`.
    pub agent: String,
    /// Whether the key of its device was forgotten: the device must enrol again, with a token for this agent.
    pub key_forgotten: bool,
}

/// The session of a remote agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Session {
    /// Id of the session.
    pub id: String,
    /// `TENANT/AGENT`.
    pub agent: String,
    /// Groups of the agent.
    pub groups: Vec<String>,
    /// The node that is its gateway.
    pub node: String,
    /// `active`; `suspended` after a missed heartbeat; `disconnected` while the device can still continue it.
    pub state: String,
    /// IP address and port of the device.
    pub address: String,
    /// When the session was opened.
    pub opened_at: String,
    /// Time since the last heartbeat.
    pub heartbeat_age_us: u64,
    /// Time that the last heartbeat took, from its challenge until the gateway had verified it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_us: Option<u64>,
    /// Round-trip time to the device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rtt_us: Option<u64>,
    /// What the device reports about itself.
    pub posture: Posture,
    /// Fingerprint of the device's certificate.
    pub certificate_fingerprint: String,
    /// The policy rule that permits the session.
    pub rule: String,
    /// IPv4 address of the device in the tunnel; absent without a tunnel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel_address: Option<String>,
    /// Networks behind the device.
    pub routes: Vec<String>,
    /// Open flows of the tunnel.
    pub flows: u64,
}

/// What a device reports about itself. These are claims, not proofs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Posture {
    /// Operating system.
    pub os: String,
    /// Version of the operating system.
    pub version: String,
    /// SHA-256 of the client's executable.
    pub client: String,
    /// Whether the disk is encrypted.
    pub disk_encrypted: bool,
    /// Whether the screen locks.
    pub screen_lock: bool,
}

/// Why a session is terminated, or an agent revoked.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Incident {
    /// Reason for the audit log, one line of at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_length = 200))]
    pub reason: Option<String>,
    /// Accepted for existing runbooks, and without effect: the action is always immediate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub immediate: bool,
}

/// The termination of all sessions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TerminateAll {
    /// Only the sessions of this tenant; absent: those of all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Reason for the audit log, one line of at most 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_length = 200))]
    pub reason: Option<String>,
    /// Accepted for existing runbooks, and without effect: the action is always immediate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub immediate: bool,
}

/// The result of a termination.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Terminated {
    /// Sessions that were open, on the nodes that answered.
    pub sessions: u64,
    /// Members that have closed the connections.
    pub effective_on: Vec<String>,
    /// Members that are down or have not confirmed in time; they close the connections when they learn of it.
    pub awaited: Vec<String>,
}

/// A group, for use in policies. It exists while it has a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Group {
    /// Name of the group.
    pub name: String,
    /// Its remote agents, each `TENANT/AGENT`.
    pub agents: Vec<String>,
    /// Its operators, without those whose groups come from a JSON Web Token.
    pub operators: Vec<String>,
}
