//! Each check of `doctor` notices when the thing itself breaks. Those of secrets, tools, key providers, backups, the mirror, the disk and the
//! network are tested with these parts.

use std::net::TcpListener;

use anyhow::Result;
use caxton_cluster_tests::{Home, clock::home_with_clock, unwritable::Unwritable};
use caxton_testing::needs;

use crate::node::{
    binary,
    shell::{succeed, three_nodes, until},
};

const DATA: &str = ".local/share/caxton/dev/node-1";

/// Prints the findings of the context's node, with fewer requests than `caxton doctor`.
pub(crate) const FINDINGS: &str = r#"caxton api get /api/v1/checks --jq ".items[] | select(.name == \"$(caxton whoami --jq .node)\") | .checks[].text""#;

/// Waits until `caxton doctor` has a check with this result, whose finding contains `text`.
pub(crate) fn until_finding(home: &Home, check: &str, result: &str, text: &str) -> Result<()> {
    until_in(home, "caxton doctor", check, result, text)
}

/// The same for another line that runs `doctor`.
pub(crate) fn until_in(
    home: &Home,
    doctor: &str,
    check: &str,
    result: &str,
    text: &str,
) -> Result<()> {
    let line = format!(
        r#"{doctor} --jq '.checks[] | "\(.check): \(.result): \(.found)"' >checks
        grep -E '^{check}: ({result}): .*{text}' checks || ! cat checks"#
    );
    until(home, &line).map(drop)
}

fn metric(home: &Home, name: &str, job: &str) -> Result<u64> {
    let line = format!(
        r#"caxton api get /metrics | grep -F 'caxton_job_{name}{{name="{job}"}}' | cut -d' ' -f2"#
    );
    Ok(succeed(home, &line)?.parse()?)
}

#[test]
fn edited_shortened_or_missing_audit_log_fails_its_check_while_the_node_runs() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(&home, "caxton tenant create acme")?;
    let log = format!("$(echo {DATA}/audit/segment-*.log)");
    // In place, because the node has the file open.
    let edit = |word: &str| {
        format!(
            "printf {word} | dd of={log} bs=1 seek=$(grep -abo node_st {log} | cut -d: -f1) conv=notrunc"
        )
    };
    for (damage, repair, finding) in [
        (
            edit("node_stopped"),
            edit("node_started"),
            "edited at line 0",
        ),
        (
            format!("cp {log} whole; truncate -s -20 {log}"),
            format!("cat whole >{log}"),
            "truncated",
        ),
        (
            format!("mv {DATA}/audit away"),
            format!("mv away {DATA}/audit"),
            "checkpoint",
        ),
    ] {
        until_finding(&home, "audit-log", "pass", "events were verified")?;
        succeed(&home, &damage)?;
        // A request that is audited would write to the damaged file.
        until(
            &home,
            &format!(
                "(caxton api get /health/ready 2>&1 || true) | grep -q 'audit-log. needs a credential' && grep -q 'not what this node has signed.*{finding}' node.log"
            ),
        )?;
        succeed(&home, &repair)?;
    }
    succeed(&home, &edit("node_stopped"))?;
    until_finding(&home, "audit-log", "fail", "edited at line 0")?;
    until_finding(&home, "readiness", "fail", "audit log")?;
    assert_eq!(metric(&home, "failing", "audit-verification")?, 1);
    assert!(succeed(&home, "caxton audit head --jq .verification.finding")?.starts_with("edited"));
    Ok(())
}

#[test]
fn failing_exports_report_their_backlog_and_last_success() -> Result<()> {
    let mut home = Home::new(binary())?;
    let closed = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    home.set(
        "CAXTON_AUDIT_EXPORT_FILE",
        home.path()
            .join("collector/audit.log")
            .display()
            .to_string(),
    );
    home.set(
        "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
        format!("http://{closed}/v1/metrics"),
    );
    home.set("OTEL_METRIC_EXPORT_INTERVAL", "1000");
    succeed(&home, "mkdir collector")?;
    let _node = home.start_node(&[])?;
    until_finding(
        &home,
        "audit-export",
        "pass",
        "succeeded .* ago, with a backlog of 0 events",
    )?;
    succeed(&home, "mv collector away && caxton tenant create acme")?;
    until_finding(&home, "audit-export", "warn", "fails .* it last succeeded")?;
    for name in ["failing", "backlog", "last_success_timestamp_seconds"] {
        assert!(metric(&home, name, "audit-export-file")? > 0, "{name}");
    }
    succeed(&home, "mv away collector")?;
    until_finding(&home, "audit-export", "pass", "backlog of 0 events")?;
    succeed(&home, "grep tenant_updated collector/audit.log")?;
    until_finding(&home, "otlp", "warn", "the export of metrics fails")
}

#[test]
fn rotation_that_cannot_write_its_key_is_reported() -> Result<()> {
    let mut home = Home::new(binary())?;
    succeed(&home, "umask 077; printf %064d 5 >data.key")?;
    home.set(
        "CAXTON_ENCRYPTION_KEY_FILE",
        home.path().join("data.key").display().to_string(),
    );
    home.set("CAXTON_ENCRYPTION_ROTATE_AFTER", "2s");
    let _node = home.start_node(&[])?;
    until_finding(
        &home,
        "rotation",
        "pass",
        "the CA succeeded .* the data key succeeded",
    )?;
    let keyring = Unwritable::make(&home.path().join(DATA).join("encryption.keys"))?;
    until_finding(
        &home,
        "rotation",
        "warn",
        "the rotation of the data key fails",
    )?;
    until_finding(&home, "encryption", "warn", "failed")?;
    keyring.restore()?;
    until_finding(&home, "rotation", "pass", "the data key succeeded")
}

#[test]
fn checks_of_one_node_follow_its_store_tenants_settings_and_machine() -> Result<()> {
    let mut home = Home::new(binary())?;
    let closed = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    home.set("CAXTON_AUTH_JWT_ISSUER", "https://login.example");
    home.set("CAXTON_AUTH_JWT_AUDIENCES", "caxton");
    home.set("CAXTON_AUTH_JWT_JWKS_URL", format!("https://{closed}/keys"));
    let node = home.start_node(&[])?;
    until_finding(&home, "jwt-keys", "warn", "no keys")?;
    succeed(
        &home,
        "caxton agent deploy demo:script --limit kv_value_bytes=64KiB",
    )?;
    let (file, away) = (format!("{DATA}/node.redb"), "away");
    for (check, result, text, damage, repair) in [
        (
            "store",
            "fail",
            "no longer in the data folder",
            format!("mv {file} {away}"),
            format!("mv {away} {file}"),
        ),
        (
            "freeze",
            "warn",
            "are stopped since",
            "caxton agent freeze --all --yes --reason drill".into(),
            "caxton agent unfreeze".into(),
        ),
        (
            "context",
            "fail",
            "mode 0644",
            "chmod 644 .config/caxton/contexts/dev*".into(),
            "chmod 600 .config/caxton/contexts/dev*".into(),
        ),
    ] {
        until_finding(&home, check, "pass", "")?;
        succeed(&home, &damage)?;
        until_finding(&home, check, result, text)?;
        succeed(&home, &repair)?;
    }
    succeed(&home, "caxton message send --to script --content trap")?;
    until_finding(&home, "dead-letters", "pass", "1 dead letter")?;
    succeed(
        &home,
        "caxton agent kv set script large $(printf %060000d 0) && caxton tenant quota default --storage 64KiB",
    )?;
    until_finding(&home, "tenant-storage", "warn", "tenant `default` stores")?;
    until_in(
        &home,
        "ulimit -n 512; caxton doctor",
        "open files",
        "fail",
        "512",
    )?;
    succeed(
        &home,
        "caxton security init-ca --dir other --trust-domain other.example --no-passphrase",
    )?;
    until_in(
        &home,
        "caxton doctor --ca-file other/trust.pem",
        "trust",
        "fail",
        "",
    )?;
    succeed(
        &home,
        "caxton apikey create lost --out lost && caxton revoke key lost --yes",
    )?;
    until_in(
        &home,
        "caxton doctor --api-key-file lost",
        "access",
        "fail",
        "revoked",
    )?;
    node.stop()?;
    until_finding(&home, "node", "fail", "")
}

#[test]
fn checks_of_a_cluster_follow_its_members() -> Result<()> {
    let home = Home::new(binary())?;
    let [_first, second, third] = three_nodes(&home)?;
    succeed(&home, "caxton agent deploy demo:echo")?;
    until(&home, "test $(caxton cluster status --jq .survives) = 1")?;
    for check in ["members", "control-group", "partitions", "cluster"] {
        until_finding(&home, check, "pass", "")?;
    }
    second.kill()?;
    third.kill()?;
    until_finding(&home, "members", "warn", "isolated")?;
    until_finding(&home, "control-group", "warn", "no node leads")?;
    until_finding(&home, "partitions", "fail", "leaders of 0 of")?;
    until_finding(&home, "cluster", "fail", "")
}

#[test]
fn member_with_other_settings_or_another_clock_is_reported() -> Result<()> {
    let Some((mut home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let plain = Home::new(binary())?;
    let first = plain.start_node(&[])?;
    let token = plain.path().join("token").display().to_string();
    succeed(&plain, "umask 077; caxton token create --join -q >token")?;
    home.set("CAXTON_MESH_TOKEN_FILE", token);
    home.set("CAXTON_ISOLATION", "process");
    let seeds = format!("{},{}", first.mesh_address()?, "127.0.0.1:9");
    let _second = home.start_node(&["--name", "node-2", "--join", &seeds])?;
    until_finding(&plain, "workers", "warn", "no process isolation")?;
    until_finding(&plain, "seeds", "warn", "is not the address of a member")?;
    until_finding(&plain, "clocks", "pass", "")?;
    shift("+30")?;
    until_finding(
        &plain,
        "clocks",
        "warn",
        "s (behind|ahead of) the other members",
    )?;
    shift("+2d")?;
    until_finding(&plain, "clock", "warn", "contradict")?;
    // Only a node that gets its policies from another can have an old copy.
    first.kill()?;
    let doctor = "caxton --local .local/share/caxton/dev/node-2 doctor";
    // Until it notices the loss, it would note a contact at the later time.
    until_in(&home, doctor, "members", "warn", "no connection to any")?;
    shift("+30d")?;
    until_in(&home, doctor, "contact", "fail", "expired")?;
    until_in(&home, doctor, "policies", "fail", "expired")
}

#[test]
fn member_of_another_version_is_reported() -> Result<()> {
    let (home, version) = (Home::new(binary())?, env!("CARGO_PKG_VERSION"));
    let first = home.start_node(&[])?;
    succeed(
        &home,
        &format!(
            "set -e; umask 077; caxton token create --join -q >token; cp -L bin/caxton newer
            for at in $(LC_ALL=C grep -aboF caxton/{version} newer | cut -d: -f1); do
                printf caxton/9 | dd of=newer bs=1 seek=$at conv=notrunc
            done"
        ),
    )?;
    let mut newer = Home::new(home.path().join("newer"))?;
    let token = home.path().join("token").display().to_string();
    newer.set("CAXTON_MESH_TOKEN_FILE", token);
    let _second = newer.start_node(&["--name", "node-2", "--join", &first.mesh_address()?])?;
    until_finding(&home, "versions", "warn", &format!("run {version} and 9"))
}

#[test]
fn all_that_expires_is_reported_when_its_time_has_passed() -> Result<()> {
    let Some((mut home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    succeed(
        &home,
        "caxton security init-ca --dir other --trust-domain other.example --no-passphrase",
    )?;
    home.set("CAXTON_AUDIT_EXPORT_ADDRESS", "127.0.0.1:9");
    home.set(
        "CAXTON_AUDIT_EXPORT_CA",
        home.path().join("other/trust.pem").display().to_string(),
    );
    let _node = home.start_node(&[])?;
    succeed(&home, "caxton apikey create brief --ttl 4h --out brief")?;
    until_finding(&home, "audit-export", "warn", "to its receiver fails")?;
    let doctor = format!("caxton --local {DATA} doctor");
    until_in(&home, &doctor, "api-keys", "pass", "")?;
    shift("+210m")?;
    until_in(&home, &doctor, "api-keys", "warn", "")?;
    until_in(&home, &doctor, "clock", "fail", "s difference")?;
    shift("+40y")?;
    for check in [
        "certificate",
        "api-certificate",
        "ca-files",
        "root",
        "intermediate",
        "revocation-lists",
    ] {
        until_in(&home, &doctor, check, "warn|fail", "expired")?;
    }
    Ok(())
}

#[test]
fn low_limit_of_mappings_is_reported() -> Result<()> {
    needs!(Mounts);
    let doctor = "echo 1000 >limit; unshare --mount sh -c 'mount --bind limit /proc/sys/vm/max_map_count && exec \"$@\"' sh caxton doctor";
    until_in(
        &Home::new(binary())?,
        doctor,
        "mappings",
        "warn",
        "max_map_count 1000",
    )
}

#[test]
fn messages_that_wait_for_a_lost_node_and_a_node_that_stops_are_reported() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, _second, third] = three_nodes(&home)?;
    succeed(
        &home,
        "caxton agent deploy demo:script --pinned && caxton agent deploy demo:echo --pinned --context node-3",
    )?;
    third.kill()?;
    succeed(
        &home,
        "caxton message send --to script --content 'send echo hi' --wait",
    )?;
    // The check waits for a minute, and so does one series of attempts.
    let waits = || until_finding(&home, "outboxes", "warn", "to 1 receiver");
    waits().or_else(|_early| waits())?;
    succeed(
        &home,
        "caxton message send --to script --content 'nap 20000' --delivery at-most-once",
    )?;
    first.terminate()?;
    until_finding(&home, "lifecycle", "fail", "draining")
}

#[test]
fn local_doctor_names_the_command_that_ends_the_freeze_of_the_cluster() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(&home, "caxton agent freeze --all --yes")?;
    let commands = r#"[.. | .command? // empty | select(contains("unfreeze"))] | unique[]"#;
    let doctor = format!("caxton --local {DATA} doctor");
    let advised = succeed(&home, &format!("{doctor} --jq '{commands}' || true"))?;
    assert_eq!(advised, "caxton agent unfreeze");
    until_in(&home, &doctor, "deadlocks", "skip", "local socket")
}
