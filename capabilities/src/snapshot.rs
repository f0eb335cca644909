//! Operators, revocations, blocks, quotas and issuers: the facts that decisions depend on besides policies.
//!
//! Immutable and numbered: a change is a new [`AccessSnapshot`] with a higher epoch, published as a whole. It shares
//! what has not changed with the one before it.

use std::sync::Arc;

use crate::{
    class::AgentClass,
    id::{Address, Name, Principal, TenantId},
    issuers::{Issuers, Revoked},
    reason::Reason,
    request::{
        PolicyAction, PolicyPrincipal, PolicyRequest, PrincipalFacts, PrincipalId, ResourceId,
    },
    right::{Action, Resource, Right},
    shared::{SharedMap, SharedSet},
};

/// What a tenant may use at most on one node; where a quota is `None`, only the node's own limits apply.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Quota {
    /// Agents.
    pub agents: Option<u64>,
    /// Memory limits of its agents together.
    pub memory_bytes: Option<u64>,
    /// Bytes of messages in flight.
    pub in_flight_bytes: Option<u64>,
    /// Keys and values of its agents together.
    pub storage_bytes: Option<u64>,
    /// Messages to its agents in a second.
    pub messages_per_s: Option<u64>,
    /// Processor time of its programs in a second, in milliseconds.
    pub cpu_ms_per_s: Option<u64>,
}

/// The facts about all operators, agents, tenants, issuers and tokens.
#[derive(Clone, Debug)]
pub struct AccessSnapshot {
    /// Grows with each change.
    pub epoch: u64,
    /// Roles and groups of operators. An operator who is not listed has none.
    pub operators: SharedMap<Name, Arc<PrincipalFacts>>,
    /// Groups of agents, and so of their entities. An agent that is not listed has none.
    pub agents: SharedMap<Address, Arc<PrincipalFacts>>,
    /// The classes that agents were given.
    pub classes: SharedMap<Address, AgentClass>,
    /// Revoked operators.
    pub revoked_operators: SharedSet<Name>,
    /// Revoked agents and entities, which neither send nor receive.
    pub revoked_agents: SharedSet<Address>,
    /// Revoked versions of agents, which do not run.
    pub revoked_versions: SharedSet<(Address, u64)>,
    /// Blocked tenants, whose agents neither run, send nor receive.
    pub blocked_tenants: SharedSet<TenantId>,
    /// Quotas, by tenant.
    pub quotas: SharedMap<TenantId, Quota>,
    /// Whether the programs of all tenants are frozen.
    pub is_frozen: bool,
    /// The issuers whose tokens are valid.
    pub issuers: Issuers,
    /// Revoked tokens and keys.
    pub revoked: Revoked,
}

impl AccessSnapshot {
    /// The standing of a new cluster, in which only the issuers are known.
    #[must_use]
    pub fn new(issuers: Issuers) -> Self {
        Self {
            epoch: 1,
            operators: SharedMap::default(),
            agents: SharedMap::default(),
            classes: SharedMap::default(),
            revoked_operators: SharedSet::default(),
            revoked_agents: SharedSet::default(),
            revoked_versions: SharedSet::default(),
            blocked_tenants: SharedSet::default(),
            quotas: SharedMap::default(),
            is_frozen: false,
            issuers,
            revoked: Revoked::default(),
        }
    }

    /// What a tenant may use at most.
    #[must_use]
    pub fn quota(&self, tenant: &TenantId) -> Quota {
        self.quotas.get(tenant).copied().unwrap_or_default()
    }

    /// The principal, with its roles, groups and attributes.
    #[must_use]
    pub fn principal(&self, principal: &Principal) -> PolicyPrincipal {
        let mut asking = PolicyPrincipal::of(principal);
        let facts = match principal {
            Principal::Operator(name) => self.operators.get(name),
            Principal::Agent(address) => self.agents.get(&*address.without_entity()),
            Principal::Node => None,
        };
        if let Some(facts) = facts {
            asking.facts = Arc::clone(facts);
        }
        asking
    }

    /// Why the program of an agent or entity must not run now, whatever was permitted before; `None` if it may.
    #[must_use]
    pub fn stops(&self, agent: &Address, version: u64) -> Option<Reason> {
        if self.is_frozen {
            return Some(Reason::Frozen);
        }
        let revoked = &self.revoked_versions;
        if !revoked.is_empty() && revoked.contains(&(agent.without_entity().into_owned(), version))
        {
            return Some(Reason::VersionRevoked);
        }
        self.refuses_agent(agent)
    }

    /// The first version number of `agent` from `number` on that is not revoked.
    #[must_use]
    pub fn unrevoked_number(&self, agent: &Address, number: u64) -> u64 {
        let mut free = number;
        for (of, revoked) in self.revoked_versions.range((agent.clone(), number)..) {
            if of != agent || *revoked != free {
                break;
            }
            free = free.saturating_add(1);
        }
        free
    }

    /// Why `principal` is denied everything; `None` if policies decide.
    #[must_use]
    pub fn refuses(&self, principal: &PrincipalId) -> Option<Reason> {
        match principal {
            PrincipalId::Operator(name) if self.revoked_operators.contains(name) => {
                Some(Reason::OperatorRevoked)
            }
            PrincipalId::Agent(address) => self.refuses_agent(address),
            PrincipalId::Operator(_) | PrincipalId::ApiKey(_) | PrincipalId::Node => None,
        }
    }

    fn refuses_agent(&self, address: &Address) -> Option<Reason> {
        if self.blocked_tenants.contains(&address.tenant) {
            return Some(Reason::TenantBlocked);
        }
        if self.revoked_agents.contains(&*address.without_entity()) {
            return Some(Reason::AgentRevoked);
        }
        self.is_revoked_entity(address)
            .then_some(Reason::EntityRevoked)
    }

    /// Whether `address` is that of an entity with a revocation of its own.
    #[must_use]
    pub fn is_revoked_entity(&self, address: &Address) -> bool {
        address.entity.is_some() && self.revoked_agents.contains(address)
    }

    /// Why a right is denied to everyone now; `None` if policies decide.
    pub(crate) fn refuses_right(&self, right: &Right) -> Option<Reason> {
        match (&right.resource, right.action) {
            (Resource::Agent(address), Action::Send | Action::Deploy) => {
                self.refuses_agent(address)
            }
            _ => None,
        }
    }

    /// The same for a request of an operator. Reading and revoking stay possible: they are needed to resolve a block.
    pub(crate) fn refuses_request(&self, request: &PolicyRequest) -> Option<Reason> {
        let runs = matches!(request.action, PolicyAction::Deploy | PolicyAction::Start);
        if self.is_frozen && runs {
            return Some(Reason::Frozen);
        }
        let moves = runs || matches!(request.action, PolicyAction::Send | PolicyAction::Replay);
        match &request.resource.id {
            ResourceId::Agent(address) | ResourceId::Deployment(address) if moves => {
                self.refuses_agent(address)
            }
            _ => None,
        }
    }
}
