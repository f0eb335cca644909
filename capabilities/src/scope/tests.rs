use super::*;

fn scope(text: &str) -> Scope {
    text.parse().unwrap()
}

#[test]
fn scope_round_trips() {
    for text in [
        "* *",
        "observe acme/*",
        "token-create acme/billing",
        "administer cluster",
        "operate node",
        "send operator:ann",
    ] {
        assert_eq!(scope(text).to_string(), text);
    }
    for action in PolicyAction::ALL {
        let text = format!("{action} *");
        assert_eq!(scope(&text).to_string(), text);
    }
    for (group, _) in PolicyAction::GROUPS {
        let text = format!("{group} *");
        assert_eq!(scope(&text).to_string(), text);
    }
}

#[test]
fn invalid_scope_is_refused_with_a_reason() {
    let pattern = ScopeError::Pattern(ParseRightError::Pattern);
    for (text, expected) in [
        ("", ScopeError::Form),
        ("read", ScopeError::Form),
        ("*", ScopeError::Form),
        ("fly acme/*", ScopeError::Action),
        ("Read acme/*", ScopeError::Action),
        ("kv acme/*", ScopeError::Action),
        (" acme/*", ScopeError::Action),
        ("read  acme/*", pattern),
        ("read acme", pattern),
        ("read acme/* ", pattern),
        ("read acme#orders", ScopeError::Thing),
        ("* acme#*", ScopeError::Thing),
    ] {
        assert_eq!(text.parse::<Scope>(), Err(expected), "{text:?}");
    }
}

#[test]
fn scope_covers_only_the_actions_it_names() {
    let node = PolicyResource::new(ResourceId::Node(None));
    let covered = |word: &str| {
        let scope = scope(&format!("{word} node"));
        let all = PolicyAction::ALL.iter();
        let all = all.filter(|action| scope.covers(**action, &node));
        all.map(|action| action.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(covered("*").len(), PolicyAction::ALL.len());
    assert_eq!(covered("read"), ["read"]);
    assert_eq!(covered("observe"), ["read", "logs", "trace", "metrics"]);
    assert_eq!(covered("metrics"), ["metrics"]);
    assert_eq!(covered("manage"), ["deploy", "start", "stop", "remove"]);
    assert_eq!(covered("run"), ["start", "stop", "replay", "operate"]);
    let secure = [
        "policy-write",
        "token-create",
        "revoke",
        "certificate-rotate",
    ];
    assert_eq!(covered("secure"), secure);
    let administer = ["tenant-admin", "operator-admin", "cluster-admin"];
    assert_eq!(covered("administer"), administer);
}

#[test]
fn no_group_has_the_name_of_an_action() {
    for (group, members) in PolicyAction::GROUPS {
        assert_eq!(PolicyAction::from_word(group), None, "{group}");
        assert!(members.len() > 1, "{group}");
        assert!(ScopeError::Action.to_string().contains(group), "{group}");
    }
}

/// The patterns that the table below refers to by index.
const PATTERNS: [&str; 7] = [
    "*",
    "cluster",
    "node",
    "operator:ann",
    "acme/*",
    "acme/billing",
    "other/*",
];

#[test]
fn each_resource_is_covered_only_by_its_pattern() {
    let address = |text: &str| text.parse().unwrap();
    let name = |text: &str| text.parse().unwrap();
    let acme = |id| PolicyResource {
        of_tenant: "acme".parse().ok(),
        ..PolicyResource::new(id)
    };
    let free = PolicyResource::new;
    let billing = || address("acme/billing");
    let tenant = || "acme".parse().unwrap();
    // Each resource with the indexes of the patterns in `PATTERNS` that cover it.
    let rows: [(PolicyResource, &[usize]); 25] = [
        (free(ResourceId::Agent(billing())), &[0, 4, 5]),
        (free(ResourceId::Agent(address("acme/other"))), &[0, 4]),
        (free(ResourceId::Agent(address("third/billing"))), &[0]),
        (free(ResourceId::Deployment(billing())), &[0, 4, 5]),
        (free(ResourceId::Message(tenant(), "msg_1".into())), &[0, 4]),
        (free(ResourceId::Tenant(tenant())), &[0, 4]),
        (free(ResourceId::Node(None)), &[0, 2]),
        (free(ResourceId::Node(Some(name("node-1")))), &[0, 2]),
        (free(ResourceId::Cluster), &[0, 1]),
        // Resources that serve all tenants are in no tenant, even if `of_tenant` is set.
        (acme(ResourceId::Cluster), &[0, 1]),
        (acme(ResourceId::Node(None)), &[0, 2]),
        (free(ResourceId::Policy(name("base"))), &[0, 1]),
        (acme(ResourceId::Policy(name("base"))), &[0, 4]),
        (free(ResourceId::Group(name("staff"))), &[0, 1]),
        (acme(ResourceId::Group(name("staff"))), &[0, 1]),
        (free(ResourceId::AuditLog), &[0, 1]),
        (acme(ResourceId::AuditLog), &[0, 4]),
        (free(ResourceId::Certificate("01".into())), &[0, 1]),
        (acme(ResourceId::Certificate("01".into())), &[0, 4]),
        (free(ResourceId::Operator(name("bob"))), &[0, 1]),
        (free(ResourceId::Operator(name("ann"))), &[0, 1, 3]),
        (acme(ResourceId::Operator(name("ann"))), &[0, 3, 4]),
        (free(ResourceId::Token("tok_1".into())), &[0]),
        (acme(ResourceId::Token("tok_1".into())), &[0, 4]),
        (free(ResourceId::ApiKey(name("exporter"))), &[0]),
    ];
    for (resource, expected) in rows {
        let covering = (0..PATTERNS.len()).filter(|at| {
            let scope = scope(&format!("observe {}", PATTERNS[*at]));
            assert!(!scope.covers(PolicyAction::Deploy, &resource));
            scope.covers(PolicyAction::Read, &resource)
        });
        assert_eq!(covering.collect::<Vec<_>>(), expected, "{:?}", resource.id);
    }
}

#[test]
fn empty_scopes_cover_everything_and_others_only_what_they_name() {
    let node = PolicyResource::new(ResourceId::Node(None));
    let cluster = PolicyResource::new(ResourceId::Cluster);
    let none = Scopes::default();
    assert!(none.is_everything() && none.cover(PolicyAction::ClusterAdmin, &cluster));
    let two = Scopes::parse(["read node", "cluster-admin cluster", "read node"]).unwrap();
    assert_eq!(two.iter().len(), 2);
    for (action, resource, covered) in [
        (PolicyAction::Read, &node, true),
        (PolicyAction::ClusterAdmin, &cluster, true),
        // The action of one scope does not apply to the pattern of the other.
        (PolicyAction::Read, &cluster, false),
        (PolicyAction::ClusterAdmin, &node, false),
    ] {
        assert_eq!(two.cover(action, resource), covered, "{action}");
    }
}

#[test]
fn at_most_thirty_two_scopes_are_accepted() {
    let texts: Vec<_> = (0..33)
        .map(|nth| format!("read acme/agent-{nth}"))
        .collect();
    let texts = || texts.iter().map(String::as_str);
    assert_eq!(Scopes::parse(texts().take(32)).unwrap().iter().len(), 32);
    assert_eq!(Scopes::parse(texts()), Err(ScopeError::Many));
    // Duplicates do not count towards the limit, and the scopes after them are kept.
    let twice = texts().take(31).chain(texts().take(31));
    let all = Scopes::parse(twice.chain(["read node"])).unwrap();
    assert_eq!(all.iter().last(), Some(&scope("read node")));
    let bad = texts().take(2).chain(["read acme"]);
    let pattern = ScopeError::Pattern(ParseRightError::Pattern);
    assert_eq!(Scopes::parse(bad), Err(pattern));
}

#[test]
fn scopes_include_only_narrower_ones() {
    let scopes = |texts: &[&str]| Scopes::parse(texts.iter().copied()).unwrap();
    let own = scopes(&["observe acme/*", "start acme/billing", "read cluster"]);
    for narrower in [
        &["read acme/*", "logs acme/billing"][..],
        &["start acme/billing/ada"],
        &["observe acme/*"],
    ] {
        assert!(own.include(&scopes(narrower)), "{narrower:?}");
    }
    for wider in [
        &[][..],
        &["read *"],
        &["* acme/*"],
        &["start acme/*"],
        &["read acme/*", "observe cluster"],
    ] {
        assert!(!own.include(&scopes(wider)), "{wider:?}");
    }
    assert!(scopes(&[]).include(&own));
}
