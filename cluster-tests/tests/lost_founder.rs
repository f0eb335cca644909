//! The node that founded a cluster is destroyed: the others take over, it can be replaced, and its old disk brings nothing
//! back. A voter that was away counts again when the leader is lost.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_cluster_tests::{
    Home, NodeProcess, clock::home_with_clock, polls, unwritable::Unwritable,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::binary;

const THIRD: &str = ".local/share/caxton/dev/node-3";

/// The result of a command in this context, as JSON; `None` if it fails.
pub(crate) fn ask(home: &Home, context: &str, command: &[&str]) -> Result<Option<Value>> {
    let command = [&["--context", context], command, &["-o", "json"]].concat();
    let output = home.run(command)?;
    (output.code == 0).then(|| output.json()).transpose()
}

/// Waits until the result of a command in this context is as wanted.
pub(crate) fn eventually(
    home: &Home,
    context: &str,
    command: &[&str],
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<()> {
    let mut seen = None;
    for () in polls() {
        seen = ask(home, context, command)?;
        if seen.as_ref().is_some_and(&is_wanted) {
            return Ok(());
        }
    }
    bail!("{context}: {command:?} returns {seen:?}")
}

/// Waits until one of these nodes leads, and returns its context.
pub(crate) fn leader<'a>(home: &Home, contexts: &[&'a str]) -> Result<&'a str> {
    for () in polls() {
        for &context in contexts {
            let status = ask(home, context, &["cluster", "status"])?;
            if status.is_some_and(|status| status.get("is_ca").is_some_and(|is_ca| is_ca == true)) {
                return Ok(context);
            }
        }
    }
    bail!("none of {contexts:?} leads")
}

/// Three nodes, which all decide for the cluster. The first one leads.
pub(crate) fn cluster(home: &Home) -> Result<[NodeProcess; 3]> {
    let first = home.start_node(&[])?;
    let address = first.mesh_address()?;
    let second = home.start_node(&["--join", &address])?;
    let third = home.start_node(&["--join", &address])?;
    for context in ["dev", "node-2", "node-3"] {
        until_healthy(home, context)?;
    }
    Ok([first, second, third])
}

/// Waits as an operator does before stopping the next of three nodes.
pub(crate) fn until_healthy(home: &Home, context: &str) -> Result<()> {
    let wait = ["cluster", "status", "--wait", "healthy", "--timeout", "60s"];
    let wait = [&["--context", context, "-o", "json"], &wait[..]].concat();
    let status = home.run(wait)?.expect(0)?.json()?;
    let has_leader = status.get("leader").is_some_and(Value::is_string);
    let has_three = status.get("control_nodes").is_some_and(|count| count == 3);
    ensure!(has_leader && has_three, "{status}");
    Ok(())
}

/// Starts another node with a join token of the node that leads.
fn join(home: &Home, leader: &str, name: &str, address: &str) -> Result<NodeProcess> {
    let create = ["--context", leader, "token", "create", "--join", "-q"];
    let token = home.run(create)?.expect(0)?;
    let file = home.path().join(format!("{name}.token"));
    fs::write(&file, token.stdout)?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    let file = file.to_str().context("a path that is not UTF-8")?;
    home.start_node(&["--name", name, "--join", address, "--token-file", file])
}

/// Waits until a data folder has an API key, which is in force before it is saved.
pub(crate) fn until_key_is_saved(data: &std::path::Path, key: &str) -> Result<()> {
    let paths = ["control/copy", "control/copy.changes"].map(|name| data.join(name));
    let is_saved = || {
        let mut files = paths.iter().flat_map(fs::read);
        files.any(|bytes| String::from_utf8_lossy(&bytes).contains(&format!("/{key}")))
    };
    ensure!(polls().any(|()| is_saved()), "`{key}` is not saved");
    Ok(())
}

#[test]
fn cluster_goes_on_without_its_founder_and_its_old_disk_revives_nothing() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, second, third] = cluster(&home)?;
    let key = home.path().join("stolen.key");
    let key = key.to_str().context("a path that is not UTF-8")?;
    let create = ["apikey", "create", "stolen", "--scope", "read node"];
    home.run(create.into_iter().chain(["--out", key]))?
        .expect(0)?;
    first.kill()?;

    let rest = ["node-2", "node-3"];
    let leads = leader(&home, &rest)?;
    let run = |command: &[&str]| -> Result<()> {
        home.run([&["--context", leads], command].concat())?
            .expect(0)?;
        Ok(())
    };
    // The lost node cannot withdraw that it was the CA.
    eventually(&home, leads, &["cluster", "members"], |members| {
        let members = members["items"].as_array().into_iter().flatten();
        let is_lost = |member: &&Value| member["name"] == "node-1" && member["state"] == "down";
        let authorities = members.clone().filter(|member| member["is_ca"] == true);
        let authorities: Vec<&Value> = authorities.map(|member| &member["is_own"]).collect();
        members.filter(is_lost).count() == 1 && authorities == [&Value::Bool(true)]
    })?;
    // One of three would remain.
    let other = if leads == "node-2" {
        "node-3"
    } else {
        "node-2"
    };
    for command in [&["delete", other, "--yes"][..], &["leave", "--yes"]] {
        let refused = home.run([&["--context", leads, "cluster"], command].concat())?;
        ensure!(
            refused.stderr.contains("first start or remove node-1"),
            "{}",
            refused.stderr
        );
    }
    let status = ask(&home, leads, &["cluster", "status"])?.context("no status")?;
    ensure!(status["leader"] == status["node"], "{status}");
    let fourth = join(&home, leads, "node-4", &second.mesh_address()?)?;
    // The lost node cannot confirm them.
    for command in [
        ["revoke", "key", "stolen", "--reason", "stolen", "--yes"],
        ["agent", "freeze", "--all", "--reason", "a drill", "--yes"],
    ] {
        home.run([&["--context", leads][..], &command].concat())?
            .expect(6)?;
    }
    run(&["security", "rotate-intermediate"])?;
    let is_frozen = |freeze: &Value| freeze["frozen"] == true;
    for context in ["node-2", "node-3", "node-4"] {
        eventually(&home, context, &["api", "GET", "/api/v1/freeze"], is_frozen)?;
    }

    // Its disk is from the time when it led.
    let first = home.start_node(&["--name", "node-1"])?;
    // Already its first request is decided by what the others have changed.
    home.run(["--context", "dev", "whoami", "--api-key-file", key])?
        .expect(4)?;
    eventually(&home, "dev", &["api", "GET", "/api/v1/freeze"], is_frozen)?;
    eventually(&home, "dev", &["apikey", "list"], |keys| {
        let keys = keys["items"].as_array().into_iter().flatten();
        let mut stolen = keys.filter(|key| key["name"] == "stolen");
        stolen.any(|key| key["state"] == "revoked")
    })?;
    for context in ["node-2", "node-3", "node-4"] {
        let frozen = ask(&home, context, &["api", "GET", "/api/v1/freeze"])?;
        ensure!(frozen.as_ref().is_some_and(is_frozen), "{context}");
    }
    for node in [fourth, first, third, second] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn destroyed_founder_is_replaced_under_its_name() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, second, third] = cluster(&home)?;
    first.kill()?;
    fs::remove_dir_all(home.path().join(".local/share/caxton/dev/node-1"))?;
    let leads = leader(&home, &["node-2", "node-3"])?;
    let remove = ["--context", leads, "cluster", "delete", "node-1", "--yes"];
    home.run(remove)?.expect(0)?;
    let first = join(&home, leads, "node-1", &second.mesh_address()?)?;
    for context in ["node-2", "node-3"] {
        eventually(&home, context, &["cluster", "status"], |status| {
            status["alive"] == 3 && status["control_nodes"] == 3 && status["state"] == "healthy"
        })?;
    }
    for node in [first, third, second] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn voter_that_missed_an_election_keeps_its_vote_and_a_change_outlasts_the_leader() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, second, third] = cluster(&home)?;
    let address = second.mesh_address()?;
    let create = |context: &str, tenant: &str| -> Result<()> {
        home.run(["--context", context, "tenant", "create", tenant])?
            .expect(0)?;
        Ok(())
    };
    let voter_id = || -> Result<u64> {
        let file = fs::read(home.path().join(THIRD).join("control/voter"))?;
        // A version, then the id in groups of seven bits, of which the first eight are enough.
        let id = file.get(1..).and_then(<[u8]>::first_chunk);
        Ok(u64::from_le_bytes(*id.context("the file has no id")?))
    };
    let id = voter_id()?;
    ensure!(third.stop()?.success());
    create(leader(&home, &["dev", "node-2"])?, "aaa")?;
    ensure!(first.stop()?.success());
    let first = home.start_node(&["--name", "node-1"])?;
    create(leader(&home, &["dev", "node-2"])?, "bbb")?;
    let third = home.start_node(&["--name", "node-3", "--join", &address])?;
    until_healthy(&home, "node-3")?;
    ensure!(voter_id()? == id, "node-3 has discarded its part");

    let mut nodes = vec![("dev", first), ("node-2", second), ("node-3", third)];
    let leads = leader(&home, &["dev", "node-2", "node-3"])?;
    let position = nodes.iter().position(|(context, _)| *context == leads);
    nodes.remove(position.context("no leader")?).1.kill()?;
    // This node still regards the killed one as the leader. A slow election ends with CX0503, which changes nothing.
    let (context, _) = nodes.first().context("no survivor")?;
    let created = home.run(["--context", context, "tenant", "create", "ccc"])?;
    if created.stderr.contains("CX0503") {
        let rest: Vec<&str> = nodes.iter().map(|(context, _)| *context).collect();
        create(leader(&home, &rest)?, "ccc")?;
    } else {
        created.expect(0)?;
    }
    for (_, node) in nodes {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn node_that_could_not_save_a_revocation_does_not_accept_the_key_after_a_crash() -> Result<()> {
    let home = Home::new(binary())?;
    let [first, second, third] = cluster(&home)?;
    let key = home.path().join("stolen.key");
    let key = key.to_str().context("a path that is not UTF-8")?;
    let create = ["apikey", "create", "stolen", "--scope", "read node"];
    home.run(create.into_iter().chain(["--out", key]))?
        .expect(0)?;
    let read = ["whoami", "--api-key-file", key];
    eventually(&home, "node-3", &read, |_| true)?;
    let control = home.path().join(THIRD).join("control");
    let [changes, marker] = ["copy.changes", "unsaved"].map(|name| control.join(name));
    until_key_is_saved(&home.path().join(THIRD), "stolen")?;
    let unwritable = Unwritable::make(&changes)?;
    let revoke = ["revoke", "key", "stolen", "--yes", "--jq", ".awaited"];
    // A node that has confirmed the revocation gets no more time.
    let revoked = home.run(revoke)?;
    let is_awaited = revoked.text().contains("node-3");
    revoked.expect(if is_awaited { 6 } else { 0 })?;
    if is_awaited {
        ensure!(polls().any(|()| marker.exists()), "the copy is not marked");
    }
    for node in [third, first, second] {
        node.kill()?;
    }
    unwritable.restore()?;

    let third = home.start_node(&["--name", "node-3"])?;
    ensure!(ask(&home, "node-3", &read)?.is_none());
    for list in ["apikey", "tenant", "token"] {
        let list = ["--context", "node-3", list, "list", "--api-key-file", key];
        let refused = home.run(list)?.stderr;
        ensure!(refused.contains("could not save"), "{list:?}: {refused}");
    }
    let first = home.start_node(&["--name", "node-1"])?;
    let second = home.start_node(&["--name", "node-2"])?;
    until_healthy(&home, "node-3")?;
    ensure!(ask(&home, "node-3", &read)?.is_none());
    for node in [third, second, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn removed_node_accepts_no_durable_messages() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let second = home.start_node(&["--join", &first.mesh_address()?])?;
    home.run(["agent", "deploy", "demo:echo", "--node", "node-2"])?
        .expect(0)?;
    let send = ["--context", "node-2", "message", "send", "--to", "echo"];
    let send = [
        &send[..],
        &["--content", "x", "--delivery", "at-least-once"],
    ]
    .concat();
    home.run(&send)?.expect(0)?;
    home.run(["cluster", "delete", "node-2", "--yes"])?
        .expect(0)?;
    let is_refused = |()| {
        let sent = home.run(&send);
        sent.is_ok_and(|sent| sent.stderr.contains("no longer a member"))
    };
    ensure!(polls().any(is_refused));
    for node in [second, first] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn check_of_a_backup_finds_damage_in_what_the_cluster_agrees_on() -> Result<()> {
    let home = Home::new(binary())?;
    ensure!(home.start_node(&[])?.stop()?.success());
    let data = home.path().join(".local/share/caxton/dev/node-1");
    for name in ["control/group/snapshot", "pki/cluster.state"] {
        let whole = fs::read(data.join(name))?;
        let mut damaged = whole.clone();
        damaged[whole.len() / 2] ^= 1;
        fs::write(data.join(name), damaged)?;
        let findings = home.run(["store", "check"])?;
        ensure!(
            findings.code != 0 && findings.text().contains(name),
            "{name}"
        );
        fs::write(data.join(name), whole)?;
    }
    home.run(["store", "check"])?.expect(0)?;
    Ok(())
}

#[test]
fn running_cluster_whose_revocation_lists_have_expired_renews_them() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let nodes = cluster(&home)?;
    // As after the suspension of all machines. The leader, which could renew the lists, returns last.
    for node in &nodes {
        node.signal(Signal::STOP)?;
    }
    shift("+9d")?;
    let [first, second, third] = nodes;
    second.signal(Signal::CONT)?;
    third.signal(Signal::CONT)?;
    eventually(&home, "node-2", &["tenant", "create", "later"], |_| true)?;
    first.signal(Signal::CONT)?;
    eventually(&home, "dev", &["tenant", "show", "later"], |_| true)?;
    for node in [first, second, third] {
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[test]
fn control_node_returns_after_one_start_with_a_clock_that_was_months_ahead() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let [first, second, third] = cluster(&home)?;
    ensure!(third.stop()?.success());
    // They share the clock, and must not see it.
    first.signal(Signal::STOP)?;
    second.signal(Signal::STOP)?;
    shift("+100d")?;
    ensure!(home.start_node(&["--name", "node-3"])?.stop()?.success());
    shift("+0")?;
    first.signal(Signal::CONT)?;
    second.signal(Signal::CONT)?;
    // No change follows: a later state of the cluster would replace the node's own, with its lists.
    leader(&home, &["dev", "node-2"])?;
    let _third = home.start_node(&["--name", "node-3"])?;
    until_healthy(&home, "dev")
}

#[test]
fn member_that_was_off_during_a_rotation_renews_its_certificate() -> Result<()> {
    let home = Home::new(binary())?;
    let [_first, _second, third] = cluster(&home)?;
    let certificate = |member: &Value| member.get("certificate_expires_at").cloned();
    let show = ["cluster", "show", "node-3"];
    let before = ask(&home, "dev", &show)?.as_ref().and_then(certificate);
    ensure!(before.is_some() && third.stop()?.success());
    home.run(["security", "rotate-root", "--yes"])?.expect(0)?;
    let _third = home.start_node(&["--name", "node-3"])?;
    eventually(&home, "dev", &show, |member| {
        certificate(member).is_some_and(|now| Some(now) != before)
    })
}
