//! Scopes: the upper bound of what an API key may be used for. Each is an action of policies over a pattern of grants.
//! A scope permits nothing by itself: policies decide, and scopes restrict the result.
//!
//! Each policy resource is mapped to a resource that patterns of grants can match. Only `*` covers a resource without
//! such a mapping. Keys, secrets and tools are not policy resources, so a scope over them is an error, not silently
//! without effect.

use std::{fmt, str::FromStr};

use crate::{
    grant::Pattern,
    request::{PolicyAction, PolicyResource, ResourceId},
    right::{ParseRightError, Resource},
};

/// Scopes of one key: each request is checked against all of them.
pub const SCOPES_MAX: usize = 32;

/// An invalid scope.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScopeError {
    /// Not an action and a pattern.
    #[error("a scope is an action, a space and a pattern, such as `observe acme/*`")]
    Form,
    /// Unknown action.
    #[error(
        "unknown action of a scope; expected `*`, a group (manage, observe, run, secure, administer) or an action of policies, such as `token-create`"
    )]
    Action,
    /// Invalid pattern.
    #[error("the pattern of the scope is invalid")]
    Pattern(#[source] ParseRightError),
    /// Over keys, secrets or tools, which only tokens cover.
    #[error("a scope cannot cover keys, secrets or tools: only capability tokens can")]
    Thing,
    /// Too many scopes.
    #[error("a key has at most {SCOPES_MAX} scopes")]
    Many,
}

/// One action, a group of actions, or all. Made by parsing its name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ScopeActions {
    word: &'static str,
    actions: &'static [PolicyAction],
}

impl ScopeActions {
    /// Every action.
    pub const EVERY: Self = Self {
        word: "*",
        actions: PolicyAction::ALL,
    };

    /// The name: `*`, a group or an action.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        self.word
    }

    /// Whether `action` is one of them.
    #[must_use]
    pub fn contains(&self, action: PolicyAction) -> bool {
        self.actions.contains(&action)
    }
}

impl FromStr for ScopeActions {
    type Err = ScopeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let groups = PolicyAction::GROUPS.iter().copied();
        let each = PolicyAction::ALL.chunks(1).filter_map(|one| {
            let word = one.first()?.as_str();
            Some((word, one))
        });
        let mut all = groups
            .chain(each)
            .chain([(Self::EVERY.word, Self::EVERY.actions)]);
        let found = all.find(|(word, _)| *word == text);
        let (word, actions) = found.ok_or(ScopeError::Action)?;
        Ok(Self { word, actions })
    }
}

impl fmt::Display for ScopeActions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word)
    }
}

/// Actions over a pattern of resources, such as `observe acme/*`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Scope {
    actions: ScopeActions,
    pattern: Pattern,
}

impl Scope {
    /// A scope of `actions` over `pattern`.
    ///
    /// # Errors
    /// [`ScopeError::Thing`] for a pattern that matches no policy resource.
    pub fn try_new(actions: ScopeActions, pattern: Pattern) -> Result<Self, ScopeError> {
        match pattern {
            Pattern::Thing(..) | Pattern::Things(..) | Pattern::Urls(_) => Err(ScopeError::Thing),
            pattern => Ok(Self { actions, pattern }),
        }
    }

    /// The actions.
    #[must_use]
    pub const fn actions(&self) -> ScopeActions {
        self.actions
    }

    /// The resources.
    #[must_use]
    pub const fn pattern(&self) -> &Pattern {
        &self.pattern
    }

    /// Whether the scope covers `action` on `resource`.
    ///
    /// `tenant/*` covers everything that belongs to the tenant; `tenant/agent` that agent, its entities and its deployment
    /// (the id of a message names no agent); `tenant/agent/ID` that entity;
    /// `node` each node; `cluster` the cluster, its groups, and policies, certificates,
    /// operators and the audit log that belong to no tenant; `operator:name` that operator. Tokens and keys that belong
    /// to no tenant only `*` covers.
    #[must_use]
    pub fn covers(&self, action: PolicyAction, resource: &PolicyResource) -> bool {
        self.actions.contains(action) && self.reaches(resource)
    }

    fn reaches(&self, resource: &PolicyResource) -> bool {
        let placed = place(resource).is_some_and(|place| self.pattern.covers(&place));
        let named = match &resource.id {
            ResourceId::Operator(name) => self.pattern.covers(&Resource::Operator(name.clone())),
            _ => false,
        };
        placed || named || self.pattern == Pattern::Everything
    }
}

/// The resource that patterns match. What belongs to a tenant maps to the tenant and not to the cluster, so a scope
/// over the cluster does not cover tenants.
fn place(resource: &PolicyResource) -> Option<Resource> {
    match &resource.id {
        ResourceId::Agent(address) | ResourceId::Deployment(address) => {
            Some(Resource::Agent(address.clone()))
        }
        ResourceId::Node(_) => Some(Resource::Node),
        ResourceId::Cluster | ResourceId::Group(_) => Some(Resource::Cluster),
        ResourceId::Tenant(tenant)
        | ResourceId::Message(tenant, _)
        | ResourceId::External(_, tenant, _) => Some(Resource::Tenant(tenant.clone())),
        ResourceId::Policy(_)
        | ResourceId::AuditLog
        | ResourceId::Certificate(_)
        | ResourceId::Operator(_) => {
            let tenant = resource.of_tenant.clone().map(Resource::Tenant);
            Some(tenant.unwrap_or(Resource::Cluster))
        }
        ResourceId::Token(_) | ResourceId::ApiKey(_) => {
            resource.of_tenant.clone().map(Resource::Tenant)
        }
    }
}

impl FromStr for Scope {
    type Err = ScopeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (actions, pattern) = text.split_once(' ').ok_or(ScopeError::Form)?;
        let actions = actions.parse()?;
        Self::try_new(actions, pattern.parse().map_err(ScopeError::Pattern)?)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.actions, self.pattern)
    }
}

/// The scopes of a key, at most 32. **An empty list covers everything**: the key is not restricted.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Scopes(Vec<Scope>);

impl Scopes {
    /// A list of scopes in the given order, without duplicates.
    ///
    /// # Errors
    /// [`ScopeError::Many`].
    pub fn try_new(all: impl IntoIterator<Item = Scope>) -> Result<Self, ScopeError> {
        let mut made = Self::default();
        for scope in all {
            made.add(scope)?;
        }
        Ok(made)
    }

    /// Parses a list of scopes.
    ///
    /// # Errors
    /// [`ScopeError`].
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, ScopeError> {
        let mut made = Self::default();
        for text in texts {
            made.add(text.parse()?)?;
        }
        Ok(made)
    }

    fn add(&mut self, scope: Scope) -> Result<(), ScopeError> {
        if self.0.contains(&scope) {
            return Ok(());
        }
        if self.0.len() >= SCOPES_MAX {
            return Err(ScopeError::Many);
        }
        self.0.push(scope);
        Ok(())
    }

    /// Whether a scope covers `action` on `resource`, or the list is empty.
    #[must_use]
    pub fn cover(&self, action: PolicyAction, resource: &PolicyResource) -> bool {
        self.is_everything() || self.0.iter().any(|scope| scope.covers(action, resource))
    }

    /// Whether these scopes cover all that `other` covers.
    #[must_use]
    pub fn include(&self, other: &Self) -> bool {
        let has = |wanted: &Scope, action: &PolicyAction| {
            (self.0.iter())
                .any(|own| own.actions.contains(*action) && own.pattern.includes(&wanted.pattern))
        };
        let has_all = |wanted: &Scope| {
            wanted
                .actions
                .actions
                .iter()
                .all(|action| has(wanted, action))
        };
        self.is_everything() || (!other.is_everything() && other.0.iter().all(has_all))
    }

    /// Whether the list is empty, so that the key is not restricted.
    #[must_use]
    pub const fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    /// The scopes, in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Scope> {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests;
