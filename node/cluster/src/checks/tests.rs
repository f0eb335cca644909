use std::time::{Duration, SystemTime, UNIX_EPOCH};

use caxton_environment::disk::Space;

use super::*;

const DAY: u64 = 86_400;
const GIB: u64 = 1 << 30;

/// Three control nodes, two of which have the CA's passphrase.
const GROUP: ControlGroup = ControlGroup {
    without_leader: None,
    members: 3,
    running: 2,
    signers: 2,
    running_signers: 1,
    has_wrong_passphrase: false,
};

fn at(days: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(days * DAY)
}

/// The facts of a healthy member, on day 1,000.
pub(crate) fn healthy() -> Facts {
    let valid = |kind, from, to| Validity::new(kind, at(to)).from(at(from));
    Facts {
        now: at(1_000),
        phase: Phase::Ready,
        is_draining: false,
        is_frozen: false,
        frozen_since: None,
        is_store_writable: true,
        is_store_in_place: true,
        is_audit_writable: true,
        audit_verification: None,
        jobs: Vec::new(),
        disk_usage: DiskUsage {
            audit_bytes: GIB,
            audit_bytes_max: 40 * GIB,
            ..DiskUsage::default()
        },
        audit_queue: Fill {
            used: 1,
            max: 4_096,
        },
        disk: Some(Space {
            free: 50 * GIB,
            size: 100 * GIB,
        }),
        dead_letters: Some(3),
        other_members: Some(OtherMembers {
            known: 2,
            connected: 1,
            cut_off: 0,
            is_removed: false,
            is_revoked: false,
        }),
        control_group: Some(GROUP),
        validities: vec![
            valid(Kind::Certificate, 990, 1_080),
            valid(Kind::ApiCertificate, 990, 1_080),
            valid(Kind::Root, 0, 3_650),
            // An older authority has expired beside its successor.
            valid(Kind::Intermediate, 0, 700),
            valid(Kind::Intermediate, 600, 1_300),
            valid(Kind::RevocationList, 999, 1_006),
            Validity::new(Kind::Policies, at(1_006)).warn_before(Duration::from_secs(3 * DAY)),
            valid(Kind::ApiKey, 0, 900).named("old"),
            valid(Kind::ApiKey, 900, 1_100).named("ci"),
        ],
        is_without_jwt_keys: false,
        protections: Default::default(),
        partitions: None,
        contradicting_clocks: None,
        is_frozen_locally: false,
        tenants: vec![("shop".parse().unwrap(), Fill { used: 79, max: 100 })],
        blocked_receivers: 0,
        has_workers: false,
        encryption: None,
        secrets: None,
        backups: None,
        mirror: None,
        changed_tools: 0,
        key_providers: [].into(),
    }
}

/// The checks that do not pass after `change`, as `name: outcome: text`.
fn found(change: impl FnOnce(&mut Facts)) -> Vec<String> {
    let mut facts = healthy();
    change(&mut facts);
    let checks = judge(&facts).into_iter();
    let bad = checks.filter(|check| check.outcome != CheckStatus::Pass);
    bad.map(|check| {
        assert!(
            check.remedy.is_some_and(|remedy| !remedy.is_empty()),
            "{}",
            check.name
        );
        format!("{}: {}: {}", check.name, check.outcome.word(), check.text)
    })
    .collect()
}

fn expire(kind: Kind, day: u64) -> impl FnOnce(&mut Facts) {
    move |facts| {
        let mut own = facts.validities.iter_mut().rev();
        own.find(|one| one.kind == kind).unwrap().not_after = at(day);
    }
}

/// A change to healthy facts, and the check that reports it.
type Case = (fn(&mut Facts), &'static str);

#[test]
fn healthy_node_passes_every_check() {
    assert_eq!(found(|_| {}), Vec::<String>::new());
    assert_eq!(CheckStatus::worst(&judge(&healthy())), CheckStatus::Pass);
}

#[test]
fn failed_check_reports_its_cause() {
    let fails: [Case; 6] = [
        (
            |facts| facts.phase = Phase::Draining,
            "lifecycle: fail: the node is draining",
        ),
        (
            |facts| facts.is_store_writable = false,
            "store: fail: the store does not accept writes",
        ),
        (
            |facts| {
                facts.disk = Some(Space {
                    free: 1 << 20,
                    size: 100 * GIB,
                })
            },
            "disk: fail: 1.0 MiB of 100.0 GiB free for data",
        ),
        (
            |facts| expire(Kind::Certificate, 997)(facts),
            "certificate: fail: the node's certificate expired 3 days ago (1972-09-24T00:00:00Z)",
        ),
        (
            |facts| expire(Kind::Policies, 999)(facts),
            "policies: fail: the node's copy of the policies expired 24 hours ago (1972-09-26T00:00:00Z)",
        ),
        (
            |facts| {
                facts.other_members = Some(OtherMembers {
                    known: 2,
                    connected: 0,
                    cut_off: 0,
                    is_removed: true,
                    is_revoked: false,
                })
            },
            "members: fail: this node was removed from its cluster",
        ),
    ];
    for (change, expected) in fails {
        assert_eq!(found(change), [expected]);
    }
}

#[test]
fn control_group_that_cannot_act_is_a_warning() {
    let warning = |group: ControlGroup| {
        let found = found(|facts| facts.control_group = Some(group));
        found.into_iter().next().unwrap_or_default()
    };
    let leaderless = |seconds| ControlGroup {
        without_leader: Some(Duration::from_secs(seconds)),
        ..GROUP
    };
    assert_eq!(warning(leaderless(2)), "", "an election");
    assert_eq!(
        warning(leaderless(60)),
        "control-group: warn: no node leads the cluster: nothing can be changed, issued or revoked"
    );
    let minority = ControlGroup {
        running: 1,
        ..leaderless(2)
    };
    assert_eq!(warning(minority), warning(leaderless(60)));
    let locked = ControlGroup {
        has_wrong_passphrase: true,
        ..GROUP
    };
    assert!(warning(locked).contains("cannot open the CA's keys"));
    let signers = |members, signers, running_signers| {
        warning(ControlGroup {
            members,
            signers,
            running_signers,
            ..GROUP
        })
    };
    assert!(
        signers(3, 2, 0)
            .contains("no control node with the CA's passphrase or provider is running")
    );
    assert!(signers(3, 1, 1).contains("only one of 3 control nodes has the CA's passphrase"));
    // The second of two nodes has no vote, and could not take over.
    assert_eq!(signers(2, 1, 1), "");
    assert_eq!(signers(1, 1, 1), "");
}

#[test]
fn isolated_member_is_told_to_set_mesh_join() {
    let check = members(OtherMembers {
        known: 2,
        connected: 0,
        cut_off: 0,
        is_removed: false,
        is_revoked: false,
    });
    let remedy = check.remedy.unwrap_or_default();
    assert!(remedy.contains("mesh.join"), "{remedy}");
}

#[test]
fn conditions_that_need_an_operator_soon_are_warnings() {
    let warns: [Case; 13] = [
        (
            |facts| facts.blocked_receivers = 2,
            "outboxes: warn: durable messages to 2 receivers have waited for more than a minute",
        ),
        (
            |facts| (facts.is_frozen, facts.is_frozen_locally) = (true, true),
            "freeze: warn: the programs of this node are frozen",
        ),
        (
            |facts| facts.tenants[0].1.used = 80,
            "tenant-storage: warn: tenant `shop` stores 80 B of 100 B: at the limit, its new work is refused",
        ),
        (
            |facts| {
                facts.is_frozen = true;
                facts.frozen_since = Some(at(999));
            },
            "freeze: warn: the programs of all tenants are frozen since 1972-09-26T00:00:00Z",
        ),
        (
            |facts| facts.is_frozen = true,
            "freeze: warn: the programs of all tenants are frozen",
        ),
        (
            |facts| facts.is_draining = true,
            "drain: warn: the node is drained: it accepts no new agents",
        ),
        (
            |facts| {
                facts.other_members = Some(OtherMembers {
                    known: 2,
                    connected: 0,
                    cut_off: 0,
                    is_removed: false,
                    is_revoked: false,
                })
            },
            "members: warn: isolated: no connection to any of 2 other members",
        ),
        (
            |facts| {
                facts.disk = Some(Space {
                    free: GIB / 2,
                    size: 100 * GIB,
                })
            },
            "disk: warn: 512.0 MiB of 100.0 GiB free for data",
        ),
        (
            |facts| facts.is_audit_writable = false,
            "audit-log: warn: the audit log could not write the last event: actions that must be audited are refused",
        ),
        (
            |facts| facts.audit_queue.used = 3_000,
            "audit-log: warn: 3000 of 4096 events are queued",
        ),
        (
            |facts| expire(Kind::ApiKey, 1_005)(facts),
            "api-keys: warn: an API key expires in 5 days (1972-10-02T00:00:00Z)",
        ),
        (
            |facts| expire(Kind::ApiCertificate, 1_010)(facts),
            "api-certificate: warn: the certificate of the API expires in 10 days (1972-10-07T00:00:00Z)",
        ),
        (
            |facts| facts.is_without_jwt_keys = true,
            "jwt-keys: warn: no keys of the JSON Web Token issuer are loaded: its tokens are refused",
        ),
    ];
    for (change, expected) in warns {
        assert_eq!(found(change), [expected]);
    }
}

#[test]
fn expired_node_certificate_needs_a_join_token() {
    let certificate = Validity::new(Kind::Certificate, at(2)).from(at(1));
    let remedy = |day: u64| Kind::Certificate.check(&[&certificate], at(day))?.remedy;
    assert!(remedy(3).is_some_and(|remedy| remedy.contains("token create --join")));
    assert_eq!(remedy(1), None);
}

#[test]
fn clock_before_a_certificate_is_reported_with_both_dates() {
    let found = found(|facts| facts.now = at(0) + Duration::from_secs(100));
    let certificate = found.iter().find(|check| check.starts_with("certificate:"));
    assert_eq!(
        certificate.map(String::as_str),
        Some(
            "certificate: fail: the node's certificate is not valid before 1972-09-17T00:00:00Z, \
             and this machine's clock says 1970-01-01T00:01:40Z"
        )
    );
}

#[test]
fn small_disks_and_short_certificates_do_not_always_warn() {
    let small = Space {
        free: GIB / 2,
        size: 2 * GIB,
    };
    assert!(found(|facts| facts.disk = Some(small)).is_empty());
    let hour = Duration::from_secs(3_600);
    let short =
        Validity::new(Kind::ApiCertificate, at(1_000) + 20 * hour).from(at(1_000) - 4 * hour);
    assert!(found(|facts| facts.validities.push(short)).is_empty());
}

#[test]
fn sizes_and_durations_are_human_readable() {
    assert_eq!(
        [0, 1_023, 1_536, 5 << 40].map(bytes),
        ["0 B", "1023 B", "1.5 KiB", "5.0 TiB"]
    );
    let spans = [1, 119, 120, 7_200, 3 * DAY].map(|seconds| span(Duration::from_secs(seconds)));
    assert_eq!(
        spans,
        ["1 second", "119 seconds", "2 minutes", "2 hours", "3 days"]
    );
}

#[test]
fn node_with_a_revoked_certificate_is_not_ready() {
    let check = members(OtherMembers {
        known: 2,
        connected: 0,
        cut_off: 0,
        is_removed: false,
        is_revoked: true,
    });
    assert_eq!(check.outcome, CheckStatus::Fail);
    assert!(check.text.contains("was revoked"), "{}", check.text);
}

#[test]
fn audit_log_warns_before_it_has_used_its_share() {
    for (used, month, expected) in [
        (1, 38, None),
        (
            1,
            40,
            Some(
                "at its current rate the audit log runs out of room within a month: it needs 40.0 GiB, and 39.0 GiB are left for it",
            ),
        ),
        (29, 0, None),
        (30, 0, Some("the log has 30.0 GiB of its share of 40.0 GiB")),
        (
            40,
            0,
            Some("the log has 40.0 GiB of its share of 40.0 GiB: messages are refused"),
        ),
    ] {
        let found = found(|facts| {
            facts.disk_usage.audit_bytes = used * GIB;
            facts.disk_usage.audit_month_bytes = month * GIB;
        });
        let expected = expected.map(|text| format!("audit-log: warn: {text}"));
        assert_eq!(found, Vec::from_iter(expected));
    }
}

#[test]
fn disk_check_says_for_how_many_days_the_disk_lasts() {
    for (audit_month, other_daily, lasts, outcome) in [
        (0, 0, "more than 365 days", CheckStatus::Pass),
        (30, 0, "50 days", CheckStatus::Pass),
        (30, 2, "16 days", CheckStatus::Pass),
        (30, 3, "12 days", CheckStatus::Warn),
        (0, 51, "less than a day", CheckStatus::Warn),
    ] {
        let mut facts = healthy();
        facts.disk_usage.audit_month_bytes = audit_month * GIB;
        facts.disk_usage.other_daily_bytes = other_daily * GIB;
        let mut checks = judge(&facts).into_iter();
        let check = checks.find(|check| check.name == "disk").unwrap();
        let text = format!(
            "50.0 GiB of 100.0 GiB free for data, which lasts for {lasts} at the current rate"
        );
        assert_eq!((check.text, check.outcome), (text, outcome));
    }
}

#[test]
fn checks_do_not_pass_while_what_they_promise_is_missing() {
    fn partitions(facts: &mut Facts, unreached: usize, has_pinned_agents: bool) {
        facts.partitions = Some(PartitionCounts {
            all: 2,
            unreached,
            has_pinned_agents,
        });
    }
    let cases: [Case; 8] = [
        (|facts| partitions(facts, 1, false), "partitions: warn"),
        (|facts| partitions(facts, 2, true), "partitions: warn"),
        (|facts| partitions(facts, 2, false), "partitions: fail"),
        (|facts| facts.contradicting_clocks = Some(1), "clock: warn"),
        (|facts| facts.contradicting_clocks = Some(2), "clock: fail"),
        (
            |facts| facts.protections.encryption.with = 1,
            "encryption: warn",
        ),
        (
            |facts| (facts.has_workers, facts.protections.workers.without) = (true, 1),
            "workers: warn",
        ),
        (
            |facts| facts.other_members.as_mut().unwrap().cut_off = 1,
            "members: warn",
        ),
    ];
    for (change, expected) in cases {
        let found = found(change);
        assert!(
            found.len() == 1 && found[0].starts_with(expected),
            "{expected}: {found:?}"
        );
    }
}

#[test]
fn checks_for_anybody_have_every_outcome_and_no_name_or_error() {
    let canary = || "canary".to_owned();
    let mut facts = healthy();
    facts.tenants = vec![(canary().parse().unwrap(), Fill { used: 9, max: 10 })];
    facts.key_providers = [(canary(), Some(canary()))].into();
    facts.audit_verification = Some(caxton_audit_service::Verification {
        at: facts.now,
        lines: 0,
        finding: Some(canary()),
    });
    facts.backups = Some(BackupFacts {
        taken: Some(facts.now),
        bytes: 1,
        name: canary(),
        every: Duration::from_secs(DAY),
        started: facts.now,
        seen: None,
        failure: None,
    });
    facts.mirror = Some(MirrorFacts {
        failure: Some(canary()),
        ..MirrorFacts::default()
    });
    let failing = |name| caxton_environment::jobs::JobStatus {
        name,
        last_success: None,
        backlog: 0,
        failure: Some(canary()),
        busy_since: None,
    };
    facts.jobs = Vec::from(["audit-export-file", "otlp-logs", "rotation-ca"].map(failing));

    let names_canary = |check: &Check| format!("{check:?}").contains("canary");
    let checks = judge(&facts);
    assert_eq!(checks.iter().filter(|one| names_canary(one)).count(), 8);
    for check in checks {
        let public = check.clone().for_anybody();
        assert!(!names_canary(&public), "{public:?}");
        assert_eq!(public.outcome, check.outcome);
        assert!(names_canary(&check) || public == check, "{public:?}");
    }
}
