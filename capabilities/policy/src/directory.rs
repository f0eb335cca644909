//! Facts about operators, agents and tenants that a request refers to without describing them: the owner or the groups
//! of a receiver, the tenant of a resource, an entity that a policy names.
//!
//! A request describes its principal and resource. A policy can read further (`resource.owner.viewer_of`), and Cedar
//! fails on entities that it was not given, so an engine has a directory. Only decisions whose policies read that far
//! pay for it.

use std::{collections::HashSet, sync::Arc};

use caxton_capabilities::{
    Address, Name, PolicyRequest, PrincipalFacts, ResourceId, SharedMap, TenantId,
};
use cedar_policy::{Entity, EntityUid};

use crate::{
    facts::{ConvertError, belongings, principal_entity, tenant_entity, uid},
    reads::Sight,
    schema::Kind,
};

/// Operators, agents and tenants of a cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Directory {
    /// Groups and roles of operators. An operator who is not listed has none.
    pub operators: SharedMap<Name, Arc<PrincipalFacts>>,
    /// Groups of agents. An agent that is not listed has none.
    pub agents: SharedMap<Address, Arc<PrincipalFacts>>,
    /// Owners of tenants; a tenant may have none.
    pub tenant_owners: SharedMap<TenantId, Name>,
}

impl Directory {
    /// This directory with the entries of `other` in place of its own.
    #[must_use]
    pub fn with(mut self, other: &Self) -> Self {
        fn add<K: Ord + Clone, V: Clone>(own: &mut SharedMap<K, V>, other: &SharedMap<K, V>) {
            own.extend(
                other
                    .iter()
                    .map(|(key, value)| (key.clone(), value.clone())),
            );
        }
        add(&mut self.operators, &other.operators);
        add(&mut self.agents, &other.agents);
        add(&mut self.tenant_owners, &other.tenant_owners);
        self
    }

    /// The groups and roles of a resource; `None` if the directory adds nothing to it.
    pub(crate) fn member(&self, resource: &ResourceId) -> Option<Arc<PrincipalFacts>> {
        match resource {
            ResourceId::Operator(name) => Some(self.operator(name.as_str())),
            ResourceId::Agent(address) => self.agents.get(&*address.without_entity()).cloned(),
            _ => None,
        }
    }

    fn operator(&self, name: &str) -> Arc<PrincipalFacts> {
        let known = name.parse::<Name>().ok();
        let known = known.and_then(|name| self.operators.get(&name));
        known.cloned().unwrap_or_default()
    }

    /// Adds the entities that the request and its policies refer to, directly or through others.
    pub(crate) fn complete(
        &self,
        all: &mut Vec<Entity>,
        request: &PolicyRequest,
        sight: &Sight,
    ) -> Result<(), ConvertError> {
        let mut seen: HashSet<EntityUid> = all.iter().map(Entity::uid).collect();
        let (who, what) = (&request.principal, &request.resource);
        let owners = [&who.owner, &what.owner].into_iter().flatten();
        let owners = owners.map(|owner| (Kind::Operator, owner.to_string()));
        let tenants = [who.tenant(), what.tenant()].into_iter().flatten();
        let tenants = tenants.map(|tenant| (Kind::Tenant, tenant.to_string()));
        let mut open: Vec<(Kind, String)> = owners.chain(tenants).collect();
        open.extend(sight.named.iter().cloned());
        while let Some((kind, id)) = open.pop() {
            let uid = uid(kind, &id)?;
            if seen.contains(&uid) {
                continue;
            }
            let entity = match kind {
                Kind::Operator | Kind::ApiKey => {
                    let facts = match kind {
                        Kind::Operator => self.operator(&id),
                        _ => Arc::default(),
                    };
                    let tenant = facts.tenant.as_ref();
                    open.extend(tenant.map(|tenant| (Kind::Tenant, tenant.to_string())));
                    principal_entity(&uid, kind, tenant, None, &facts)?
                }
                Kind::Tenant => {
                    let tenant = id.parse::<TenantId>().ok();
                    let owner = tenant.and_then(|tenant| self.tenant_owners.get(&tenant));
                    open.extend(owner.map(|owner| (Kind::Operator, owner.to_string())));
                    tenant_entity(&uid, owner)?
                }
                Kind::Agent | Kind::Deployment => {
                    let Ok(address) = id.parse::<Address>() else {
                        continue;
                    };
                    open.push((Kind::Tenant, address.tenant.to_string()));
                    let facts = self.agents.get(&address).filter(|_| kind == Kind::Agent);
                    let facts = facts.cloned().unwrap_or_default();
                    principal_entity(&uid, kind, Some(&address.tenant), None, &facts)?
                }
                Kind::Secret | Kind::Model | Kind::Tool | Kind::Hook | Kind::Database => {
                    let tenant = id
                        .split_once('/')
                        .and_then(|(tenant, _)| tenant.parse::<TenantId>().ok());
                    let Some(tenant) = tenant else { continue };
                    open.push((Kind::Tenant, tenant.to_string()));
                    Entity::new(
                        uid.clone(),
                        belongings(Some(&tenant), None)?,
                        HashSet::new(),
                    )
                    .map_err(|_error| ConvertError)?
                }
                // These have no attributes that the schema requires.
                Kind::Node
                | Kind::Cluster
                | Kind::Policy
                | Kind::Token
                | Kind::AuditLog
                | Kind::Certificate
                | Kind::Message
                | Kind::Origin
                | Kind::Role
                | Kind::Group => continue,
            };
            seen.insert(uid);
            all.push(entity);
        }
        Ok(())
    }
}
