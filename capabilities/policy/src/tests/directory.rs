//! Policies that read facts about operators and tenants.

use std::sync::Arc;

use caxton_capabilities::{
    Policies as _, PolicyAction, PolicyResource, PrincipalFacts, ResourceId, Role, Ruling,
};

use super::{agent, engine, forbidden, permit, request, try_load};
use crate::Directory;

/// `ada` is a viewer of `acme` and in the group `staff`; `eve` owns `acme`; `acme/database` is in the group `servers`.
fn directory() -> Directory {
    let facts = PrincipalFacts {
        groups: ["staff".into()].into(),
        tenant_roles: [(Role::Viewer, "acme".parse().unwrap())].into(),
        ..PrincipalFacts::default()
    };
    let server = PrincipalFacts {
        groups: ["servers".into()].into(),
        ..PrincipalFacts::default()
    };
    Directory {
        agents: [("acme/database".parse().unwrap(), Arc::new(server))].into(),
        operators: [("ada".parse().unwrap(), Arc::new(facts))].into(),
        tenant_owners: [("acme".parse().unwrap(), "eve".parse().unwrap())].into(),
    }
}

#[test]
fn policy_reads_attributes_of_owners_tenants_and_named_entities() {
    let owned = |owner: &str| PolicyResource {
        owner: Some(owner.parse().unwrap()),
        ..PolicyResource::new(agent("acme/one"))
    };
    for (condition, owner, expected) in [
        (
            "resource has owner && resource.owner.viewer_of.contains(resource.tenant)",
            "ada",
            true,
        ),
        (
            "resource has owner && resource.owner.viewer_of.contains(resource.tenant)",
            "bob",
            false,
        ),
        (
            "resource has owner && resource.owner in Group::\"staff\"",
            "ada",
            true,
        ),
        (
            "resource has owner && resource.owner in Group::\"staff\"",
            "bob",
            false,
        ),
        (
            "resource.tenant has owner && resource.tenant.owner == Operator::\"eve\"",
            "bob",
            true,
        ),
        (
            "resource.tenant has owner && !resource.tenant.owner.viewer_of.contains(resource.tenant)",
            "bob",
            true,
        ),
        (
            "resource has owner && resource.owner.name == \"ada\"",
            "ada",
            true,
        ),
        ("resource.tenant.tenant == resource.tenant", "bob", true),
        (
            "Operator::\"ada\".viewer_of.contains(Tenant::\"acme\")",
            "bob",
            true,
        ),
        ("Tenant::\"other\" has owner", "bob", false),
        ("Agent::\"acme/two\".tenant == resource.tenant", "bob", true),
    ] {
        let text = format!(
            "@id(\"one\") permit (principal is Operator, action, resource is Agent) when {{ {condition} }};"
        );
        let engine = Arc::new(engine(&text)).beside(directory());
        let mut asked = request("operator:bob", PolicyAction::Stop, agent("acme/one"));
        asked.resource = owned(owner);
        let told = engine.decide(&asked);
        assert_eq!(told.is_permit(), expected, "{condition}: {told:?}");
        assert!(
            !matches!(told, Ruling::Undecided(_)),
            "{condition}: {told:?}"
        );
        assert_eq!(engine.decide_by_cedar_alone(&asked), told, "{condition}");
    }
}

#[test]
fn rule_about_a_tenants_owner_affects_nobody_else() {
    let engine = engine(
        "@id(\"owner-removes\") forbid (principal is Operator, action == Action::\"remove\", resource is Agent)
           when { resource.tenant has owner && resource.tenant.owner != principal };",
    );
    let engine = Arc::new(engine).beside(directory());
    let ask = |who: &str, action, to: &str| {
        let mut asked = request(who, action, agent(to));
        Arc::make_mut(&mut asked.principal.facts).roles = [Role::Administrator].into();
        engine.decide(&asked)
    };
    let removes = PolicyAction::Remove;
    assert_eq!(
        ask("operator:bob", removes, "acme/one"),
        forbidden(&["first/owner-removes"])
    );
    assert!(ask("operator:eve", removes, "acme/one").is_permit());
    assert!(ask("operator:bob", removes, "other/one").is_permit());
    assert!(ask("operator:bob", PolicyAction::Stop, "acme/one").is_permit());
}

#[test]
fn operator_as_a_resource_has_its_roles() {
    let engine = engine(
        "@id(\"peers\") permit (principal is Operator, action == Action::\"read\", resource is Operator)
           when { resource.viewer_of.contains(Tenant::\"acme\") && resource in Group::\"staff\" };",
    );
    let engine = Arc::new(engine).beside(directory());
    let ask = |name: &str| {
        let id = ResourceId::Operator(name.parse().unwrap());
        engine.decide(&request("operator:bob", PolicyAction::Read, id))
    };
    assert_eq!(ask("ada"), permit(&["first/peers"]));
    assert_eq!(ask("eve"), Ruling::NoRule);
}

#[test]
fn new_directory_invalidates_cached_decisions() {
    let text = "@id(\"one\") permit (principal is Operator, action, resource is Agent)
        when { resource.tenant has owner && resource.tenant.owner == principal };";
    let first = Arc::new(engine(text)).beside(directory());
    let asked = request("operator:eve", PolicyAction::Stop, agent("acme/one"));
    assert!(first.decide(&asked).is_permit());
    let second = first.beside(Directory::default());
    assert_eq!(second.decide(&asked), Ruling::NoRule);
    // Policies that read no facts keep their cached decisions.
    let plain = Arc::new(try_load(&[]).unwrap());
    assert!(Arc::ptr_eq(&plain, &plain.beside(directory())));
}

#[test]
fn policy_reads_the_groups_of_an_agent_that_is_not_the_principal() {
    for rest in [
        "resource in Group::\"servers\")",
        "resource is Agent) when { resource in Group::\"servers\" }",
        "resource == Agent::\"acme/database\") when { Agent::\"acme/database\" in Group::\"servers\" }",
    ] {
        let text =
            format!("@id(\"one\") permit (principal, action == Action::\"connect\", {rest};");
        let engine = Arc::new(engine(&text)).beside(directory());
        let to = |to| engine.decide(&request("acme/laptop", PolicyAction::Connect, agent(to)));
        assert_eq!(to("acme/database"), permit(&["first/one"]), "{rest}");
        assert_eq!(to("acme/database/a"), permit(&["first/one"]), "{rest}");
        assert_eq!(to("acme/printer"), Ruling::NoRule, "{rest}");
    }
}
