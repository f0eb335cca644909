use super::*;
use uuid::Uuid;

const KEPT: usize = 20;

pub(in crate::registry) fn deployment(program: u8) -> Deployment {
    Deployment {
        idle_after_ms: None,
        card: Card::default(),
        address: "acme/one".parse().unwrap(),
        by: "operator:admin".parse().unwrap(),
        program: Digest([program; 32]),
        source: "one.wasm".into(),
        limits: BTreeMap::new(),
        protocols: vec![],
        services: vec![],
        rights: vec!["send acme/*".into()],
        accepts: Accepts::default(),
        environment: BTreeMap::new(),
        manifest: vec![],
        if_version: None,
        triggers: Triggers::default(),
        canary: None,
        force: false,
        entities: None,
    }
}

fn id() -> AgentId {
    AgentId::from_uuid(Uuid::from_u128(1))
}

#[test]
fn repeated_deployment_changes_nothing() {
    let first = deployment(1).plan(None, 5, KEPT, id).unwrap();
    assert_eq!(first.outcome, PlanResult::Created);
    let mut again = deployment(1);
    again.source = "renamed.wasm".into();
    let second = again.plan(Some(&first.record), 9, KEPT, id).unwrap();
    assert_eq!(
        (second.outcome, second.changes),
        (PlanResult::Unchanged, vec![])
    );
    assert_eq!(second.record, first.record);
}

#[test]
fn changed_limit_makes_a_new_version_and_is_named() {
    let first = deployment(1).plan(None, 5, KEPT, id).unwrap().record;
    let mut more = deployment(1);
    more.limits.insert("memory_bytes".into(), 1);
    let plan = more.plan(Some(&first), 9, KEPT, id).unwrap();
    assert_eq!(plan.record.current, 2);
    let change = Change {
        field: "limits.memory_bytes".into(),
        from: None,
        to: Some("1".into()),
    };
    assert_eq!(plan.changes, vec![change]);
}

#[test]
fn each_changed_variable_is_named_and_a_rollback_restores_it() {
    let with = |variables: &[(&str, &str)]| {
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).into(), (*value).into()));
        Deployment {
            environment: variables.collect(),
            ..deployment(1)
        }
    };
    let change = |name: &str, from: Option<&str>, to: Option<&str>| Change {
        field: format!("environment.{name}"),
        from: from.map(Into::into),
        to: to.map(Into::into),
    };
    let first = with(&[("CITY", "Graz"), ("LOG", "info")]);
    let first = first.plan(None, 5, KEPT, id).unwrap().record;
    let second = with(&[("CITY", "Linz"), ("AREA", "")]);
    let second = second.plan(Some(&first), 9, KEPT, id).unwrap();
    assert_eq!(
        second.changes,
        [
            change("AREA", None, Some("")),
            change("CITY", Some("Graz"), Some("Linz")),
            change("LOG", Some("info"), None),
        ]
    );
    let back = plan_rollback(&second.record, None, false).unwrap();
    let restored = back.record.current_version().unwrap();
    assert_eq!(restored.environment["CITY"], "Graz");
    assert_eq!(back.changes.len(), 3);
}

#[test]
fn deployment_leaves_a_stopped_agent_stopped() {
    let mut first = deployment(1).plan(None, 5, KEPT, id).unwrap().record;
    first.desired = Desired::Stopped;
    let second = deployment(2)
        .plan(Some(&first), 9, KEPT, id)
        .unwrap()
        .record;
    assert_eq!((second.current, second.desired), (2, Desired::Stopped));
}

#[test]
fn if_version_detects_concurrent_changes() {
    let first = deployment(1).plan(None, 5, KEPT, id).unwrap().record;
    let guarded = |wanted| Deployment {
        if_version: Some(wanted),
        ..deployment(2)
    };
    let mismatch = Err(PlanError::VersionMismatch {
        current: 1,
        wanted: 0,
    });
    assert_eq!(guarded(0).plan(Some(&first), 9, KEPT, id), mismatch);
    assert!(guarded(1).plan(Some(&first), 9, KEPT, id).is_ok());
    assert!(guarded(0).plan(None, 9, KEPT, id).is_ok());
}

#[test]
fn only_one_version_is_kept_if_configured() {
    let first = deployment(1).plan(None, 0, 1, id).unwrap().record;
    let second = deployment(2).plan(Some(&first), 1, 1, id).unwrap().record;
    assert_eq!((second.versions.len(), second.current), (1, 2));
    assert!(second.current_version().is_some());
    assert!(plan_rollback(&second, None, false).is_err());
}

#[test]
fn versions_stay_while_runs_may_use_them() {
    let mut record = deployment(1).plan(None, 0, 1, id).unwrap().record;
    // The deployed program, whether versions have journals, the one with an open run, and the result.
    for (program, has_journal, open, expected) in [
        (2, true, None, vec![1, 2]),
        (3, true, Some(1), vec![1, 2, 3]),
        (4, true, Some(1), vec![1, 3, 4]),
        (5, true, None, vec![4, 5]),
        (5, true, None, vec![4, 5]),
        (6, false, None, vec![6]),
    ] {
        let mut next = deployment(program)
            .plan(Some(&record), 0, 1, id)
            .unwrap()
            .record;
        // As a shard receives it.
        next.versions.retain(|one| one.number == next.current);
        next.keep_versions(&record, |_| has_journal, |one| Some(one.number) == open);
        let kept: Vec<u64> = next.versions.iter().map(|one| one.number).collect();
        assert_eq!(kept, expected);
        record = next;
    }
}

#[test]
fn rollback_finds_only_retained_versions() {
    let mut record = deployment(0).plan(None, 0, KEPT, id).unwrap().record;
    for program in 1..=30 {
        record = deployment(program)
            .plan(Some(&record), u64::from(program), KEPT, id)
            .unwrap()
            .record;
    }
    assert_eq!((record.versions.len(), record.current), (KEPT, 31));
    assert_eq!(
        plan_rollback(&record, Some(1), false),
        Err(PlanError::NoSuchVersion(1))
    );
    let back = plan_rollback(&record, None, false).unwrap();
    assert_eq!(
        (back.record.current, back.outcome),
        (30, PlanResult::Updated)
    );
    let next = deployment(99)
        .plan(Some(&back.record), 99, KEPT, id)
        .unwrap();
    assert_eq!(next.record.current, 32, "numbers are not used twice");
}
