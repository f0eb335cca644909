//! The audit log of a node: its events, what happens when it cannot be written, and that changes to it are detected.

use std::{
    collections::BTreeSet,
    fs,
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use caxton_api::{paths, types::Agent};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    CommandOutput, Home,
    operator::{Operator, message, until},
};
use caxton_testing::needs;
use serde_json::Value;

use crate::node::{binary, shell::succeed};

/// Size of the disk that the test fills.
const DISK_KIB: usize = 256;

fn field<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn events(home: &Home) -> Result<Vec<Value>> {
    let listed = home
        .run(["audit", "list", "--all", "-o", "json"])?
        .expect(0)?;
    let items = listed.json()?;
    Ok(items["items"].as_array().context("no items")?.clone())
}

/// The head of the log; writes its public key into a file.
fn head(home: &Home, key: &Path) -> Result<Value> {
    let head = home
        .run(["audit", "head", "-o", "json"])?
        .expect(0)?
        .json()?;
    fs::write(key, field(&head, "key"))?;
    Ok(head)
}

fn verify(home: &Home, folder: &str, key: &Path, more: &[&str]) -> Result<CommandOutput> {
    let key = key.to_str().context("a path that is not UTF-8")?;
    let words = ["audit", "verify", "--dir", folder, "--key-file", key];
    home.run([&words, more].concat())
}

#[test]
fn audit_log_records_operations_and_refusals_and_verifies_offline() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    home.run(["agent", "deploy", "demo:ping"])?.expect(0)?;
    home.run(["agent", "list"])?.expect(0)?;
    let unknown_key = home.path().join("nobody.key");
    fs::write(&unknown_key, "cxk1_of_nobody")?;
    fs::set_permissions(&unknown_key, fs::Permissions::from_mode(0o600))?;
    let unknown_key = unknown_key.to_str().context("a path that is not UTF-8")?;
    for _ in 0..3 {
        home.run([
            "agent",
            "delete",
            "ping",
            "--yes",
            "--api-key-file",
            unknown_key,
        ])?
        .expect(4)?;
    }
    let found = events(&home)?;
    let of = |kind: &str| -> Vec<&Value> {
        let same = |event: &&Value| field(event, "event_type") == kind;
        found.iter().filter(same).collect()
    };
    ensure!(!of("administration.node_started").is_empty(), "{found:?}");
    let allowed = of("authorization.allow");
    let deployed = allowed.iter().find(|event| {
        field(event, "resource") == "default/ping"
            && field(event, "action") == "deploy"
            && field(event, "request").starts_with("PUT ")
    });
    let deployed = deployed.with_context(|| format!("{found:?}"))?;
    ensure!(field(deployed, "actor") == "operator:admin" && field(deployed, "result") == "success");
    let line: Value = serde_json::from_str(field(deployed, "line"))?;
    ensure!(field(&line["context"], "rule") == "builtin/owner", "{line}");
    ensure!(
        field(&line["context"], "credential_id").starts_with("key_"),
        "{line}"
    );
    // Three attempts are one event: repeated failures are counted.
    let refused = of("authentication.failure");
    ensure!(refused.len() == 1, "{refused:?}");
    ensure!(field(refused[0], "result") == "denied");
    let all_events = found.iter().map(ToString::to_string).collect::<String>();
    ensure!(!all_events.contains("of_nobody") && !home.log()?.contains("of_nobody"));

    let (key, kept) = (home.path().join("audit.pub"), home.path().join("head.txt"));
    let head = head(&home, &key)?;
    fs::write(&kept, field(&head, "note"))?;
    let folder = field(&head, "folder").to_owned();
    verify(&home, &folder, &key, &["--growing"])?.expect(0)?;
    ensure!(node.stop()?.success());
    let kept_head = ["--head", kept.to_str().context("a path that is not UTF-8")?];
    verify(&home, &folder, &key, &kept_head)?.expect(0)?;

    // The number of repeated failures is logged before the log is closed.
    let segment = Path::new(&folder).join(format!("segment-{:020}.log", 0));
    let text = fs::read_to_string(&segment).with_context(|| segment.display().to_string())?;
    ensure!(text.contains("administration.audit_suppressed"), "{text}");

    // A forged event: another agent was deployed.
    let forged = text.replacen("default/ping", "default/pong", 1);
    ensure!(forged != text);
    fs::write(&segment, forged)?;
    let seen = verify(&home, &folder, &key, &kept_head)?.expect(8)?;
    ensure!(seen.text().contains("edited"), "{}", seen.text());
    // The node does not continue an altered log.
    ensure!(
        home.start_node(&[]).is_err(),
        "the node started with an altered log"
    );
    fs::write(&segment, text)?;

    // A log that is cut back to an earlier state is detected with a later head.
    let node = home.start_node(&[])?;
    ensure!(
        events(&home)?.len() > found.len(),
        "the node continues the log"
    );
    ensure!(node.stop()?.success());
    verify(&home, &folder, &key, &kept_head)?.expect(0)?;
    Ok(())
}

/// A home whose audit log is on a small disk of its own, and the folder of the log. `None` if the system does not
/// permit the mount.
fn on_a_small_disk() -> Result<Option<(Home, PathBuf)>> {
    needs!(Mounts);
    let home = Home::new(binary())?;
    let data = home.path().join("data");
    let folder = data.join("audit");
    fs::create_dir_all(&folder)?;
    fs::set_permissions(&data, fs::Permissions::from_mode(0o700))?;
    let mount = format!("mount -t tmpfs -o size={DISK_KIB}k,mode=700 none \"$0\" && exec \"$@\"");
    let path = folder.to_str().context("a path that is not UTF-8")?;
    let into = ["unshare", "--mount", "sh", "-c", &mount, path];
    let into = into.iter().map(|word| (*word).to_owned()).collect();
    Ok(Some((home.with_wrapper(into), folder)))
}

/// Fills the small disk. Fails instead of filling a larger one.
fn fill(file: &Path) -> Result<()> {
    let mut filler = fs::File::create(file)?;
    for _ in 0..=DISK_KIB / 4 {
        match filler.write(&[0; 4_096]) {
            Ok(0) | Err(_) => return Ok(()),
            Ok(_taken) => {}
        }
    }
    bail!("`{}` is on a larger disk", file.display())
}

/// Whether a command was refused because the log's disk is full; any other failure is an error.
fn refused_as_unaudited(outcome: CommandOutput) -> Result<bool> {
    if outcome.code == 0 {
        return Ok(false);
    }
    let full = "no space left on the data disk";
    ensure!(outcome.stderr.contains(full), "{outcome:?}");
    Ok(true)
}

#[tokio::test(flavor = "multi_thread")]
async fn restricted_agent_gets_no_message_while_the_audit_log_cannot_be_written() -> Result<()> {
    let Some((home, folder)) = on_a_small_disk()? else {
        return Ok(());
    };
    let data = folder.parent().context("no parent")?.to_str();
    let node = home.start_node(&["--data", data.context("a path that is not UTF-8")?])?;
    succeed(
        &home,
        "set -e; caxton agent classify vault restricted
         caxton agent deploy demo:script --name vault --env 'BEFORE=after 100 tick add ticks'
         caxton message send --to vault --content 'say begun' --wait",
    )?;
    let filler = PathBuf::from(format!(
        "/proc/{}/root{}/filler",
        node.id(),
        folder.display()
    ));
    fill(&filler)?;
    let field = |name: &str| succeed(&home, &format!("caxton agent list --jq '.items[0].{name}'"));
    until("the refusal", async || {
        Ok(field("last_error")?
            .contains("cannot be audited")
            .then_some(()))
    })
    .await?;
    let handled = field("handled")?;

    fs::remove_file(&filler)?;
    until("the timer that has waited", async || {
        Ok((field("handled")? != handled).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn external_call_waits_while_the_audit_log_cannot_be_written() -> Result<()> {
    let Some((mut home, folder)) = on_a_small_disk()? else {
        return Ok(());
    };
    let server = super::external::server::Server::start().await?;
    home.set("CAXTON_EGRESS_ALLOW_PRIVATE", server.address.to_string());
    let (data, url) = (folder.parent().context("no parent")?.to_str(), server.url());
    let node = home.start_node(&["--data", data.context("a path that is not UTF-8")?])?;
    succeed(
        &home,
        &format!(
            "set -e; caxton agent deploy demo:script --right 'http {url}/*' --env 'BEFORE=after 100 tick fetch GET {url}/small'
            caxton message send --to script --content 'say begun' --wait"
        ),
    )?;
    let filler = format!("/proc/{}/root{}/filler", node.id(), folder.display());
    fill(Path::new(&filler))?;
    until("the refusal", async || {
        let error = succeed(&home, "caxton agent list --jq '.items[0].last_error'")?;
        Ok(error.contains("cannot be audited").then_some(()))
    })
    .await?;
    let made = server.received().len();
    fs::remove_file(&filler)?;
    until("the call that has waited", async || {
        Ok((server.received().len() > made).then_some(()))
    })
    .await?;
    let made = server.received().len();
    let list = "caxton audit list --type authorization.allow --actor default/script --jq '.items[].action'";
    let audited = succeed(&home, list)?.matches("fetch").count();
    ensure!(audited >= made, "{made} calls have {audited} events");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_are_refused_while_the_audit_log_cannot_be_written() -> Result<()> {
    let Some((home, folder)) = on_a_small_disk()? else {
        return Ok(());
    };
    let data = folder.parent().context("no parent")?.to_str();
    let node = home.start_node(&["--data", data.context("a path that is not UTF-8")?])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run("first", "demo:echo").await?;
    home.run(["operator", "set", "thief", "--role", "viewer"])?
        .expect(0)?;
    // The folder as the node sees it: the disk is mounted in the node's namespace only.
    let seen = format!("/proc/{}/root{}", node.id(), folder.display());
    let filler = Path::new(&seen).join("filler");
    fill(&filler)?;
    // Messages are accepted until the first of their events cannot be written.
    let mut accepted = Vec::new();
    let full = loop {
        ensure!(accepted.len() < 10_000, "the log still accepts events");
        match operator.send(&message("first", "inform", "x"), None).await {
            Ok(sent) => accepted.push(sent.trace),
            Err(error) => break format!("{error:?}"),
        }
    };
    ensure!(full.contains("no space left on the data disk"), "{full}");
    // The last page of the log still has room for some events.
    let mut made = vec!["first".to_owned()];
    let refused = loop {
        ensure!(made.len() < 100, "the log still accepts events");
        let name = format!("late-{}", made.len());
        let deploy = ["agent", "deploy", "demo:echo", "--name", &name];
        if refused_as_unaudited(home.run(deploy)?)? {
            break name;
        }
        made.push(name);
    };
    let send = ["message", "send", "--to", "first", "--content", "x"];
    ensure!(refused_as_unaudited(home.run(send)?)?);
    let delete = ["agent", "delete", "first", "--yes"];
    ensure!(refused_as_unaudited(home.run(delete)?)?);
    // An emergency action goes ahead, and its event waits.
    home.run(["revoke", "operator", "thief", "--yes"])?
        .expect(0)?;
    // Metrics remain available: monitoring needs them most now.
    home.run(["api", "get", "/metrics"])?.expect(0)?;
    // Listing all agents is not an audited event. None of the refused operations took effect.
    let agents: Vec<Agent> = operator
        .client
        .list(Request::get(paths::AGENTS), 1_000)
        .await?;
    let names: BTreeSet<&str> = agents.iter().map(|agent| agent.name.as_str()).collect();
    let expected: BTreeSet<&str> = made.iter().map(String::as_str).collect();
    ensure!(names == expected, "{refused}: {names:?}");
    ensure!(
        agents.iter().all(|agent| agent.state == "running"),
        "{agents:?}"
    );

    fs::remove_file(&filler)?;
    until("the log accepts events again", async || {
        let deploy = ["agent", "deploy", "demo:echo", "--name", &refused];
        Ok((!refused_as_unaudited(home.run(deploy)?)?).then_some(()))
    })
    .await?;
    // No event of an accepted message is lost.
    let segment = Path::new(&seen).join(format!("segment-{:020}.log", 0));
    let events = fs::read_to_string(segment)?;
    let lost = accepted.iter().find(|trace| !events.contains(*trace));
    ensure!(lost.is_none(), "{lost:?} of {}", accepted.len());
    ensure!(events.matches("operator_revoked").count() == 1, "{events}");
    let key = home.path().join("audit.pub");
    head(&home, &key)?;
    verify(&home, &seen, &key, &["--growing"])?.expect(0)?;
    Ok(())
}

#[test]
fn audit_log_records_changes_but_not_operations_without_effect() -> Result<()> {
    let home = Home::new(binary())?;
    let node = home.start_node(&[])?;
    for words in [
        &["agent", "deploy", "demo:ping"][..],
        &["agent", "deploy", "demo:ping"],
        &["agent", "stop", "ping"],
        &["agent", "start", "ping"],
        &["agent", "freeze", "--all", "--yes"],
        &["agent", "freeze", "--all", "--yes"],
        &["agent", "unfreeze"],
        &["agent", "delete", "ping", "--yes"],
    ] {
        home.run(words)?.expect(0)?;
    }
    let found = events(&home)?;
    let done = |event: &&Value| {
        let kind = field(event, "event_type");
        !kind.starts_with("authorization.") && kind != "administration.alert_raised"
    };
    let done: Vec<&Value> = found.iter().filter(done).collect();
    let kinds: Vec<&str> = done
        .iter()
        .map(|event| field(event, "event_type"))
        .collect();
    let expected = [
        "administration.node_started",
        "configuration.applied",
        // A user's first deployment registers their key.
        "administration.key_created",
        "agent.deployed",
        "agent.stopped",
        "agent.started",
        "administration.frozen",
        "administration.unfrozen",
        "agent.removed",
    ];
    ensure!(kinds == expected, "{kinds:?}");
    let line = |at: usize| serde_json::from_str::<Value>(field(done[at], "line"));
    let (configured, deployed, frozen) = (line(1)?, line(3)?, line(6)?);
    let settings = field(&configured["outcome"], "reason");
    ensure!(settings.starts_with("sha256:"), "{configured}");
    // The name of the setting, without its value.
    let has_name_only = settings.contains("api.listen") && !settings.contains("127.0.0.1");
    ensure!(has_name_only, "{configured}");
    ensure!(
        deployed["resource"] == "default/ping" && deployed["actor"] == "operator:admin",
        "{deployed}"
    );
    ensure!(
        deployed["outcome"]["result"] == "success" && deployed["context"]["tenant"] == "default"
    );
    ensure!(deployed["outcome"]["reason"] == "version 1", "{deployed}");
    let credential = field(&frozen["context"], "credential_id");
    ensure!(credential.starts_with("key_"), "{frozen}");
    let epoch = field(&frozen["outcome"], "reason").strip_prefix("all nodes, epoch ");
    ensure!(
        epoch.is_some_and(|epoch| epoch.parse::<u64>().is_ok()),
        "{frozen}"
    );
    ensure!(node.stop()?.success());
    Ok(())
}
