use caxton_capabilities::{Issuers, Role};

use super::{operators::KEYS_MAX, policies::POLICY_BYTES_MAX, *};

fn record() -> ChangeRecord {
    ChangeRecord {
        by: "operator:admin".into(),
        at_ms: 1_000,
        reason: "a test".into(),
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn issuers() -> Issuers {
    Issuers::try_new("acme.example".parse().unwrap(), 1, []).unwrap()
}

fn key(operator: &str, expires_ms: u64) -> KeyRow {
    KeyRow {
        has_lineage: true,
        login: None,
        hash: [1; 32],
        operator: name(operator),
        scopes: Vec::new(),
        networks: Vec::new(),
        made: record(),
        expires_ms,
        revoked: None,
    }
}

fn full() -> Access {
    let mut access = Access::default();
    let roles = ["viewer", "operator@acme"].map(|text| text.parse().unwrap());
    access
        .set_operator(
            &name("ann"),
            roles.into(),
            ["crew".to_owned()].into(),
            record(),
        )
        .unwrap();
    access.add_key(&name("first"), key("ann", 9_000)).unwrap();
    let quota = [("agents".to_owned(), 5)].into();
    access
        .set_tenant(&"acme".parse().unwrap(), quota, record())
        .unwrap();
    let by = (name("ann"), 7);
    access
        .put_policy(&name("one"), "text".into(), by, Some(0))
        .unwrap();
    let token = "tok_01h455vb4pex5vsknk084sn02q".parse().unwrap();
    access.revoke_token(token, record()).unwrap();
    let (agent, _) = deployment("acme/one@3").unwrap();
    access
        .revoke_agent(&agent, record(), Level::Cluster)
        .unwrap();
    access.revoke_deployment(&agent, 3, record()).unwrap();
    access.frozen = Some(record());
    access
}

#[test]
fn export_round_trips_and_rejects_unknown_fields() {
    let access = full();
    assert_eq!(Access::decode(&access.encode()).unwrap(), access);
    assert_eq!(Access::decode(b"").unwrap(), Access::default());
    assert!(Access::decode(b"{\"epoch\":1,\"more\":2}").is_err());
}

#[test]
fn rows_determine_roles_quotas_and_revocations() {
    let snapshot = full().snapshot(issuers());
    let facts = &snapshot.operators[&name("ann")];
    assert_eq!(facts.roles, [Role::Viewer].into());
    let tenant: TenantId = "acme".parse().unwrap();
    assert_eq!(facts.tenant_roles, [(Role::Operator, tenant)].into());
    assert!(facts.groups.contains("crew") && snapshot.is_frozen);
    let quota = snapshot.quota(&"acme".parse().unwrap());
    assert_eq!((quota.agents, quota.cpu_ms_per_s), (Some(5), None));
    let agent = deployment("acme/one@3").unwrap();
    assert!(snapshot.revoked_versions.contains(&agent));
    assert!(snapshot.revoked_agents.contains(&agent.0));
    let token = "tok_01h455vb4pex5vsknk084sn02q".parse().unwrap();
    assert!(snapshot.revoked.has_token(&token));
    assert!(snapshot.revoked_operators.is_empty() && snapshot.blocked_tenants.is_empty());
}

#[test]
fn operator_can_be_reinstated_and_keeps_the_first_revocation() {
    let mut access = full();
    let later = ChangeRecord {
        at_ms: 2_000,
        ..record()
    };
    access
        .revoke_operator(&name("ann"), Some(record()))
        .unwrap();
    access.revoke_operator(&name("ann"), Some(later)).unwrap();
    assert_eq!(access.operators[&name("ann")].revoked, Some(record()));
    assert!(
        access
            .snapshot(issuers())
            .revoked_operators
            .contains(&name("ann"))
    );
    access.revoke_operator(&name("ann"), None).unwrap();
    assert!(access.snapshot(issuers()).revoked_operators.is_empty());
    assert!(access.revoke_operator(&name("eve"), None).is_err());
}

#[test]
fn tenant_can_be_blocked_and_unblocked() {
    let (mut access, tenant) = (full(), "acme".parse().unwrap());
    access
        .block_tenant(&tenant, record(), true, Level::Cluster)
        .unwrap();
    assert!(access.snapshot(issuers()).blocked_tenants.contains(&tenant));
    access
        .block_tenant(&tenant, record(), false, Level::Cluster)
        .unwrap();
    assert!(access.snapshot(issuers()).blocked_tenants.is_empty());
    let strange = [("wishes".to_owned(), 1)].into();
    let refused = access.set_tenant(&tenant, strange, record()).unwrap_err();
    assert!(
        refused.to_string().contains("expected one of agents"),
        "{refused}"
    );
}

#[test]
fn policy_update_needs_the_current_version() {
    let mut access = full();
    let by = || (name("ann"), 8);
    let text = || "other".to_owned();
    let put = |access: &mut Access, wanted| {
        let row = access.put_policy(&name("one"), text(), by(), wanted);
        row.map(|row| row.version)
    };
    let current = 1;
    assert_eq!(
        put(&mut access, Some(0)),
        Err(ChangeError::Version { current, wanted: 0 })
    );
    assert_eq!(put(&mut access, Some(1)), Ok(2));
    let long = "x".repeat(POLICY_BYTES_MAX - 4);
    let refused = access.put_policy(&name("two"), long, by(), None);
    assert!(matches!(refused, Err(ChangeError::Full { .. })));
    access.delete_policy(&name("one")).unwrap();
    assert!(access.delete_policy(&name("one")).is_err());
}

#[test]
fn only_expired_api_keys_make_room() {
    let mut access = Access::default();
    for nth in 0..KEYS_MAX {
        let expires_ms = if nth == 0 { 500 } else { 9_000 };
        access
            .add_key(&name(&format!("key-{nth}")), key("ann", expires_ms))
            .unwrap();
    }
    assert!(access.add_key(&name("key-1"), key("ann", 9_000)).is_err());
    access
        .add_key(&name("one-more"), key("ann", 9_000))
        .unwrap();
    assert!(!access.keys.contains_key(&name("key-0")));
    let refused = access.add_key(&name("too-many"), key("ann", 9_000));
    assert!(matches!(refused, Err(ChangeError::Full { .. })));
}

#[test]
fn deployment_id_is_an_agent_and_a_version_number() {
    assert!(deployment("acme/one@12").is_some());
    for text in [
        "",
        "acme/one",
        "acme/one@",
        "acme/one@x",
        "one@1",
        "Acme/one@1",
        "acme/one@-1",
    ] {
        assert!(deployment(text).is_none(), "{text}");
    }
    assert!("cook".parse::<RoleGrant>().is_err() && "viewer@Acme".parse::<RoleGrant>().is_err());
}

#[test]
fn index_forgets_deleted_rows() {
    let mut access = full();
    access.forget_edits();
    for (name, _) in full().edited(&Access::default()) {
        access.put(&name, None).unwrap();
    }
    assert_eq!(access, Access::default());
    let snapshot = access.snapshot(issuers());
    assert!(snapshot.operators.is_empty() && snapshot.quotas.is_empty());
    assert!(snapshot.revoked_agents.is_empty() && snapshot.revoked_versions.is_empty());
    assert_eq!(access.directory(), Default::default());
    let keys = crate::api_keys::Keys::of(&access, ([9; 32], &name("admin")));
    assert_eq!(keys.name_of(&[1; 32]), None);
}

#[test]
fn parts_of_an_export_have_all_rows_and_the_revocations_first() {
    let parts = full().split(1).unwrap();
    let first = |has: fn(&Access) -> bool| parts.iter().position(has).unwrap();
    assert!(first(|part| !part.deployments.is_empty()) < first(|part| !part.operators.is_empty()));
    let (mut whole, mut in_parts) = (Access::default(), Access::default());
    whole.adopt(&full());
    parts.iter().for_each(|part| in_parts.adopt(part));
    assert_eq!((parts.len(), in_parts), (8, whole));
}

#[test]
fn keys_of_sessions_are_bounded_and_end_with_their_operator() {
    let login = |expires_ms| KeyRow {
        login: Some(BTreeSet::new()),
        ..key("ann", expires_ms)
    };
    let mut access = full();
    for at in 0..64 {
        let name = name(&format!("session-{at}"));
        access
            .add_login(&name, login(2_000 + at), Lineage::default())
            .unwrap();
    }
    let denied = access.add_login(&name("one-more"), login(9_000), Lineage::default());
    assert!(matches!(denied, Err(ChangeError::Full { max: 64, .. })));
    let mut later = login(9_000);
    later.made.at_ms = 2_000;
    access
        .add_login(&name("later"), later, Lineage::default())
        .unwrap();
    assert!(!access.keys.contains_key(&name("session-0")));

    access
        .revoke_operator(&name("ann"), Some(record()))
        .unwrap();
    access.revoke_operator(&name("ann"), None).unwrap();
    let valid = access.keys.iter().filter(|(_, key)| key.revoked.is_none());
    assert!(valid.map(|(name, _)| name).eq([&name("first")]));
}

/// Makes a change as the leader commits it.
fn commit(access: &mut Access, change: impl FnOnce(&mut Access)) -> Result<(), ChangeError> {
    access.forget_edits();
    let mut next = access.clone();
    change(&mut next);
    next.settle_names()?;
    *access = next;
    Ok(())
}

#[test]
fn deleted_operator_stays_revoked_and_their_name_is_not_used_again() {
    let (mut access, ann) = (full(), name("ann"));
    commit(&mut access, |access| access.delete_operator(&ann).unwrap()).unwrap();
    let mut restored = Access::decode(&access.encode()).unwrap();
    restored.adopt(&full());
    for mut access in [access, restored] {
        assert!(access.snapshot(issuers()).revoked_operators.contains(&ann));
        let refused = Err(ChangeError::DeletedOperator(ann.clone()));
        let set = access.set_operator(&ann, BTreeSet::new(), BTreeSet::new(), record());
        assert_eq!(set.map(drop), refused);
        let public = Some(String::new());
        assert_eq!(
            access.set_deployer(&ann, "id".into(), public, record()),
            refused
        );
    }
}

#[test]
fn names_of_keys_tools_and_databases_are_reserved_by_the_policy_that_contains_them() {
    fn shop() -> Address {
        "acme/shop".parse().unwrap()
    }
    type Change = fn(&mut Access);
    let add_key: Change = |access| access.add_key(&name("first"), key("bob", 9_000)).unwrap();
    let add_tool: Change = |access| {
        let row = ToolRow {
            server: ToolServer::Command(name("files")),
            secret: None,
            headers: RequestHeaders::default(),
            oauth: None,
            approved: [].into(),
            changed: record(),
        };
        access.set_tool(&shop(), row).unwrap();
    };
    let add_database: Change = |access| {
        let row = DatabaseRow {
            settings: caxton_databases::Settings::new("redis://cache.example".parse().unwrap()),
            secret: None,
            changed: record(),
        };
        access.set_database(&shop(), row).unwrap();
    };
    let cases: [(&str, Change, Change); 3] = [
        (r#"ApiKey::"first""#, add_key, |access| {
            drop(access.keys.remove(&name("first")))
        }),
        (r#"Tool::"acme/shop/refund""#, add_tool, |access| {
            drop(access.tools.remove(&shop()))
        }),
        (r#"Database::"acme/shop""#, add_database, |access| {
            drop(access.databases.remove(&shop()))
        }),
    ];
    for (text, add, remove) in cases {
        let mut access = Access::default();
        let put = |access: &mut Access, policy, text: &str| {
            let put = |access: &mut Access| {
                (access.put_policy(&name(policy), text.into(), (name("ann"), 1), None)).unwrap();
            };
            commit(access, put).unwrap();
        };
        put(&mut access, "one", text);
        commit(&mut access, add).unwrap();
        commit(&mut access, remove).unwrap();
        put(&mut access, "one", text);
        put(&mut access, "other", "");
        let refused = commit(&mut access, add);
        assert!(
            matches!(refused, Err(ChangeError::Reserved { .. })),
            "{text}"
        );
        put(&mut access, "one", "");
        assert_eq!(commit(&mut access, add), Ok(()));
    }
}
