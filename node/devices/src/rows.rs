//! The rows of remote agents in the replicated state. Only the leader writes them; each is a format byte and postcard.
//!
//! Revocations of agents are in the access state.

use std::{collections::BTreeSet, net::Ipv4Addr};

use caxton_actors::envelope::Protocol;
use caxton_capabilities::{Address, AgentId, Name, SessionId, TenantId, Topic};
use caxton_metadata::ControlState;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

mod stored_token;

use stored_token::StoredToken;

const FORMAT: u8 = 1;

pub(crate) const TOKENS: &str = "remote/tokens/";
pub(crate) const ENROLMENTS: &str = "remote/agents/";
pub(crate) const TERMINATED: &str = "remote/terminated/";
/// All certificates of the intermediate that came with the newest root, also those by earlier roots. Nodes drop these with the roots.
pub(crate) const CROSS_SIGNED: &str = "remote/cross-signed";
/// The last tunnel address that was assigned, and how many were. It exists once the cluster has had an enrolment token.
pub(crate) const LAST_ADDRESS: &str = "remote/last-address";

pub(crate) fn encode(value: &impl Serialize) -> Option<Vec<u8>> {
    Some(postcard::to_vec(&(FORMAT, value)).expect("texts, numbers and lists have an encoding"))
}

/// SECURITY: a row that cannot be read permits nothing.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}

/// A row, and the condition that it is unchanged.
pub(crate) fn read<T: DeserializeOwned>(
    control: &ControlState,
    name: String,
) -> (Option<T>, (String, u64)) {
    let row = control.get(&name);
    (
        row.as_ref().and_then(|row| decode(&row.bytes)),
        (name, row.map_or(0, |row| row.revision)),
    )
}

/// The rows under a prefix, by the rest of their names.
pub(crate) fn list<T: DeserializeOwned>(control: &ControlState, prefix: &str) -> Vec<(String, T)> {
    let rows = control.list(prefix).into_iter();
    rows.filter_map(|(name, row)| {
        Some((name.strip_prefix(prefix)?.to_owned(), decode(&row.bytes)?))
    })
    .collect()
}

/// What an enrolment gives an agent in place of a deployment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AgentSettings {
    pub rights: Vec<String>,
    pub services: Vec<Name>,
    pub topics: BTreeSet<Topic>,
    pub protocols: Vec<Protocol>,
    pub has_entities: bool,
}

/// What an enrolment token permits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenTerms {
    /// A label for operators.
    pub name: Name,
    pub tenant: TenantId,
    /// The only name that it enrols, whose key it may replace. Without one: any unused name.
    pub agent: Option<Name>,
    pub groups: BTreeSet<Name>,
    /// Those that its `agent` had when the token was created.
    pub former_groups: BTreeSet<Name>,
    pub settings: AgentSettings,
    pub uses_max: u32,
    pub expires_ms: u64,
    pub created_ms: u64,
    pub created_by: Name,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredToken", into = "StoredToken")]
pub struct TokenRow {
    pub terms: TokenTerms,
    pub uses: u32,
    pub is_revoked: bool,
    pub(crate) hash: [u8; 32],
    pub(crate) root: [u8; 32],
}

/// The key of a remote agent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Enrolment {
    /// The fingerprint of the public key.
    pub key: [u8; 32],
    /// The id of the token.
    pub token: String,
    pub enrolled_ms: u64,
    /// When its last certificate expires.
    pub expires_ms: u64,
    pub tunnel_address: Ipv4Addr,
    /// SECURITY: the key is valid only for this agent, not for a later one of its name. `None` until the enrolment is complete.
    pub(crate) agent: Option<AgentId>,
}

pub(crate) fn enrolment_name(agent: &Address) -> String {
    format!("{ENROLMENTS}{agent}")
}

/// Sessions that an operator terminates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    All,
    Tenant(TenantId),
    Session(SessionId),
}

impl Scope {
    pub(crate) fn row_name(&self) -> String {
        match self {
            Self::All => format!("{TERMINATED}all"),
            Self::Tenant(tenant) => format!("{TERMINATED}tenant/{tenant}"),
            Self::Session(session) => format!("{TERMINATED}session/{session}"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Termination {
    /// Ends the sessions that were opened under a lower number. It is at least the time in milliseconds, so that it also grows across
    /// a restore.
    pub(crate) number: u64,
    pub(crate) by: String,
    pub(crate) reason: String,
}

/// An open session, as its home stores it with the agent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SessionRecord {
    pub(crate) session: SessionId,
    pub(crate) opened_ms: u64,
    /// The numbers of the last terminations of all sessions and of the tenant's, when it was opened.
    pub(crate) terminations: [u64; 2],
    pub(crate) origin: Origin,
}

/// The connection of a session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) node: Name,
    pub(crate) connection: u64,
    pub(crate) address: std::net::SocketAddr,
    pub(crate) heartbeat_interval: std::time::Duration,
}
