//! What operators see of agents and their messages, and change: stored keys, contents of traces, and dead letters in
//! batches.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{SendMessage, Sent},
};
use caxton_cluster_tests::{
    CommandOutput, Home,
    guest::{TRAP_ON_BANG, journal},
    operator::{Operator, message, until},
};
use serde_json::{Value, json};

use crate::node::{
    access::{client_of, operator_with},
    audit::events,
    binary, node,
    permissions::callers::call,
    stored_node, unsigned_node,
};

const AGENT: &str = "journal";

fn kv(home: &Home, words: &[&str]) -> Result<CommandOutput> {
    home.run([&["agent", "kv"], words].concat())
}

fn names(output: &CommandOutput) -> Vec<String> {
    output.text().lines().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_changes_keys_while_the_agent_runs_and_they_survive_a_kill() -> Result<()> {
    let (home, node, operator) = stored_node()?;
    let program = operator.upload(journal('A', "")?).await?;
    operator.run(AGENT, &program).await?;
    let name = "../größe in cm//x";
    kv(&home, &["set", AGENT, name, "42\n"])?.expect(0)?;
    assert_eq!(kv(&home, &["get", AGENT, name])?.expect(0)?.text(), "42\n");
    // A query returns what the running program reads under this key.
    let read = operator.ask(message(AGENT, "query", name)).await?;
    assert_eq!(read, "42\n");

    let binary = home.path().join("value");
    fs::write(&binary, b"\xff\x00\r\n")?;
    let binary = binary.to_str().context("a path that is not UTF-8")?;
    kv(&home, &["set", AGENT, "binary", "--file", binary])?.expect(0)?;
    let listed = kv(&home, &["list", AGENT, "--prefix", "b", "-o", "json"])?;
    let listed = listed.expect(0)?.json()?;
    assert_eq!(listed["items"][0]["key"], "binary");
    assert_eq!(listed["items"][0]["bytes"], 4);

    node.kill()?;
    let _node = home.start_node(&[])?;
    let kept = kv(&home, &["get", AGENT, "binary"])?.expect(0)?;
    assert_eq!(kept.stdout, b"\xff\x00\r\n");
    kv(&home, &["delete", AGENT, "binary"])?.expect(2)?;
    kv(&home, &["delete", AGENT, "binary", "--yes"])?.expect(0)?;
    kv(&home, &["delete", AGENT, "binary", "--yes"])?.expect(3)?;
    kv(&home, &["get", AGENT, "binary"])?.expect(3)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn key_may_be_as_long_as_the_highest_limit() -> Result<()> {
    let (home, _node, operator) = node()?;
    crate::node::calls::deploy_scripts(&home, &["long"], "--limit kv_key_bytes=1KiB")?;
    let key = "k".repeat(1_024);
    kv(&home, &["set", "long", &key, "1"])?.expect(0)?;
    crate::node::calls::script(&operator, "long", &format!("add {key}")).await?;
    assert_eq!(kv(&home, &["get", "long", &key])?.text(), "2");
    kv(&home, &["set", "long", &format!("{key}k"), "1"])?.expect(2)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_values_reserved_keys_and_limits_are_respected() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("echo", "demo:echo").await?;
    home.run([
        "agent",
        "deploy",
        "demo:echo",
        "--limit=kv_value_bytes=64KiB",
    ])?
    .expect(0)?;
    kv(&home, &["set", "echo", "rate", "1"])?.expect(0)?;
    let seen = kv(&home, &["get", "echo", "rate", "-o", "json"])?.expect(0)?;
    let seen = seen.json()?;
    let digest = seen["digest"].as_str().context("no digest")?;
    kv(&home, &["set", "echo", "rate", "2", "--if-digest", digest])?.expect(0)?;
    for if_digest in [digest, "none"] {
        let late = ["set", "echo", "rate", "3", "--if-digest", if_digest];
        kv(&home, &late)?.expect(5)?;
    }
    assert_eq!(kv(&home, &["get", "echo", "rate"])?.text(), "2");
    for words in [
        &["set", "echo", "\u{1}cnv/x", "1"][..],
        &["get", "echo", "\u{1}cnv/x"],
        &["delete", "echo", "\u{1}cnv/x", "--yes"],
        &["list", "echo", "--prefix", "\u{1}"],
        &["set", "echo", "", "1"],
        &["set", "echo", &"k".repeat(257), "1"],
        &["set", "echo", "long", &"v".repeat(70_000)],
    ] {
        let refused = kv(&home, words)?;
        assert_eq!(refused.code, 2, "{words:?}: {}", refused.stderr);
    }
    home.run(["tenant", "quota", "default", "--storage", "1KiB"])?
        .expect(0)?;
    let full = kv(&home, &["set", "echo", "long", &"v".repeat(2_000)])?;
    assert!(full.stderr.contains("storage quota"), "{}", full.stderr);
    assert_eq!(
        names(&kv(&home, &["list", "echo", "-o", "name"])?),
        ["rate"]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_need_their_own_right_and_each_access_is_audited_without_values() -> Result<()> {
    let (home, _node, operator) = unsigned_node()?;
    operator.run("other", "demo:echo").await?;
    kv(&home, &["set", "other", "plan", "top-secret"])?.expect(0)?;
    let designer = operator_with(&home, "dora", &["agent-designer"])?;
    let viewer = operator_with(&home, "vera", &["viewer"])?;
    let path = fill(paths::AGENT, &["default", "own"]);
    let program = json!({ "program": "demo:echo" });
    call(&client_of(&home, &designer)?, "PUT", &path, program).await?;
    kv(&home, &["set", "own", "plan", "top-secret"])?.expect(0)?;
    for (file, agent, reads) in [
        (&designer, "own", 0),
        (&designer, "other", 4),
        (&viewer, "own", 4),
    ] {
        let key = ["--api-key-file", file];
        let get = [&["get", agent, "plan"], &key[..]].concat();
        kv(&home, &get)?.expect(reads)?;
        let set = [&["set", agent, "plan", "x"], &key[..]].concat();
        kv(&home, &set)?.expect(4)?;
    }
    let all = events(&home)?;
    let has = |kind: &str, (action, request): (&str, &str), resource: &str, actor: &str| {
        all.iter().any(|event| {
            event["event_type"] == kind
                && event["action"] == action
                && event["request"] == request
                && event["resource"] == resource
                && event["actor"] == actor
        })
    };
    let (allow, deny) = ("authorization.allow", "authorization.deny");
    let (read, write) = (("kv-read", "GET kv plan"), ("kv-write", "PUT kv plan"));
    ensure!(has(allow, read, "default/own", "operator:dora"), "{all:?}");
    // Of repeated denials, the first is written.
    ensure!(has(deny, write, "default/own", "operator:dora"), "{all:?}");
    ensure!(has(deny, read, "default/own", "operator:vera"), "{all:?}");
    ensure!(has(
        "resource.updated",
        write,
        "default/own",
        "operator:admin"
    ));
    ensure!(!format!("{all:?}").contains("top-secret"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn contents_of_a_trace_are_bounded_and_only_for_permitted_operators() -> Result<()> {
    let mut home = Home::new(binary())?;
    let config = home.path().join("node.yaml");
    fs::write(&config, "trace:\n  content_bytes: 8B\n")?;
    let config = config
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned();
    home.set("CAXTON_CONFIG", config);
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run("echo", "demo:echo").await?;
    let asked = SendMessage {
        wait_ms: Some(60_000),
        ..message("echo", "request", "hello world")
    };
    let sent = operator.send(&asked, None).await?;
    let show = |more: &[&str]| home.run([&["trace", "show", &sent.trace], more].concat());
    let first = |output: CommandOutput| -> Result<Value> {
        Ok(output.expect(0)?.json()?["messages"][0]["content"].clone())
    };
    assert_eq!(first(show(&["-o", "json"])?)?, Value::Null);
    let kept = json!({ "content_type": "text/plain", "text": "hello wo", "kept_bytes": 8 });
    assert_eq!(first(show(&["--content", "-o", "json"])?)?, kept);
    let shown = show(&["--content"])?.expect(0)?.text();
    assert!(shown.contains("  hello wo\n"), "{shown}");
    let viewer = operator_with(&home, "vera", &["viewer"])?;
    show(&["--api-key-file", &viewer])?.expect(0)?;
    show(&["--content", "--api-key-file", &viewer])?.expect(4)?;

    assert!(node.stop()?.success());
    let _node = home.start_node(&[])?;
    assert_eq!(first(show(&["--content", "-o", "json"])?)?, kept);
    Ok(())
}

/// Sends a message on which the program fails, and waits for the failure.
async fn fail(operator: &Operator, agent: &str, text: &str, of: Option<&Sent>) -> Result<Sent> {
    let asked = SendMessage {
        wait_ms: Some(60_000),
        conversation: of.map(|first| first.conversation.clone()),
        ..message(agent, "inform", text)
    };
    Ok(operator.send(&asked, None).await?)
}

fn letters(home: &Home, words: &[&str]) -> Result<CommandOutput> {
    home.run([&["message", "dead-letters"], words].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_filtered_purged_and_replayed_in_order() -> Result<()> {
    let (home, _node, operator) = node()?;
    let fragile = operator.upload(journal('A', TRAP_ON_BANG)?).await?;
    operator.run(AGENT, &fragile).await?;
    operator.run("other", &fragile).await?;
    let first = fail(&operator, AGENT, "!1", None).await?;
    for text in ["!2", "!3"] {
        fail(&operator, AGENT, text, Some(&first)).await?;
    }
    let other = fail(&operator, "other", "!4", None).await?;
    let count = |words: &[&str]| -> Result<usize> {
        let list = letters(&home, &[&["list", "-o", "name"], words].concat())?;
        Ok(names(&list.expect(0)?).len())
    };
    assert_eq!(count(&["--fault", "trap"])?, 4);
    assert_eq!(count(&["--fault", "quota"])?, 0);
    for (limit, is_cut) in [("3", true), ("4", false)] {
        let listed = letters(&home, &["list", "--limit", limit])?.expect(0)?;
        assert_eq!(listed.stderr.contains("raise --limit"), is_cut, "{limit}");
    }
    assert_eq!(count(&["--agent", AGENT, "--since", "1h"])?, 3);
    assert_eq!(count(&["--until", "1h"])?, 0);
    let found = letters(&home, &["list", "--agent", "other", "-o", "name"])?;
    assert_eq!(names(&found), [other.message]);

    letters(&home, &["purge"])?.expect(2)?;
    letters(&home, &["purge", "--agent", "other"])?.expect(2)?;
    let tried = letters(&home, &["purge", "--all", "--dry-run", "-o", "json"])?;
    assert_eq!(tried.expect(0)?.json()?["matched"], 4);
    let purged = letters(&home, &["purge", "--agent", "other", "--yes", "-o", "json"])?;
    assert_eq!(purged.expect(0)?.json()?["done"], 1);
    assert_eq!(count(&[])?, 3);

    let mended = operator.upload(journal('B', "")?).await?;
    operator.run(AGENT, &mended).await?;
    letters(&home, &["replay"])?.expect(2)?;
    letters(&home, &["replay", "--all", "--yes"])?.expect(0)?;
    assert_eq!(count(&[])?, 0);
    let lines = until("the messages are handled", async || {
        let lines = operator.lines(AGENT, &first.conversation).await?;
        Ok((lines.len() == 3).then_some(lines))
    })
    .await?;
    assert_eq!(lines, ["!1B", "!2B", "!3B"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_of_one_tenant_manages_only_its_dead_letters_and_traces() -> Result<()> {
    let (home, _node, operator) = node()?;
    let fragile = operator.upload(journal('A', TRAP_ON_BANG)?).await?;
    operator.run(AGENT, &fragile).await?;
    let dead = fail(&operator, AGENT, "!1", None).await?;
    let own = operator_with(&home, "tom", &["operator@default"])?;
    let others = operator_with(&home, "eve", &["operator@acme"])?;
    let with =
        |file: &str, words: &[&str]| letters(&home, &[words, &["--api-key-file", file]].concat());
    let of_tenant = ["list", "--tenant", "default"];
    assert_eq!(
        names(&with(&own, &[&of_tenant[..], &["-o", "name"]].concat())?).len(),
        1
    );
    let refused = with(&own, &["list"])?.expect(4)?;
    assert!(refused.stderr.contains("--tenant"), "{}", refused.stderr);
    with(&others, &of_tenant)?.expect(4)?;
    for (file, code) in [(&own, 0), (&others, 4)] {
        with(file, &["show", &dead.message])?.expect(code)?;
        home.run(["trace", "show", &dead.trace, "--api-key-file", file])?
            .expect(code)?;
    }
    with(&others, &["replay", &dead.message])?.expect(4)?;
    with(&own, &["replay", &dead.message])?.expect(0)?;
    let purge = ["purge", "--all", "--yes", "--tenant", "default"];
    with(&others, &purge)?.expect(4)?;
    with(&own, &purge)?.expect(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_a_denied_agent_are_left_out_of_lists_and_batches() -> Result<()> {
    let (home, _node, operator) = node()?;
    let fragile = operator.upload(journal('A', TRAP_ON_BANG)?).await?;
    for agent in [AGENT, "payroll"] {
        operator.run(agent, &fragile).await?;
        fail(&operator, agent, "!1", None).await?;
    }
    let own = operator_with(&home, "tom", &["operator@default"])?;
    let file = home.path().join("closed.cedar");
    let closed = "@id(\"closed\") forbid (principal == Operator::\"tom\", action == Action::\"operate\", resource == Agent::\"default/payroll\");\n";
    fs::write(&file, closed)?;
    let file = file.to_str().context("a path that is not UTF-8")?;
    home.run(["policy", "apply", file])?.expect(0)?;
    let with_key = |words: &[&str]| {
        let key = ["--tenant", "default", "--api-key-file", &own];
        letters(&home, &[words, &key].concat())
    };
    let listed = with_key(&["list", "-o", "name"])?.expect(0)?;
    assert_eq!(names(&listed).len(), 1);
    with_key(&["purge", "--all", "--yes"])?.expect(0)?;
    let left = operator.dead_letters().await?;
    let receivers: Vec<_> = left.iter().map(|letter| letter.receiver.as_str()).collect();
    assert_eq!(receivers, ["default/payroll"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn role_that_may_replay_dead_letters_may_list_them() -> Result<()> {
    let (home, _node, operator) = node()?;
    let fragile = operator.upload(journal('A', TRAP_ON_BANG)?).await?;
    operator.run(AGENT, &fragile).await?;
    fail(&operator, AGENT, "!1", None).await?;
    let with = |key: &str, words: &[&str]| {
        let of_tenant = ["--tenant", "default", "--api-key-file", key];
        letters(&home, &[words, &of_tenant].concat())
    };
    let roles = [
        ("pam", "project-manager@default", 0),
        ("dan", "agent-designer@default", 0),
        ("vic", "viewer@default", 4),
        ("max", "project-manager@acme", 4),
    ];
    for (name, role, code) in roles {
        let key = operator_with(&home, name, &[role])?;
        let listed = with(&key, &["list", "-o", "name"])?.expect(code)?;
        assert_eq!(names(&listed).len(), usize::from(code == 0), "{role}");
        let replay = ["replay", "--all", "--dry-run"];
        with(&key, &replay)?.expect(code)?;
        // Deleting them is up to operators.
        with(&key, &["purge", "--all", "--dry-run"])?.expect(4)?;
    }
    Ok(())
}
