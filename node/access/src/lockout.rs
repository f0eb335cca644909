//! Finds the operators that new policies would lock out. Pure: it compares the decisions of two engines on the same
//! requests.
//!
//! An operator is locked out of an area if the current policies permit at least one of its actions and the new ones
//! permit none. So a policy that removes single rights is not reported.

use std::{collections::BTreeSet, fmt, time::SystemTime};

use caxton_capabilities::{
    AccessSnapshot, Address, Name, Policies, PolicyAction, PolicyContext, PolicyRequest,
    PolicyResource, Principal, ResourceId, TenantId,
};

use super::state::Access;

/// Tenants whose agents are checked, besides those in which an operator has a role.
const TENANTS_MAX: usize = 4;
/// Operators that are named in one response.
const NAMED_MAX: usize = 50;
/// The tenant that every node has.
const DEFAULT: &str = "default";

/// The areas that an operator would be locked out of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LockedOut {
    pub(crate) operator: Name,
    pub(crate) areas: Vec<&'static str>,
    /// Whether this is the operator who changes the policies.
    pub(crate) is_caller: bool,
}

impl fmt::Display for LockedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let you = if self.is_caller { " (you)" } else { "" };
        let areas = self.areas.join(", ");
        write!(f, "operator `{}`{you}: {areas}", self.operator)
    }
}

/// The operators that a change locks out.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Lockouts(pub(crate) Vec<LockedOut>);

impl Lockouts {
    /// One line per operator, the caller first, and a count of those beyond the limit.
    pub fn lines(&self) -> Vec<String> {
        let more = self.0.len().saturating_sub(NAMED_MAX);
        let named = self.0.iter().take(NAMED_MAX).map(ToString::to_string);
        let more = (more > 0).then(|| format!("and {more} more"));
        named.chain(more).collect()
    }
}

/// An area of work: a name, and requests of which one must be permitted to work there.
struct Area {
    name: &'static str,
    requests: Vec<(PolicyAction, PolicyResource)>,
}

fn areas(operator: &Name, access: &Access) -> Vec<Area> {
    let on = |actions: &[PolicyAction], id: &ResourceId| -> Vec<(PolicyAction, PolicyResource)> {
        let pair = |action: &PolicyAction| (*action, PolicyResource::new(id.clone()));
        actions.iter().map(pair).collect()
    };
    let cluster = [
        on(
            &[
                PolicyAction::Read,
                PolicyAction::Operate,
                PolicyAction::ClusterAdmin,
            ],
            &ResourceId::Cluster,
        ),
        on(
            &[PolicyAction::Read, PolicyAction::Operate],
            &ResourceId::Node(None),
        ),
    ];
    let mut agents = Vec::new();
    for tenant in tenants(operator, access) {
        let address = Address::new(tenant, operator_agent());
        for owner in [None, Some(operator.clone())] {
            for action in [
                PolicyAction::Read,
                PolicyAction::Logs,
                PolicyAction::Stop,
                PolicyAction::Deploy,
                PolicyAction::Send,
            ] {
                let resource = PolicyResource {
                    owner: owner.clone(),
                    ..PolicyResource::new(ResourceId::Agent(address.clone()))
                };
                agents.push((action, resource));
            }
        }
    }
    vec![
        Area {
            name: "changing policies (policy-write)",
            requests: on(
                &[PolicyAction::PolicyWrite],
                &ResourceId::Policy(operator.clone()),
            ),
        },
        Area {
            name: "the node and the cluster",
            requests: cluster.concat(),
        },
        Area {
            name: "agents",
            requests: agents,
        },
    ]
}

/// An agent that no policy is likely to name.
fn operator_agent() -> Name {
    "any-agent".parse().expect("the name of an agent")
}

fn tenants(operator: &Name, access: &Access) -> BTreeSet<TenantId> {
    let row = access.operators.get(operator);
    let held = row.into_iter().flat_map(|row| &row.roles);
    let held = held.filter_map(|held| held.tenant.clone());
    let some = access.tenants.keys().take(TENANTS_MAX).cloned();
    let default: Option<TenantId> = DEFAULT.parse().ok();
    held.chain(some).chain(default).collect()
}

/// The operators that have access to an area under the policies `before` and lose it under those `after`.
pub(crate) fn locked_out(
    before: &dyn Policies,
    after: &dyn Policies,
    access: &Access,
    snapshot: &AccessSnapshot,
    owner: &Name,
    caller: &Name,
    now: SystemTime,
) -> Lockouts {
    let permits = |policies: &dyn Policies, operator: &Name, area: &Area| {
        let principal = snapshot.principal(&Principal::Operator(operator.clone()));
        area.requests.iter().any(|(action, resource)| {
            let request = PolicyRequest {
                principal: principal.clone(),
                action: *action,
                resource: resource.clone(),
                context: PolicyContext::at(now),
            };
            policies.decide(&request).is_permit()
        })
    };
    let known = access.operators.iter();
    let known = known.filter(|(_, row)| row.revoked.is_none());
    let others: BTreeSet<&Name> = known.map(|(name, _)| name).chain([owner]).collect();
    let others = others.into_iter().filter(|name| *name != caller);
    let mut found = Vec::new();
    for operator in [caller].into_iter().chain(others) {
        let areas = areas(operator, access).into_iter();
        let lost = areas
            .filter(|area| !permits(after, operator, area) && permits(before, operator, area))
            .map(|area| area.name);
        let areas: Vec<_> = lost.collect();
        if !areas.is_empty() {
            found.push(LockedOut {
                operator: operator.clone(),
                areas,
                is_caller: operator == caller,
            });
        }
    }
    Lockouts(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{service::documents, state::ChangeRecord};
    use caxton_capabilities::Issuers;
    use caxton_policy::{Engine, Source, load};

    fn access(text: &str) -> Access {
        let mut access = Access::default();
        for (name, role) in [("ann", "administrator"), ("bob", "viewer@acme")] {
            let made = ChangeRecord {
                by: "operator:admin".into(),
                at_ms: 0,
                reason: String::new(),
            };
            let roles = [role.parse().unwrap()].into();
            let name = name.parse().unwrap();
            access
                .set_operator(&name, roles, BTreeSet::new(), made)
                .unwrap();
        }
        if !text.is_empty() {
            let by = ("ann".parse().unwrap(), 0);
            access
                .put_policy(&"first".parse().unwrap(), text.into(), by, None)
                .unwrap();
        }
        access
    }

    fn engine(access: &Access) -> Engine {
        load(&Source {
            epoch: 1,
            owner: Some(&"admin".parse().unwrap()),
            documents: &documents(&access.policies),
        })
        .unwrap()
    }

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        let after = access(text);
        let issuers = Issuers::try_new("acme.example".parse().unwrap(), 1, []);
        let snapshot = after.snapshot(issuers.unwrap());
        let (admin, ann) = ("admin".parse().unwrap(), "ann".parse().unwrap());
        let found = locked_out(
            &engine(&access("")),
            &engine(&after),
            &after,
            &snapshot,
            &admin,
            &ann,
            SystemTime::UNIX_EPOCH,
        );
        assert_eq!(found.lines(), expected, "{text}");
    }

    #[test]
    fn locked_out_operators_are_listed_with_the_caller_first() {
        check("", &[]);
        check(
            "@id(\"one\") forbid (principal, action == Action::\"policy-write\", resource);",
            &[
                "operator `ann` (you): changing policies (policy-write)",
                "operator `admin`: changing policies (policy-write)",
            ],
        );
        check(
            "@id(\"one\") forbid (principal is Operator, action, resource is Agent);",
            &[
                "operator `ann` (you): agents",
                "operator `admin`: agents",
                "operator `bob`: agents",
            ],
        );
        check(
            "@id(\"one\") forbid (principal == Operator::\"bob\", action, resource);",
            &["operator `bob`: agents"],
        );
    }

    #[test]
    fn policy_that_removes_single_rights_locks_nobody_out() {
        check(
            "@id(\"one\") forbid (principal, action in Action::\"manage\", resource);",
            &[],
        );
        check(
            "@id(\"one\") forbid (principal, action, resource) when { resource has tenant && resource.tenant == Tenant::\"vault\" };",
            &[],
        );
    }
}
