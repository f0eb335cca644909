//! The permissions of roles, found by trying all requests, match the table in the guide.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

use std::sync::Arc;

use caxton_capabilities::{
    ExternalKind, Policies, PolicyAction, PolicyContext, PolicyPrincipal, PolicyRequest,
    PolicyResource, PrincipalId, ResourceId, Role,
};
use caxton_policy::{
    Engine, Source, load,
    schema::{Kind, resources},
};

fn request(action: PolicyAction, id: ResourceId) -> PolicyRequest {
    PolicyRequest {
        principal: PolicyPrincipal::new(PrincipalId::Operator("eve".parse().unwrap())),
        action,
        resource: PolicyResource::new(id),
        context: PolicyContext::default(),
    }
}

/// The kinds of resources on which a role may perform an action, in one tenant or in the whole cluster.
fn reach(
    engine: &Engine,
    role: Role,
    action: PolicyAction,
    in_one_tenant: bool,
) -> Vec<&'static str> {
    let id = |kind| -> ResourceId {
        let address = "acme/one".parse().unwrap();
        match kind {
            Kind::Agent => ResourceId::Agent(address),
            Kind::Tenant => ResourceId::Tenant("acme".parse().unwrap()),
            Kind::Node => ResourceId::Node(None),
            Kind::Cluster => ResourceId::Cluster,
            Kind::Policy => ResourceId::Policy("first".parse().unwrap()),
            Kind::Token => ResourceId::Token("tok".into()),
            Kind::AuditLog => ResourceId::AuditLog,
            Kind::Certificate => ResourceId::Certificate("01".into()),
            Kind::Operator => ResourceId::Operator("somebody".parse().unwrap()),
            Kind::ApiKey => ResourceId::ApiKey("some-key".parse().unwrap()),
            Kind::Deployment => ResourceId::Deployment(address),
            Kind::Message => ResourceId::Message("acme".parse().unwrap(), "msg".into()),
            Kind::Secret
            | Kind::Model
            | Kind::Tool
            | Kind::Hook
            | Kind::Database
            | Kind::Origin => {
                let kind = ExternalKind::from_word(&kind.as_str().to_lowercase()).unwrap();
                ResourceId::External(kind, "acme".parse().unwrap(), "one".into())
            }
            Kind::Group => ResourceId::Group("staff".parse().unwrap()),
            Kind::Role => unreachable!("no action has a role as its resource"),
        }
    };
    let kinds = resources(action).iter().filter(|kind| {
        let mut asked = request(action, id(**kind));
        // Every resource that can belong to a tenant belongs to `acme`.
        asked.resource.of_tenant = Some("acme".parse().unwrap());
        let facts = Arc::make_mut(&mut asked.principal.facts);
        if in_one_tenant {
            facts.tenant_roles = [(role, "acme".parse().unwrap())].into();
        } else {
            facts.roles = [role].into();
        }
        let ruling = engine.decide(&asked);
        let mut elsewhere = asked.clone();
        Arc::make_mut(&mut elsewhere.principal.facts).tenant_roles =
            [(role, "other".parse().unwrap())].into();
        Arc::make_mut(&mut elsewhere.principal.facts).roles.clear();
        assert!(
            !engine.decide(&elsewhere).is_permit(),
            "{role} of another tenant: {action}"
        );
        ruling.is_permit()
    });
    kinds.map(|kind| kind.as_str()).collect()
}

#[test]
fn roles_permit_what_the_guide_says_and_nothing_in_other_tenants() {
    let engine = load(&Source {
        epoch: 1,
        owner: None,
        documents: &[],
    })
    .unwrap();
    let mut table = String::from("| action |");
    for role in Role::ALL {
        table += &format!(" {role} |");
    }
    table += "\n|---|---|---|---|---|---|\n";
    for action in PolicyAction::ALL {
        table += &format!("| `{action}` |");
        for role in Role::ALL {
            let everywhere = reach(&engine, *role, *action, false);
            let in_tenant = reach(&engine, *role, *action, true);
            let cell: Vec<_> = everywhere
                .iter()
                .map(|kind| {
                    let both = in_tenant.contains(kind);
                    format!("{kind}{}", if both { "" } else { "*" })
                })
                .collect();
            assert!(in_tenant.iter().all(|kind| everywhere.contains(kind)));
            let all = everywhere.len() == resources(*action).len() && everywhere == in_tenant;
            let text = match cell.as_slice() {
                [] => "–".to_owned(),
                _ if all => "all".to_owned(),
                cell => cell.join(", "),
            };
            table += &format!(" {text} |");
        }
        table += "\n";
    }
    let guide = include_str!("../../../docs/operating/policy.md");
    assert!(
        guide.contains(&table),
        "docs/operating/policy.md lacks this table:\n{table}"
    );
}
