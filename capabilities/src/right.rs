//! A right: an action on a resource, as a request asks for it. What a token grants is a [`Grant`](crate::grant::Grant).

use std::{fmt, str::FromStr, sync::Arc};

use crate::{
    id::{Address, ENTITY_BYTES_MAX, Principal, TenantId},
    url::{HttpTarget, ParseUrlError},
};

/// Longest name of a key, secret or tool, in bytes: 32 rights with such names are 6 KiB of a token.
pub const THING_BYTES_MAX: usize = 128;

/// The actions of rights.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Action {
    /// Send a message to an agent.
    Send,
    /// Create, change, start, stop or remove an agent.
    Deploy,
    /// Read an agent's state, logs, messages and traces.
    Read,
    /// Operate the node: actors, dead letters, metrics.
    Operate,
    /// Use the stored keys and values of an agent.
    Kv,
    /// Read a secret.
    Secret,
    /// Call a tool.
    Tool,
    /// Follow messages from hop to hop.
    Trace,
    /// Request tokens.
    Issue,
    /// Send an HTTP request.
    Http,
    /// Call a language model.
    Model,
    /// Call a database.
    Database,
}

impl Action {
    /// Every action.
    pub const ALL: [Self; 12] = [
        Self::Send,
        Self::Deploy,
        Self::Read,
        Self::Operate,
        Self::Kv,
        Self::Secret,
        Self::Tool,
        Self::Trace,
        Self::Issue,
        Self::Http,
        Self::Model,
        Self::Database,
    ];

    /// The name in tokens, policies and traces.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Deploy => "deploy",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Kv => "kv",
            Self::Secret => "secret",
            Self::Tool => "tool",
            Self::Trace => "trace",
            Self::Issue => "issue",
            Self::Http => "http",
            Self::Model => "model",
            Self::Database => "database",
        }
    }
}

/// An invalid right, pattern or name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseRightError {
    /// Unknown action.
    #[error(
        "unknown action; expected one of send, deploy, read, operate, kv, secret, tool, trace, issue, http, model, database"
    )]
    Action,
    /// An invalid name of a key, secret or tool.
    #[error(
        "the name of a key, secret or tool has 1 to {THING_BYTES_MAX} printable ASCII characters without space and `*`"
    )]
    Thing,
    /// Not a pattern of resources.
    #[error(
        "a pattern is `*`, `cluster`, `node`, `operator:name`, `tenant/*`, `tenant/agent`, `tenant/agent/ID`, `tenant#thing` or `tenant#prefix*`"
    )]
    Pattern,
    /// An invalid id of an entity.
    #[error(
        "the id of an entity has 1 to {ENTITY_BYTES_MAX} bytes, no control characters, no white space at its start or end, and is not `*`: `tenant/agent` covers all entities"
    )]
    Entity,
    /// Not an action and a pattern.
    #[error("a right is an action, a space and a pattern, such as `send acme/*`")]
    Right,
    /// Not a pattern of URLs.
    #[error(transparent)]
    Url(#[from] ParseUrlError),
}

impl FromStr for Action {
    type Err = ParseRightError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = Self::ALL.into_iter();
        all.find(|action| action.as_str() == text)
            .ok_or(ParseRightError::Action)
    }
}

/// The name of a key, secret or tool: 1 to 128 printable ASCII characters, no space, no `*`.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct ThingName(Arc<str>);

impl ThingName {
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `text` could be the beginning of a name.
    pub(crate) fn may_begin(text: &str) -> bool {
        let plain = |byte: u8| byte.is_ascii_graphic() && byte != b'*';
        text.len() <= THING_BYTES_MAX && text.bytes().all(plain)
    }
}

impl FromStr for ThingName {
    type Err = ParseRightError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !text.is_empty() && Self::may_begin(text) {
            Ok(Self(text.into()))
        } else {
            Err(ParseRightError::Thing)
        }
    }
}

impl fmt::Display for ThingName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The resource that an action is done to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Resource {
    /// One agent or entity.
    Agent(Address),
    /// All of a tenant.
    Tenant(TenantId),
    /// A waiting request of an operator: the receiver of an agent's answer.
    Operator(crate::id::Name),
    /// The node.
    Node,
    /// The cluster: its members, its authority, its policies.
    Cluster,
    /// A key, secret, tool or model of a tenant; the action says which. If its name is not a valid
    /// [`ThingName`], the request names [`Resource::Tenant`] instead.
    Thing(TenantId, ThingName),
    /// An HTTP request.
    Url(Arc<HttpTarget>),
}

impl Resource {
    /// The resource of a message to `receiver`.
    #[must_use]
    pub fn of(receiver: &Principal) -> Self {
        match receiver {
            Principal::Agent(address) => Self::Agent(address.clone()),
            Principal::Operator(name) => Self::Operator(name.clone()),
            Principal::Node => Self::Node,
        }
    }

    /// The tenant that owns it, if any.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Agent(address) => Some(&address.tenant),
            Self::Tenant(tenant) | Self::Thing(tenant, _) => Some(tenant),
            Self::Operator(_) | Self::Node | Self::Cluster | Self::Url(_) => None,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(address) => address.fmt(f),
            Self::Tenant(tenant) => write!(f, "{tenant}/*"),
            Self::Operator(name) => write!(f, "operator:{name}"),
            Self::Node => f.write_str("node"),
            Self::Cluster => f.write_str("cluster"),
            Self::Thing(tenant, name) => write!(f, "{tenant}#{name}"),
            Self::Url(target) => target.fmt(f),
        }
    }
}

/// An action on a resource.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Right {
    /// The action.
    pub action: Action,
    /// The resource.
    pub resource: Resource,
}

impl Right {
    /// The right to send to `receiver`.
    #[must_use]
    pub fn send(receiver: &Principal) -> Self {
        Self {
            action: Action::Send,
            resource: Resource::of(receiver),
        }
    }

    /// Any other right.
    #[must_use]
    pub const fn new(action: Action, resource: Resource) -> Self {
        Self { action, resource }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.action.as_str(), self.resource)
    }
}
