//! Control nodes are restored from copies of their folders, or lose their logs: operators, keys and revocations survive.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{Home, NodeProcess};

use crate::{
    binary,
    lost_founder::{ask, cluster, eventually, leader, until_healthy, until_key_is_saved},
};

fn data(home: &Home, node: &str) -> PathBuf {
    home.path().join(".local/share/caxton/dev").join(node)
}

fn save(home: &Home, node: &str) -> Result<()> {
    let paths = [data(home, node), home.path().join(node)];
    ensure!(Command::new("cp").arg("-a").args(paths).status()?.success());
    Ok(())
}

fn restore(home: &Home, node: &str) -> Result<()> {
    fs::remove_dir_all(data(home, node))?;
    Ok(fs::rename(home.path().join(node), data(home, node))?)
}

fn start(home: &Home, node: &str) -> Result<NodeProcess> {
    home.start_node(&["--name", node])
}

fn run(home: &Home, context: &str, command: &str) -> Result<()> {
    home.run(["--context", context].into_iter().chain(command.split(' ')))?
        .expect(0)?;
    Ok(())
}

/// Revokes a key while other members may be down, or not connected yet. The command then exits with 6.
fn revoke(home: &Home, context: &str, key: &str) -> Result<()> {
    let ran = home.run(["--context", context, "revoke", "key", key, "--yes"])?;
    let is_awaited = ran.text().contains("pending on");
    ran.expect(if is_awaited { 6 } else { 0 })?;
    Ok(())
}

fn key_file(home: &Home, key: &str) -> Result<String> {
    let path = home.path().join(format!("{key}.key"));
    Ok(path
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned())
}

fn create_key(home: &Home, context: &str, key: &str) -> Result<()> {
    run(
        home,
        context,
        &format!("apikey create {key} --out {}", key_file(home, key)?),
    )
}

/// Why a node refuses a key; empty if it accepts it.
fn refusal(home: &Home, context: &str, key: &str) -> Result<String> {
    let output = home.run([
        "--context",
        context,
        "whoami",
        "--api-key-file",
        &key_file(home, key)?,
    ])?;
    Ok(if output.code == 0 {
        String::new()
    } else {
        output.stderr
    })
}

#[track_caller]
fn check_keys(home: &Home, context: &str, valid: &str, revoked: &str) -> Result<()> {
    let (refused, log) = (refusal(home, context, valid)?, home.log()?);
    assert_eq!(refused, "", "{context}: {valid}\n{log}");
    let refused = refusal(home, context, revoked)?;
    assert!(
        refused.contains("was revoked"),
        "{context}: {revoked}: {refused}"
    );
    Ok(())
}

/// Two nodes. The first one is saved, then revokes the key `stolen` and creates `later`, and is restored. It is not started.
fn restored_only_voter(home: &Home) -> Result<NodeProcess> {
    let first = home.start_node(&[])?;
    let second = home.start_node(&["--join", &first.mesh_address()?])?;
    create_key(home, "dev", "stolen")?;
    ensure!(first.stop()?.success());
    let seeds = fs::read_to_string(data(home, "node-1").join("seeds"))?;
    assert_eq!(seeds.trim(), second.mesh_address()?);
    save(home, "node-1")?;
    let first = start(home, "node-1")?;
    revoke(home, "dev", "stolen")?;
    create_key(home, "dev", "later")?;
    // The first node may not have met the second again, and then does not wait for it.
    let whoami = ["whoami", "--api-key-file", &key_file(home, "later")?];
    eventually(home, "node-2", &whoami, |_| true)?;
    until_key_is_saved(&data(home, "node-2"), "later")?;
    first.kill()?;
    restore(home, "node-1")?;
    Ok(second)
}

#[test]
fn restored_only_voter_has_the_changes_of_its_member_before_its_first_request() -> Result<()> {
    let home = Home::new(binary())?;
    let _second = restored_only_voter(&home)?;
    let _first = start(&home, "node-1")?;
    for context in ["dev", "node-2"] {
        check_keys(&home, context, "later", "stolen")?;
    }
    Ok(())
}

#[test]
fn member_that_returns_after_a_restore_brings_its_revocations() -> Result<()> {
    let home = Home::new(binary())?;
    restored_only_voter(&home)?.kill()?;
    let _first = start(&home, "node-1")?;
    ensure!(home.log()?.contains("no member has answered"));
    // More changes than the member has seen, so that its revision looks like an earlier one.
    for number in 0..12 {
        create_key(&home, "dev", &format!("alone-{number}"))?;
    }
    revoke(&home, "dev", "alone-0")?;
    let _second = start(&home, "node-2")?;
    check_keys(&home, "node-2", "later", "stolen")?;
    let alone = key_file(&home, "alone-1")?;
    eventually(
        &home,
        "node-2",
        &["whoami", "--api-key-file", &alone],
        |_| true,
    )?;
    let later = key_file(&home, "later")?;
    eventually(&home, "dev", &["whoami", "--api-key-file", &later], |_| {
        true
    })?;
    for context in ["dev", "node-2"] {
        check_keys(&home, context, "later", "stolen")?;
        check_keys(&home, context, "alone-1", "alone-0")?;
    }
    Ok(())
}

#[test]
fn intact_voter_and_two_restored_ones_keep_the_revocations_of_both_sides() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, second, third] = cluster(&home)?;
    for key in ["stolen", "leaked"] {
        create_key(&home, "dev", key)?;
    }
    let mut saved = Vec::new();
    for (name, node) in [("node-1", first), ("node-2", second)] {
        ensure!(node.stop()?.success());
        save(&home, name)?;
        saved.push((name, start(&home, name)?));
        until_healthy(&home, "node-3")?;
    }
    revoke(&home, "node-3", "stolen")?;
    create_key(&home, "node-3", "later")?;
    until_key_is_saved(&data(&home, "node-3"), "later")?;
    third.kill()?;
    for (name, node) in saved {
        node.kill()?;
        restore(&home, name)?;
    }
    let _restored = [start(&home, "node-1")?, start(&home, "node-2")?];
    revoke(&home, leader(&home, &["dev", "node-2"])?, "leaked")?;
    let _third = start(&home, "node-3")?;
    for context in ["node-3", "dev", "node-2"] {
        eventually(&home, context, &["apikey", "list"], |keys| {
            let keys = keys["items"].as_array().into_iter().flatten();
            keys.map(|key| key["state"].as_str())
                .eq(["active", "revoked", "revoked"].map(Some))
        })?;
        check_keys(&home, context, "later", "stolen")?;
    }
    Ok(())
}

#[test]
fn changes_of_an_old_copy_of_the_founder_are_void() -> Result<()> {
    let home = Home::new(binary())?;
    ensure!(home.start_node(&[])?.stop()?.success());
    save(&home, "node-1")?;
    let nodes = cluster(&home)?;
    create_key(&home, "dev", "later")?;
    nodes.into_iter().try_for_each(NodeProcess::kill)?;
    restore(&home, "node-1")?;
    let first = start(&home, "node-1")?;
    create_key(&home, "dev", "alone")?;
    ensure!(first.stop()?.success());
    let _others = [start(&home, "node-2")?, start(&home, "node-3")?];
    leader(&home, &["node-2", "node-3"])?;
    let _first = start(&home, "node-1")?;
    let later = key_file(&home, "later")?;
    eventually(&home, "dev", &["whoami", "--api-key-file", &later], |_| {
        true
    })?;
    until_healthy(&home, "node-2")?;
    for context in ["dev", "node-2"] {
        ensure!(!refusal(&home, context, "alone")?.is_empty(), "{context}");
    }
    Ok(())
}

#[test]
fn only_voter_without_its_log_keeps_keys_and_revocations() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    for key in ["stolen", "valid"] {
        create_key(&home, "dev", key)?;
    }
    run(&home, "dev", "revoke key stolen --yes")?;
    node.kill()?;
    // As docs/operating/recovery.md says.
    for (number, name) in ["node.redb", "log", "control/group"]
        .into_iter()
        .enumerate()
    {
        fs::rename(
            data(&home, "node-1").join(name),
            home.path().join(format!("damaged-{number}")),
        )?;
    }
    let _node = home.start_node(&[])?;
    check_keys(&home, "dev", "valid", "stolen")?;
    run(&home, "dev", "revoke key valid --yes")?;
    ensure!(
        ask(
            &home,
            "dev",
            &["whoami", "--api-key-file", &key_file(&home, "valid")?]
        )?
        .is_none()
    );
    Ok(())
}
