//! Decisions of the engine, and what they say about the rules that determine them.

mod approvals;
mod directory;
mod entities;
mod problems;
mod remote;

use std::{sync::Arc, time::SystemTime};

use caxton_capabilities::{
    Action, Address, Device, Policies as _, PolicyAction, PolicyContext, PolicyPrincipal,
    PolicyRequest, PolicyResource, Principal, PrincipalFacts, PrincipalId, Resource, ResourceId,
    Right, Role, Ruling,
};

use crate::{Engine, PolicyDocument, Problems, Said, Source, load};

fn document(name: &str, text: &str) -> PolicyDocument {
    PolicyDocument {
        name: name.parse().unwrap(),
        version: 1,
        author: "ada".parse().unwrap(),
        text: text.to_owned(),
    }
}

fn try_load(documents: &[PolicyDocument]) -> Result<Engine, Problems> {
    load(&Source {
        epoch: 7,
        owner: Some(&"admin".parse().unwrap()),
        documents,
    })
}

fn engine(text: &str) -> Engine {
    try_load(&[document("first", text)]).unwrap_or_else(|problems| panic!("{problems:#?}"))
}

fn request(principal: &str, action: PolicyAction, id: ResourceId) -> PolicyRequest {
    PolicyRequest {
        principal: PolicyPrincipal::of(&principal.parse().unwrap()),
        action,
        resource: PolicyResource::new(id),
        context: PolicyContext::at(SystemTime::UNIX_EPOCH),
    }
}

fn agent(address: &str) -> ResourceId {
    ResourceId::Agent(Address::parse_actor(address).unwrap())
}

fn permit(rules: &[&str]) -> Ruling {
    Ruling::Permit(rules.iter().map(|rule| Arc::from(*rule)).collect())
}

fn forbidden(rules: &[&str]) -> Ruling {
    Ruling::Forbidden(rules.iter().map(|rule| Arc::from(*rule)).collect())
}

/// The decisions of the built-in policies as the guide documents them.
fn expected(principal: &Principal, right: &Right) -> Option<&'static str> {
    let sends = right.action == Action::Send;
    match (principal, &right.resource) {
        (Principal::Operator(name), _) if name.as_str() == "admin" => Some("builtin/owner"),
        (Principal::Agent(from), Resource::Agent(to)) if sends && from.tenant == to.tenant => {
            Some("builtin/same-tenant")
        }
        (Principal::Agent(_), Resource::Operator(_) | Resource::Node) if sends => {
            Some("builtin/answer")
        }
        (Principal::Node, _) if sends => Some("builtin/runtime"),
        _ => None,
    }
}

#[test]
fn built_in_policies_permit_the_owner_agents_of_one_tenant_and_answers() {
    let engine = try_load(&[]).unwrap();
    let names = ["admin", "eve", "acme", "other"];
    let mut everyone = vec![Principal::Node];
    let mut everything = vec![Resource::Node];
    for one in names {
        everyone.push(Principal::Operator(one.parse().unwrap()));
        everything.push(Resource::Operator(one.parse().unwrap()));
        everything.push(Resource::Tenant(one.parse().unwrap()));
        for other in names {
            let address = format!("{one}/{other}").parse().unwrap();
            everything.push(Resource::Agent(address));
            let address = format!("{one}/{other}").parse().unwrap();
            everyone.push(Principal::Agent(address));
        }
    }
    let mut compared = 0;
    for principal in &everyone {
        for resource in &everything {
            for action in [Action::Send, Action::Deploy, Action::Read, Action::Operate] {
                let right = Right::new(action, resource.clone());
                let asked = PolicyRequest::of(principal, &right, SystemTime::UNIX_EPOCH).unwrap();
                let expected =
                    expected(principal, &right).map_or(Ruling::NoRule, |rule| permit(&[rule]));
                assert_eq!(engine.decide(&asked), expected, "{principal} {right}");
                compared += 1;
            }
        }
    }
    assert_eq!(compared, 21 * 25 * 4);
}

#[test]
fn without_an_owner_nobody_has_its_rights() {
    let engine = load(&Source {
        epoch: 1,
        owner: None,
        documents: &[],
    })
    .unwrap();
    assert!(engine.rules().all(|rule| &**rule != "builtin/owner"));
    assert!(engine.rules().any(|rule| &**rule == "builtin/same-tenant"));
    for name in ["operator:admin", "operator:owner"] {
        let asked = request(name, PolicyAction::Read, ResourceId::Node(None));
        assert_eq!(engine.decide(&asked), Ruling::NoRule);
    }
}

#[test]
fn forbid_overrides_permit_and_the_default_is_deny() {
    let engine = engine(
        "@id(\"open\") permit (principal is Agent, action == Action::\"send\", resource is Agent);
         @id(\"shut\") forbid (principal, action, resource is Agent) when { resource.tenant == Tenant::\"vault\" };",
    );
    let ask = |to| engine.decide(&request("acme/one", PolicyAction::Send, agent(to)));
    assert_eq!(ask("other/two"), permit(&["first/open"]));
    assert_eq!(
        ask("acme/two"),
        permit(&["builtin/same-tenant", "first/open"])
    );
    assert_eq!(ask("vault/two"), forbidden(&["first/shut"]));
    let read = request("acme/one", PolicyAction::Read, agent("acme/two"));
    assert_eq!(engine.decide(&read), Ruling::NoRule);
}

#[test]
fn policy_that_fails_to_evaluate_denies_and_is_named() {
    let engine = engine(
        "@id(\"open\") permit (principal is Agent, action == Action::\"send\", resource is Agent);
         @id(\"huge\") forbid (principal, action == Action::\"send\", resource)
           when { context has size && context.size * 9223372036854775807 > 0 && false };",
    );
    let mut asked = request("acme/one", PolicyAction::Send, agent("other/two"));
    asked.context.size_bytes = Some(1);
    assert_eq!(engine.decide(&asked), permit(&["first/open"]));
    asked.context.size_bytes = Some(2);
    let failed = Ruling::Undecided(["first/huge".into()].into());
    assert_eq!(engine.decide(&asked), failed);
    assert_eq!(engine.decide_by_cedar_alone(&asked), failed);
    let explained = engine.explain(&asked);
    let said = |name: &str| {
        let found = explained.considered.iter().find(|one| &*one.rule == name);
        found.unwrap().clone()
    };
    assert!(matches!(said("first/huge").said, Said::Failed(ref why) if why.contains("overflow")));
    assert_eq!(said("first/open").said, Said::Applies);
    assert!(!said("first/open").is_determining);
    assert_eq!(said("builtin/same-tenant").said, Said::DoesNotApply);
}

#[test]
fn time_outside_the_calendar_is_denied_if_a_clock_is_read() {
    let engine = engine(
        "@id(\"clock\") permit (principal is Agent, action == Action::\"send\", resource is Agent)
           when { context.clock[\"Etc/UTC\"].minute >= 0 };",
    );
    let mut asked = request("acme/one", PolicyAction::Send, agent("acme/two"));
    assert!(engine.decide(&asked).is_permit());
    asked.context.now_ms = i64::MAX;
    assert_eq!(engine.decide(&asked), Ruling::Undecided([].into()));
}

#[test]
fn decision_uses_every_fact_that_its_policies_read() {
    let engine = engine(
        "@id(\"office\") permit (principal is Operator, action == Action::\"deploy\", resource is Agent)
           when { context has device && context.device.posture == \"compliant\" &&
                  context has address && context.address.isInRange(ip(\"10.0.0.0/8\")) &&
                  principal in Group::\"makers\" && principal.hasTag(\"level\") && principal.getTag(\"level\") == \"senior\" };",
    );
    let mut asked = request("operator:eve", PolicyAction::Deploy, agent("acme/one"));
    let facts = PrincipalFacts {
        groups: ["makers".into()].into(),
        attributes: [("level".into(), "senior".into())].into(),
        ..PrincipalFacts::default()
    };
    let device = |posture: &str| {
        Some(Device {
            os: "Linux".into(),
            posture: posture.into(),
            ..Device::default()
        })
    };
    asked.principal.facts = Arc::new(facts.clone());
    asked.context.device = device("compliant");
    asked.context.address = Some("10.1.2.3".parse().unwrap());
    let expect = |asked: &PolicyRequest, expected: bool| {
        assert_eq!(engine.decide(asked).is_permit(), expected, "{asked:#?}");
        assert_eq!(engine.decide_by_cedar_alone(asked).is_permit(), expected);
    };
    expect(&asked, true);
    let changes: [fn(&mut PolicyRequest); 6] = [
        |asked| asked.context.device.as_mut().unwrap().posture = "stale".into(),
        |asked| asked.context.device = None,
        |asked| asked.context.address = Some("11.1.2.3".parse().unwrap()),
        |asked| asked.context.address = None,
        |asked| drop(Arc::make_mut(&mut asked.principal.facts).groups.pop_first()),
        |asked| asked.principal.id = PrincipalId::ApiKey("eve".parse().unwrap()),
    ];
    for change in changes {
        let mut other = asked.clone();
        change(&mut other);
        expect(&other, false);
        expect(&asked, true);
    }
    let mut junior = asked.clone();
    let attributes = &mut Arc::make_mut(&mut junior.principal.facts).attributes;
    attributes.insert("level".into(), "junior".into());
    expect(&junior, false);
}

#[test]
fn owner_attribute_decides_about_ownership() {
    let engine = engine(
        "@id(\"own\") permit (principal is Operator, action in Action::\"manage\", resource)
           when { resource has owner && resource.owner == principal };",
    );
    let mut asked = request("operator:eve", PolicyAction::Stop, agent("acme/one"));
    assert_eq!(engine.decide(&asked), Ruling::NoRule);
    asked.resource.owner = Some("eve".parse().unwrap());
    assert_eq!(engine.decide(&asked), permit(&["first/own"]));
    asked.action = PolicyAction::Logs;
    assert_eq!(engine.decide(&asked), Ruling::NoRule);
}

#[test]
fn designers_read_the_data_of_their_own_agents_only() {
    let engine = try_load(&[]).unwrap();
    let ask = |action, owner: &str, facts: PrincipalFacts| {
        let mut asked = request("operator:eve", action, agent("acme/one"));
        asked.resource.owner = Some(owner.parse().unwrap());
        asked.principal.facts = Arc::new(facts);
        let ruling = engine.decide(&asked);
        assert_eq!(engine.decide_by_cedar_alone(&asked), ruling);
        ruling.is_permit()
    };
    let everywhere = || PrincipalFacts {
        roles: [Role::AgentDesigner].into(),
        ..PrincipalFacts::default()
    };
    let only_in = |tenant: &str| PrincipalFacts {
        tenant_roles: [(Role::AgentDesigner, tenant.parse().unwrap())].into(),
        ..PrincipalFacts::default()
    };
    for action in [PolicyAction::KvRead, PolicyAction::ContentRead] {
        assert!(ask(action, "eve", everywhere()) && ask(action, "eve", only_in("acme")));
        assert!(!ask(action, "bob", everywhere()) && !ask(action, "bob", only_in("acme")));
        assert!(!ask(action, "eve", only_in("other")));
        assert!(!ask(action, "eve", PrincipalFacts::default()));
    }
    assert!(!ask(PolicyAction::KvWrite, "eve", everywhere()));
}

#[test]
fn principal_that_is_also_the_resource_has_the_facts_of_both() {
    let engine = engine(
        "@id(\"self\") permit (principal is Operator, action == Action::\"read\", resource is Operator)
           when { principal == resource && principal.viewer_of.contains(resource.tenant) };"
            .replace("resource.tenant)", "Tenant::\"acme\") && resource has tenant")
            .as_str(),
    );
    let mut asked = request(
        "operator:eve",
        PolicyAction::Read,
        ResourceId::Operator("eve".parse().unwrap()),
    );
    asked.resource.of_tenant = Some("acme".parse().unwrap());
    assert_eq!(engine.decide(&asked), Ruling::NoRule);
    let held = (Role::Viewer, "acme".parse().unwrap());
    Arc::make_mut(&mut asked.principal.facts).tenant_roles = [held].into();
    assert_eq!(engine.decide(&asked), permit(&["first/self"]));
    assert_eq!(
        engine.decide_by_cedar_alone(&asked),
        permit(&["first/self"])
    );
}

#[test]
fn request_outside_the_schema_is_denied_even_to_the_owner() {
    let engine = try_load(&[]).unwrap();
    let asked = request(
        "operator:admin",
        PolicyAction::PolicyWrite,
        ResourceId::Cluster,
    );
    assert_eq!(engine.decide(&asked), Ruling::NoRule);
    let asked = request(
        "operator:admin",
        PolicyAction::PolicyWrite,
        ResourceId::Policy("first".parse().unwrap()),
    );
    assert_eq!(engine.decide(&asked), permit(&["builtin/owner"]));
}
