//! Requests to a policy engine, and its decisions: the interface between enforcement and whichever engine decides.
//!
//! Enforcement knows only [`Policies`]. A request carries every fact that a decision may depend on:
//! an engine looks nothing up, so that the same request has the same answer on every node.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{
    approval::{ApprovalTerms, CallFacts},
    id::{Address, Name, Principal, TenantId},
    right::{Action, Resource, Right},
};

/// Decides who may do what.
pub trait Policies: fmt::Debug + Send + Sync {
    /// Grows with each change of the policies; decisions are cached per epoch.
    fn epoch(&self) -> u64;

    /// Decides a request. An implementer MUST NOT permit a request that it failed to evaluate.
    fn decide(&self, request: &PolicyRequest) -> Ruling;

    /// Whether the decision may depend on the [`PolicyContext`], or on whether and which entities take part. An
    /// implementer MUST answer `true` if it may.
    fn looks_at_context(&self, request: &PolicyRequest) -> bool {
        let _any = request;
        true
    }

    /// Whether [`approval_terms`](Self::approval_terms) can return any. An implementer MUST define both or neither.
    fn has_approval_rules(&self) -> bool {
        false
    }

    /// The terms of the rules that hold `call` for any of `requests`, which differ only in their principals. An
    /// implementer MUST count a rule that it failed to evaluate.
    fn approval_terms(
        &self,
        _requests: &[PolicyRequest],
        _call: CallFacts<'_>,
    ) -> Option<ApprovalTerms> {
        None
    }
}

/// One request, to be decided by policies.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PolicyRequest {
    /// Who asks.
    pub principal: PolicyPrincipal,
    /// The action.
    pub action: PolicyAction,
    /// The resource it is done to.
    pub resource: PolicyResource,
    /// The circumstances.
    pub context: PolicyContext,
}

impl PolicyRequest {
    /// A request for a right at `now`, without further facts. `None` where policies have no such action or resource:
    /// rights over keys, secrets and tools are covered only by tokens. Callers deny what cannot be expressed.
    #[must_use]
    pub fn of(principal: &Principal, right: &Right, now: SystemTime) -> Option<Self> {
        Some(Self {
            principal: PolicyPrincipal::of(principal),
            action: PolicyAction::of(right.action)?,
            resource: PolicyResource::of(&right.resource)?,
            context: PolicyContext::at(now),
        })
    }
}

macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$word_doc:meta])* $word:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
        pub enum $name { $($(#[$word_doc])* $word,)+ }

        impl $name {
            /// Every one of them.
            pub const ALL: &'static [Self] = &[$(Self::$word,)+];

            /// The name in policies.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$word => $text,)+ }
            }

            /// The one with that name.
            #[must_use]
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.as_str() == word)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

words! {
    /// The actions of policies: a closed list, so that a misspelt action is an error and not a rule without effect.
    PolicyAction {
        /// Send a message.
        Send = "send",
        /// Create or change an agent.
        Deploy = "deploy",
        /// Start an agent.
        Start = "start",
        /// Stop an agent.
        Stop = "stop",
        /// Remove an agent.
        Remove = "remove",
        /// Suspend what an agent or tenant does, in an emergency.
        Freeze = "freeze",
        /// Deliver a dead letter again.
        Replay = "replay",
        /// Read a resource and its state.
        Read = "read",
        /// Read the log of a program.
        Logs = "logs",
        /// Read the trace of a message.
        Trace = "trace",
        /// Read the metrics of a node.
        Metrics = "metrics",
        /// Operate a node: actors, drains.
        Operate = "operate",
        /// Change policies.
        PolicyWrite = "policy-write",
        /// Create a token or a key.
        TokenCreate = "token-create",
        /// Revoke a token, a key or a certificate.
        Revoke = "revoke",
        /// Read the audit log.
        AuditRead = "audit-read",
        /// Replace a certificate or an authority.
        CertificateRotate = "certificate-rotate",
        /// Create, change and remove tenants.
        TenantAdmin = "tenant-admin",
        /// Create, change and remove operators and their roles.
        OperatorAdmin = "operator-admin",
        /// Change who is a member of the cluster.
        ClusterAdmin = "cluster-admin",
        /// Open the session of a remote agent on a node, or a flow through the tunnel to another remote agent.
        Connect = "connect",
        /// Read an agent's stored keys and their values.
        KvRead = "kv-read",
        /// Set and delete an agent's stored keys.
        KvWrite = "kv-write",
        /// Read the contents of messages in traces.
        ContentRead = "content-read",
        /// Add a secret, model, tool or webhook.
        Register = "register",
        /// Change or remove one.
        Configure = "configure",
        /// Use a secret, model or tool, or let an agent use it.
        Execute = "execute",
        /// Read the value of a secret, or let an agent read it.
        SecretRead = "secret-read",
        /// Send HTTP requests to a server, or let an agent send them.
        Fetch = "fetch",
        /// Announce a network behind a remote agent.
        Route = "route",
        /// Change which agents are in a group.
        GroupAdmin = "group-admin",
        /// Read the content of an agent's held calls, and approve or refuse them.
        Approve = "approve",
    }
}

impl PolicyAction {
    /// Groups of actions, which policies and scopes name as they name an action.
    pub const GROUPS: &[(&str, &[Self])] = &[
        (
            "manage",
            &[Self::Deploy, Self::Start, Self::Stop, Self::Remove],
        ),
        (
            "observe",
            &[Self::Read, Self::Logs, Self::Trace, Self::Metrics],
        ),
        (
            "run",
            &[Self::Start, Self::Stop, Self::Replay, Self::Operate],
        ),
        (
            "secure",
            &[
                Self::PolicyWrite,
                Self::TokenCreate,
                Self::Revoke,
                Self::CertificateRotate,
            ],
        ),
        (
            "administer",
            &[Self::TenantAdmin, Self::OperatorAdmin, Self::ClusterAdmin],
        ),
    ];

    /// The policy action for the action of a right, if there is one.
    #[must_use]
    pub const fn of(action: Action) -> Option<Self> {
        match action {
            Action::Send => Some(Self::Send),
            Action::Deploy => Some(Self::Deploy),
            Action::Read => Some(Self::Read),
            Action::Operate => Some(Self::Operate),
            Action::Trace => Some(Self::Trace),
            Action::Issue => Some(Self::TokenCreate),
            Action::Kv
            | Action::Secret
            | Action::Tool
            | Action::Http
            | Action::Model
            | Action::Database => None,
        }
    }
}

words! {
    /// A role of an operator, in one tenant or in all.
    Role {
        /// Everything.
        Administrator = "administrator",
        /// Manages a tenant's agents, its tokens and its operators.
        ProjectManager = "project-manager",
        /// Deploys and changes agents.
        AgentDesigner = "agent-designer",
        /// Keeps agents running.
        Operator = "operator",
        /// Reads only.
        Viewer = "viewer",
    }
}

words! {
    /// The kinds of resources through which a tenant reaches, or is reached from, outside the cluster.
    ExternalKind {
        /// A credential.
        Secret = "secret",
        /// A language model.
        Model = "model",
        /// A server of tools.
        Tool = "tool",
        /// A webhook.
        Hook = "hook",
        /// An HTTP server.
        Origin = "origin",
        /// PostgreSQL or Redis.
        Database = "database",
    }
}

/// The authenticated name of a principal.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum PrincipalId {
    /// A tenant's agent, or one of its entities.
    Agent(Address),
    /// A human or machine that manages.
    Operator(Name),
    /// A service, by the name of its key.
    ApiKey(Name),
    /// The runtime itself.
    Node,
}

/// A principal with its roles, groups and attributes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PolicyPrincipal {
    /// Their name.
    pub id: PrincipalId,
    /// The operator who owns the agent or the key.
    pub owner: Option<Name>,
    /// Their groups, roles and attributes; shared, because they change seldom.
    pub facts: Arc<PrincipalFacts>,
}

/// Facts about a principal, from an identity provider or the access state.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct PrincipalFacts {
    /// The tenant an operator or a key belongs to. An agent's is its address's.
    pub tenant: Option<TenantId>,
    /// Groups, nested ones included.
    pub groups: BTreeSet<Arc<str>>,
    /// Roles in every tenant and over the cluster itself.
    pub roles: BTreeSet<Role>,
    /// Roles in one tenant.
    pub tenant_roles: BTreeSet<(Role, TenantId)>,
    /// Further attributes, such as `department` or `clearance`.
    pub attributes: BTreeMap<Arc<str>, Arc<str>>,
}

impl PolicyPrincipal {
    /// A principal without further facts.
    #[must_use]
    pub fn new(id: PrincipalId) -> Self {
        Self {
            id,
            owner: None,
            facts: Arc::default(),
        }
    }

    /// The principal of a message or right.
    #[must_use]
    pub fn of(principal: &Principal) -> Self {
        Self::new(match principal {
            Principal::Agent(address) => PrincipalId::Agent(address.clone()),
            Principal::Operator(name) => PrincipalId::Operator(name.clone()),
            Principal::Node => PrincipalId::Node,
        })
    }

    /// The tenant it belongs to.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantId> {
        match &self.id {
            PrincipalId::Agent(address) => Some(&address.tenant),
            _ => self.facts.tenant.as_ref(),
        }
    }
}

/// A resource, by kind and name.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ResourceId {
    /// One agent or entity.
    Agent(Address),
    /// All of a tenant.
    Tenant(TenantId),
    /// A node; `None` is the one that is asked.
    Node(Option<Name>),
    /// The cluster as a whole.
    Cluster,
    /// A policy document.
    Policy(Name),
    /// A token, by its id.
    Token(Arc<str>),
    /// The audit log.
    AuditLog,
    /// A certificate, by its serial number.
    Certificate(Arc<str>),
    /// An operator: their account, or a request that waits for an answer.
    Operator(Name),
    /// A key of a service.
    ApiKey(Name),
    /// The deployment of an agent.
    Deployment(Address),
    /// A message of a tenant, by its id.
    Message(TenantId, Arc<str>),
    /// A secret, model, tool or webhook of a tenant by its name, or a server that the tenant calls by its origin.
    External(ExternalKind, TenantId, Arc<str>),
    /// A group of agents.
    Group(Name),
}

/// A resource with its tenant and owner.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PolicyResource {
    /// Its kind and name.
    pub id: ResourceId,
    /// The tenant of a policy, token, log, certificate, operator or key that belongs to one.
    pub of_tenant: Option<TenantId>,
    /// The operator who owns it.
    pub owner: Option<Name>,
}

impl PolicyResource {
    /// A resource without further facts.
    #[must_use]
    pub const fn new(id: ResourceId) -> Self {
        Self {
            id,
            of_tenant: None,
            owner: None,
        }
    }

    /// The policy resource for the resource of a right, if there is one.
    #[must_use]
    pub fn of(resource: &Resource) -> Option<Self> {
        Some(Self::new(match resource {
            Resource::Agent(address) => ResourceId::Agent(address.clone()),
            Resource::Tenant(tenant) => ResourceId::Tenant(tenant.clone()),
            Resource::Operator(name) => ResourceId::Operator(name.clone()),
            Resource::Node => ResourceId::Node(None),
            Resource::Cluster => ResourceId::Cluster,
            Resource::Thing(..) | Resource::Url(_) => return None,
        }))
    }

    /// The tenant that it belongs to.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantId> {
        match &self.id {
            ResourceId::Agent(address) | ResourceId::Deployment(address) => Some(&address.tenant),
            ResourceId::Tenant(tenant)
            | ResourceId::Message(tenant, _)
            | ResourceId::External(_, tenant, _) => Some(tenant),
            // Nodes, groups and the cluster serve all tenants: a role in one tenant must not cover them.
            ResourceId::Node(_) | ResourceId::Group(_) | ResourceId::Cluster => None,
            _ => self.of_tenant.as_ref(),
        }
    }
}

/// The circumstances of a request. Unknown facts are `None`; each policy decides what follows from that.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct PolicyContext {
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The device that the request came from.
    pub device: Option<Device>,
    /// The address the request came from.
    pub address: Option<IpAddr>,
    /// 0 (none) to 100.
    pub risk: Option<u8>,
    /// How the content is classified.
    pub classification: Option<Arc<str>>,
    /// The performative of a message.
    pub performative: Option<Arc<str>>,
    /// Bytes of content.
    pub size_bytes: Option<u32>,
    /// The destination of a connection.
    pub destination: Option<Destination>,
    /// The network that a remote agent announces: its address and the length of its prefix.
    pub network: Option<(IpAddr, u8)>,
}

/// A device, as its agent reports it: a claim, not a proof.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Device {
    /// Its operating system.
    pub os: Arc<str>,
    /// The result of its posture check, such as `compliant`.
    pub posture: Arc<str>,
    /// The version of its operating system.
    pub version: Arc<str>,
    /// The hash of the client that it runs.
    pub client: Arc<str>,
    /// Whether its disk is encrypted.
    pub disk_encrypted: bool,
    /// Whether its screen locks.
    pub screen_lock: bool,
}

/// The far end of a connection.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Destination {
    /// Its address.
    pub address: IpAddr,
    /// Its port; 0 for `icmp`.
    pub port: u16,
    /// `tcp`, `udp` or `icmp`.
    pub protocol: Arc<str>,
}

impl PolicyContext {
    /// Only the time. Times before 1970 or beyond the range are clamped.
    #[must_use]
    pub fn at(now: SystemTime) -> Self {
        let now_ms = now.duration_since(UNIX_EPOCH).map_or(0, |since| {
            i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
        });
        Self {
            now_ms,
            ..Self::default()
        }
    }
}

/// The name of a policy: `document/rule`.
pub type RuleName = Arc<str>;

/// The decision of a policy engine.
///
/// Its `Debug` and [`told`](Self::told) name policies and are only for those who may read them; everyone else gets
/// [`public`](Self::public).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ruling {
    /// Permitted by these rules, and forbidden by none.
    Permit(Arc<[RuleName]>),
    /// Forbidden by these rules.
    Forbidden(Arc<[RuleName]>),
    /// No rule permits the request.
    NoRule,
    /// These rules could not be evaluated, so the request is denied.
    Undecided(Arc<[RuleName]>),
}

impl Ruling {
    /// Whether the request is permitted.
    #[must_use]
    pub const fn is_permit(&self) -> bool {
        matches!(self, Self::Permit(_))
    }

    /// The rules that determined the decision, sorted by name.
    #[must_use]
    pub fn rules(&self) -> &[RuleName] {
        match self {
            Self::Permit(rules) | Self::Forbidden(rules) | Self::Undecided(rules) => rules,
            Self::NoRule => &[],
        }
    }

    /// The decision for any caller: it reveals nothing about rules.
    #[must_use]
    pub const fn public(&self) -> &'static str {
        if self.is_permit() {
            "permitted"
        } else {
            "not permitted"
        }
    }

    /// The decision with the names of rules: for logs, the audit log and callers who may read policies.
    #[must_use]
    pub fn public_text(&self) -> String {
        let why = match self {
            Self::Permit(_) => "permitted by",
            Self::Forbidden(_) => "forbidden by",
            Self::NoRule => return "no rule permits this request".to_owned(),
            Self::Undecided(_) => "denied because these rules could not be evaluated:",
        };
        format!("{why} {}", self.rules().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_ruling_names_no_rule() {
        let rules: Arc<[RuleName]> = ["secret/rule".into()].into();
        let refusals = [
            Ruling::Forbidden(Arc::clone(&rules)),
            Ruling::Undecided(Arc::clone(&rules)),
            Ruling::NoRule,
        ];
        for refusal in refusals {
            assert_eq!(refusal.public(), "not permitted");
        }
        assert!(
            Ruling::Forbidden(rules)
                .public_text()
                .contains("secret/rule")
        );
    }

    #[test]
    fn every_policy_word_round_trips() {
        for action in PolicyAction::ALL {
            assert_eq!(PolicyAction::from_word(action.as_str()), Some(*action));
        }
        for role in Role::ALL {
            assert_eq!(Role::from_word(role.as_str()), Some(*role));
        }
        assert_eq!(PolicyAction::from_word("Send"), None);
    }
}
