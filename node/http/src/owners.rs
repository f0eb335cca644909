//! Owner and tenant of resources, which policies can use besides the name.

use caxton_access::state::{Access, OperatorRow};
use caxton_capabilities::{Name, PolicyResource, Principal, ResourceId, TenantId, Token};

use super::permit::HandlerContext;

impl HandlerContext {
    /// The resource with its owner and tenant, as far as the node knows them.
    pub(super) fn resource(&self, id: ResourceId) -> PolicyResource {
        let (owner, of_tenant) = match &id {
            ResourceId::Agent(address) | ResourceId::Deployment(address) => {
                let port = self.routes().any_of(address);
                (port.and_then(|port| operator(&port.owner)), None)
            }
            ResourceId::ApiKey(name) => key(&self.access(), name),
            ResourceId::Tenant(name) => (self.access().tenant_owner(name), None),
            ResourceId::Token(text) => self.token(text),
            _ => (None, None),
        };
        PolicyResource {
            owner,
            of_tenant,
            ..PolicyResource::new(id)
        }
    }

    /// A token belongs to the agent that holds it, or that holds a token derived from it.
    fn token(&self, text: &str) -> (Option<Name>, Option<TenantId>) {
        let Ok(id) = text.parse() else {
            return (None, None);
        };
        let holds = |bytes: &[u8]| {
            let token = Token::from_bytes(bytes);
            token.is_ok_and(|token| token.ids().contains(&id))
        };
        let holder =
            (self.routes().one_per_agent().into_iter()).find(|port| holds(&port.version().token));
        holder.map_or((None, None), |port| {
            let tenant = port.address.tenant.clone();
            (operator(&port.owner), Some(tenant))
        })
    }
}

fn operator(owner: &Principal) -> Option<Name> {
    match owner {
        Principal::Operator(name) => Some(name.clone()),
        Principal::Agent(_) | Principal::Node => None,
    }
}

/// A key belongs to its operator, and to the tenant to which all roles of the operator are restricted.
fn key(access: &Access, name: &Name) -> (Option<Name>, Option<TenantId>) {
    let Some(row) = access.keys.get(name) else {
        return (None, None);
    };
    let tenant = access.operators.get(&row.operator).and_then(confined_to);
    (Some(row.operator.clone()), tenant)
}

/// The only tenant in which an operator has roles; none if they have a role elsewhere or for every tenant, or are in
/// a group, which policies may permit anything.
fn confined_to(row: &OperatorRow) -> Option<TenantId> {
    let mut tenants = row.roles.iter().map(|held| held.tenant.as_ref());
    let first = tenants.next()??;
    let is_confined = row.groups.is_empty() && tenants.all(|tenant| tenant == Some(first));
    is_confined.then(|| first.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_access::state::ChangeRecord;
    use std::collections::{BTreeMap, BTreeSet};

    fn check(roles: &[&str], groups: &[&str], tenant: Option<&str>) {
        let row = OperatorRow {
            password: None,
            roles: roles.iter().map(|role| role.parse().unwrap()).collect(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            deployers: BTreeMap::new(),
            identities: BTreeSet::new(),
            made: ChangeRecord {
                by: "ann".to_owned(),
                at_ms: 1,
                reason: String::new(),
            },
            revoked: None,
        };
        let found = confined_to(&row);
        assert_eq!(found.as_ref().map(TenantId::as_str), tenant, "{roles:?}");
    }

    #[test]
    fn only_operators_of_a_single_tenant_belong_to_it() {
        check(&["viewer@acme", "operator@acme"], &[], Some("acme"));
        check(&["viewer@acme"], &["staff"], None);
        check(&["viewer@acme", "viewer@other"], &[], None);
        check(&["viewer@acme", "viewer"], &[], None);
        check(&["viewer"], &[], None);
        check(&[], &[], None);
    }
}
