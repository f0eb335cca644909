//! Addresses of agents, and the principals that send and receive messages.

use std::{borrow::Cow, fmt, str::FromStr};

use super::{EntityId, Name, ParseNameError, Shard, TenantId};

/// The address of an agent, `tenant/agent`, or of one of its entities, `tenant/agent/ID`.
///
/// SECURITY: `parse` and [`Self::parse_in`] refuse an entity, so that a request about one never acts on its whole agent. Code that
/// handles entities calls [`Self::parse_actor`].
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// The tenant that owns the agent.
    pub tenant: TenantId,
    /// The agent's name.
    pub agent: Name,
    /// The id of the entity; `None` for the agent itself.
    pub entity: Option<EntityId>,
    /// Set, without `entity`, in the address under which nodes store a shard: `tenant/agent#3`. No message has such an address.
    pub shard: Option<Shard>,
}

impl Address {
    /// Joins a tenant and a name.
    #[must_use]
    pub fn new(tenant: TenantId, agent: Name) -> Self {
        Self {
            tenant,
            agent,
            entity: None,
            shard: None,
        }
    }

    /// The address of an entity of this agent.
    #[must_use]
    pub fn with_entity(&self, entity: EntityId) -> Self {
        Self {
            entity: Some(entity),
            ..Self::new(self.tenant.clone(), self.agent.clone())
        }
    }

    /// The address of a shard of this agent.
    #[must_use]
    pub fn with_shard(&self, shard: Shard) -> Self {
        Self {
            shard: Some(shard),
            ..Self::new(self.tenant.clone(), self.agent.clone())
        }
    }

    /// The addresses of all of them.
    pub fn shards(&self) -> impl Iterator<Item = Self> + Clone {
        Shard::all().map(|shard| self.with_shard(shard))
    }

    /// The unit of placement, which has a record in a ledger and an entry in the directory: the shard of an entity, and otherwise this
    /// address.
    #[must_use]
    pub fn unit(&self) -> Cow<'_, Self> {
        match &self.entity {
            Some(id) => Cow::Owned(self.with_shard(Shard::of(id))),
            None => Cow::Borrowed(self),
        }
    }

    /// Reads `tenant/agent` or `tenant/agent#3`.
    ///
    /// # Errors
    /// The text has neither form, or a part of it is invalid.
    pub fn parse_unit(text: &str) -> Result<Self, ParseNameError> {
        match text.split_once('#') {
            Some((agent, shard)) => Ok(agent.parse::<Self>()?.with_shard(shard.parse()?)),
            None => text.parse(),
        }
    }

    /// The address of the agent itself, also for a shard.
    #[must_use]
    pub fn without_entity(&self) -> Cow<'_, Self> {
        if self.entity.is_none() && self.shard.is_none() {
            return Cow::Borrowed(self);
        }
        Cow::Owned(Self::new(self.tenant.clone(), self.agent.clone()))
    }

    /// Whether `other` is this address, or that of an entity of this agent.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.agent == other.agent
            && self.tenant == other.tenant
            && (self.entity.is_none() || self.entity == other.entity)
    }

    /// Reads `tenant/agent` or `tenant/agent/ID`. The id can contain slashes.
    ///
    /// # Errors
    /// The text has neither form, or a part of it is invalid.
    pub fn parse_actor(text: &str) -> Result<Self, ParseNameError> {
        let (tenant, rest) = text.split_once('/').ok_or(ParseNameError::Address)?;
        let (agent, entity) = rest
            .split_once('/')
            .map_or((rest, None), |(agent, id)| (agent, Some(id)));
        Ok(Self {
            tenant: tenant.parse()?,
            agent: agent.parse()?,
            entity: entity.map(str::parse).transpose()?,
            shard: None,
        })
    }

    /// The same, or `agent` (of `home`).
    ///
    /// # Errors
    /// The text has none of these forms, or a part of it is invalid.
    pub fn parse_actor_in(home: &TenantId, text: &str) -> Result<Self, ParseNameError> {
        if text.contains('/') {
            Self::parse_actor(text)
        } else {
            Self::parse_in(home, text)
        }
    }

    /// Reads `agent` (of `home`) or `tenant/agent`.
    ///
    /// # Errors
    /// The text has neither form, or a name in it is invalid.
    pub fn parse_in(home: &TenantId, text: &str) -> Result<Self, ParseNameError> {
        if text.contains('/') {
            text.parse()
        } else {
            Ok(Self::new(home.clone(), text.parse()?))
        }
    }
}

impl FromStr for Address {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (tenant, agent) = text.split_once('/').ok_or(ParseNameError::Address)?;
        if agent.contains('/') {
            return Err(ParseNameError::Address);
        }
        Ok(Self::new(tenant.parse()?, agent.parse()?))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.agent)?;
        self.shard
            .iter()
            .try_for_each(|shard| write!(f, "#{shard}"))?;
        self.entity.iter().try_for_each(|id| write!(f, "/{id}"))
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A principal: an agent, an operator, or the node's own runtime.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Principal {
    /// A tenant's agent.
    Agent(Address),
    /// A human or machine that manages.
    Operator(Name),
    /// The runtime itself, which answers `refuse` and `failure` where an agent cannot.
    Node,
}

impl Principal {
    /// Reads what [`Display`](fmt::Display) writes; a bare name is an agent of `home`.
    ///
    /// # Errors
    /// The text is not a principal.
    pub fn parse_in(home: &TenantId, text: &str) -> Result<Self, ParseNameError> {
        if text == "node" || text.starts_with("operator:") {
            text.parse()
        } else {
            Address::parse_actor_in(home, text).map(Self::Agent)
        }
    }

    /// Whether `other` is this principal, or an entity of this agent.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Agent(mine), Self::Agent(address)) => mine.covers(address),
            _ => self == other,
        }
    }

    /// The agent of an entity, and any other principal as it is.
    #[must_use]
    pub fn without_entity(&self) -> Cow<'_, Self> {
        match self.as_agent().map(Address::without_entity) {
            Some(Cow::Owned(agent)) => Cow::Owned(Self::Agent(agent)),
            _ => Cow::Borrowed(self),
        }
    }

    /// The agent's address; `None` for an operator or the node.
    #[must_use]
    pub fn as_agent(&self) -> Option<&Address> {
        match self {
            Self::Agent(address) => Some(address),
            Self::Operator(_) | Self::Node => None,
        }
    }
}

impl FromStr for Principal {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "node" {
            Ok(Self::Node)
        } else if let Some(name) = text.strip_prefix("operator:") {
            name.parse().map(Self::Operator)
        } else if text.contains('/') {
            Address::parse_actor(text).map(Self::Agent)
        } else {
            Err(ParseNameError::Principal)
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(address) => address.fmt(f),
            Self::Operator(name) => write!(f, "operator:{name}"),
            Self::Node => f.write_str("node"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_one_slash() {
        assert!("acme/billing".parse::<Address>().is_ok());
        for text in ["acme", "acme/billing/x", "/billing", "acme/", "acme//b"] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }

    #[test]
    fn id_is_everything_after_the_second_slash() {
        for id in [
            "a",
            "/",
            "a/b/",
            "ann@example.com",
            "\"a\" #?%,<",
            &"é".repeat(128),
        ] {
            let text = format!("acme/chat/{id}");
            let address = Address::parse_actor(&text).unwrap();
            assert_eq!(address.entity.as_ref().unwrap().as_str(), id);
            assert_eq!(address.to_string(), text);
            assert_eq!(address.without_entity().to_string(), "acme/chat");
            assert!(Address::parse_in(&address.tenant, &text).is_err());
            let json = serde_json::to_string(&address).unwrap();
            assert_eq!(serde_json::from_str::<Address>(&json).unwrap(), address);
            assert_eq!(text.parse(), Ok(Principal::Agent(address)));
        }
    }

    #[test]
    fn invalid_id_is_refused_with_its_cause() {
        let error = |id: &str| Address::parse_actor(&format!("acme/chat/{id}")).unwrap_err();
        assert_eq!(error(""), ParseNameError::EntityLength(0));
        assert_eq!(error(&"a".repeat(257)), ParseNameError::EntityLength(257));
        assert_eq!(error("*"), ParseNameError::EntityWildcard);
        for id in [
            " a",
            "a\u{a0}",
            "a\0b",
            "a\nb",
            "a\u{9b}b",
            "a\u{202e}b",
            "\u{feff}a",
        ] {
            assert_eq!(error(id), ParseNameError::EntityCharacter, "{id:?}");
        }
    }
}
