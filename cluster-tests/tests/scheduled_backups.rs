//! Backups that the cluster takes by itself, in a folder and in S3.

use std::fs;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::Home;
use caxton_testing::{needs, rounds::few_or_all};
use serde_json::json;

use crate::{
    aws::Aws,
    binary,
    node::{
        checks::{FINDINGS, until_finding},
        shell::{run, succeed, three_nodes, until},
    },
};

const OTHER_CLUSTER: &str = "caxton-0123456789abcdef-20200101T000000Z.backup";

fn configure(home: &mut Home, settings: &str) -> Result<()> {
    succeed(
        home,
        "umask 077; echo 'a passphrase of the test' >passphrase",
    )?;
    let file = home.path().join("node.yaml");
    fs::write(
        &file,
        format!("backup: {{passphrase_file: passphrase, {settings}}}"),
    )?;
    home.set("CAXTON_CONFIG", file.display().to_string());
    Ok(())
}

/// Waits until the check `backups` has this text.
fn until_check(home: &Home, text: &str) -> Result<String> {
    until(
        home,
        &format!("{FINDINGS} >found; grep -e '{text}' found || ! cat found"),
    )
}

fn restore(from: &str) -> String {
    format!("CAXTON_CONFIG=node.yaml caxton restore {from} --passphrase-file passphrase")
}

#[test]
fn next_leader_continues_the_backups_in_a_folder_and_keeps_the_newest() -> Result<()> {
    let mut home = Home::new(binary())?;
    configure(&mut home, "to: backups, every: 4s, keep: 2")?;
    let [leader, _second, _third] = three_nodes(&home)?;
    succeed(
        &home,
        "caxton agent deploy demo:echo && caxton context select node-3",
    )?;
    until_check(&home, "cannot list .*backups")?;
    let probe = succeed(&home, "caxton api get /health/ready")?;
    assert!(
        probe.contains("`backups` needs a credential") && !probe.contains("cannot list"),
        "{probe}"
    );

    succeed(
        &home,
        &format!("mkdir backups && touch backups/notes backups/{OTHER_CLUSTER}"),
    )?;
    let own = format!("ls backups | grep -v -e notes -e {OTHER_CLUSTER} -e partial");
    let first = until(&home, &format!("{own} | head -n 1"))?;
    until(&home, "test $(caxton cluster status --jq .survives) = 1")?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    leader.kill()?;
    let before = succeed(&home, &format!("{own} | tail -n 1"))?;
    until(
        &home,
        &format!("test ! -e backups/{before} && test $({own} | wc -l) = 2"),
    )?;
    succeed(
        &home,
        &format!(
            "test ! -e backups/{first} && ls backups/notes backups/{OTHER_CLUSTER}",
            first = first.trim()
        ),
    )?;
    succeed(
        &home,
        "caxton api get /metrics | grep '^caxton_backup_bytes [1-9]'",
    )?;
    succeed(
        &home,
        // The list lacks the former leader.
        "{ caxton audit list --type administration.resource_deleted -o json; test $? = 6; } | grep backup:caxton-",
    )?;

    let refused = run(&home, &restore("backups"))?;
    assert!(refused.stderr.contains(OTHER_CLUSTER), "{}", refused.stderr);
    succeed(&home, &format!("rm backups/{OTHER_CLUSTER}"))?;
    let agents = until(
        &home,
        &format!("{} --verify --jq .agents", restore("backups")),
    )?;
    assert_eq!(agents.trim(), "1");
    Ok(())
}

#[test]
fn backups_outlast_a_full_or_stalled_bucket_and_restore_a_lost_cluster() -> Result<()> {
    needs!(Moto);
    let mut home = Home::new(binary())?;
    let mut aws = Aws::start("s3", home.path())?;
    configure(
        &mut home,
        &format!(
            "to: 's3://acme/a/b', every: 4s, keep: 1, s3: {}",
            aws.settings
        ),
    )?;
    let node = home.start_node(&[])?;
    until_check(&home, "NoSuchBucket")?;
    let region = json!({"LocationConstraint": "eu-central-1"});
    aws.call(
        "create_bucket",
        json!({"Bucket": "acme", "CreateBucketConfiguration": region}),
    )?;
    until_check(&home, "backup is s3://acme/a/b/caxton-")?;

    // Enough for two parts, as messages that wait for a stopped agent.
    succeed(
        &home,
        "touch full && caxton agent deploy demo:echo && caxton agent stop echo",
    )?;
    let send = "caxton message send --to echo --delivery at-least-once --content-file";
    succeed(
        &home,
        &format!(
            "head -c 180000 /dev/urandom | base64 >text; for _ in $(seq 40); do {send} text || exit; done"
        ),
    )?;
    until_check(&home, "UploadPart failed with 403 QuotaExceeded")?;
    succeed(&home, &format!("{} --verify", restore("s3://acme/a/b")))?;

    aws.signal("STOP")?;
    succeed(&home, &format!("rm full; echo last | {send} -"))?;
    aws.signal("CONT")?;
    let messages = format!(
        "test $({} --verify --jq .messages) = 41",
        restore("s3://acme/a/b/")
    );
    until(&home, &messages)?;
    node.stop()?;
    let uploads = aws.call("list_multipart_uploads", json!({"Bucket": "acme"}))?;
    // At most the one that the stop has interrupted.
    assert!(uploads.pointer("/Uploads/1").is_none(), "{uploads}");
    let newest = succeed(
        &home,
        &format!("{} --verify --jq .file", restore("s3://acme/a/b")),
    )?;

    // A new cluster with the same settings.
    succeed(&home, "rm -r .local .config")?;
    let _node = home.start_node(&[])?;
    until_check(&home, "backup is s3://acme/a/b/caxton-")?;
    let refused = run(&home, &restore("s3://acme/a/b"))?;
    let name = newest.rsplit('/').next().context("no name")?;
    assert!(
        refused.code != 0 && refused.stderr.contains(name),
        "{}",
        refused.stderr
    );
    assert_eq!(
        succeed(&home, &format!("{} --jq .messages", restore(&newest)))?,
        "41"
    );

    aws.signal("KILL")?;
    until_check(&home, "cannot list").map(drop)
}

#[test]
fn node_refuses_backups_that_cannot_work() -> Result<()> {
    let mut home = Home::new(binary())?;
    for (settings, before, refusal) in [
        ("to: 's3://acme'", "true", "`backup.s3` is missing"),
        (
            "to: 's3://acme', s3: {region: a}",
            "true",
            "`backup.s3.credentials_file` is missing",
        ),
        (
            "to: .local/share/caxton/dev/node-1/backups",
            "true",
            "inside the data folder",
        ),
        (
            "to: backups",
            "chmod 644 passphrase",
            "backup.passphrase_file",
        ),
    ] {
        configure(&mut home, settings)?;
        succeed(&home, before)?;
        let error = home.start_node(&[]).err().context("the node has started")?;
        let error = Vec::from_iter(error.to_string().split_whitespace()).join(" ");
        assert!(error.contains(refusal), "{error}");
    }
    Ok(())
}

#[test]
fn backup_that_is_deleted_or_cut_short_is_noticed_and_replaced() -> Result<()> {
    let mut home = Home::new(binary())?;
    configure(&mut home, "to: backups, every: 1d")?;
    succeed(&home, "mkdir backups")?;
    let _node = home.start_node(&[])?;
    until_check(&home, "and found there")?;
    succeed(&home, "truncate -s 100 backups/*")?;
    until(&home, "find backups -name 'caxton-*' -size +100c | grep .")?;
    succeed(&home, "mv backups elsewhere")?;
    until_finding(&home, "backups", "warn", "cannot list")?;
    succeed(
        &home,
        r#"caxton api get /metrics | grep -x 'caxton_job_failing{name="backups"} 1'"#,
    )?;
    Ok(())
}

#[test]
fn check_warns_while_the_leader_has_no_settings_for_backups() -> Result<()> {
    let mut home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    configure(&mut home, "to: backups")?;
    let _second = home.start_node(&["--join", &first.mesh_address()?])?;
    until_finding(&home, "backups", "warn", "there is no complete backup yet")
}

#[test]
fn backup_counts_if_its_completion_is_slow_and_its_answer_is_lost() -> Result<()> {
    needs!(Moto);
    let mut home = Home::new(binary())?;
    let mut aws = Aws::start("s3", home.path())?;
    let bucket = json!({"Bucket": "acme", "CreateBucketConfiguration": {"LocationConstraint": "eu-central-1"}});
    aws.call("create_bucket", bucket)?;
    let settings = format!(
        "to: 's3://acme/a', every: 4s, keep: 1, s3: {}",
        aws.settings
    );
    configure(&mut home, &settings)?;
    // The node waits for 30 s in silence.
    fs::write(home.path().join("slow"), few_or_all("1", "35"))?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent deploy demo:echo && caxton agent stop echo && head -c 180000 /dev/urandom | base64 >text &&
         for _ in $(seq 40); do caxton message send --to echo --content-file text || exit; done",
    )?;
    // More than one part.
    until(
        &home,
        "caxton api get /metrics | awk '$1 == \"caxton_backup_bytes\" && $2 > 8388608' | grep .",
    )
    .map(drop)
}

#[test]
fn role_of_a_pod_is_assumed_again_with_its_current_token() -> Result<()> {
    needs!(Moto);
    let mut home = Home::new(binary())?;
    let mut aws = Aws::start("s3", home.path())?;
    let bucket = json!({"Bucket": "acme", "CreateBucketConfiguration": {"LocationConstraint": "eu-central-1"}});
    aws.call("create_bucket", bucket)?;
    let s3 = format!("{{region: eu-central-1, endpoint: '{}'}}", aws.url);
    configure(
        &mut home,
        &format!("to: 's3://acme/a', every: 4s, keep: 1, s3: {s3}"),
    )?;
    succeed(
        &home,
        "echo first.token | tee token >accepted; chmod 644 token",
    )?;
    home.set("AWS_ROLE_ARN", "arn:aws:iam::1:role/caxton".to_owned());
    home.set(
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        home.path().join("token").display().to_string(),
    );
    home.set("AWS_ENDPOINT_URL_STS", format!("{}/sts", aws.url));
    let _node = home.start_node(&[])?;
    until_check(&home, "backup is s3://acme/a/caxton-")?;

    succeed(&home, "echo second.token >accepted")?;
    until_check(
        &home,
        "AssumeRoleWithWebIdentity failed with 400 InvalidIdentityToken",
    )?;
    let before = home.log()?.matches("stored a scheduled backup").count();
    succeed(&home, "echo second.token >token")?;
    until(
        &home,
        &format!("test $(grep -c 'stored a scheduled backup' node.log) -gt {before}"),
    )?;
    assert!(!home.log()?.contains("first.token"));
    Ok(())
}
