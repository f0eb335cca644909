//! API keys, blocked tenants and the emergency stop through the command line, with agents at work. Permanent
//! revocations are in `revocations`, policies in `policies`.

use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, time::Duration};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Deployment, SendMessage, Sent},
};
use caxton_cli::client::{Client, Request, sse::Events};
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, durable, message, until},
};
use futures_util::future::try_join;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::node::{
    binary, node,
    permissions::callers::{call, with_key},
};

const AGENT: &str = "journal";
/// Long enough for a machine that compiles at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Creates an operator with these roles and an API key; returns the file of the key.
pub(crate) fn operator_with(home: &Home, name: &str, roles: &[&str]) -> Result<String> {
    let roles = roles.iter().flat_map(|role| ["--role", *role]);
    home.run(["operator", "set", name].into_iter().chain(roles))?
        .expect(0)?;
    let file = home.path().join(format!("{name}.key"));
    let file = file
        .to_str()
        .context("a path that is not UTF-8")?
        .to_owned();
    let create = ["apikey", "create", name, "--operator", name, "--out", &file];
    let made = home.run(create)?.expect(0)?;
    let key = fs::read_to_string(&file)?;
    let shown = made.text() + &made.stderr;
    ensure!(!shown.contains(key.trim()), "the command printed the key");
    let mode = fs::metadata(&file)?.permissions().mode() & 0o777;
    ensure!(mode == 0o600, "{mode:o}");
    Ok(file)
}

/// A client with the API key in a file.
pub(crate) fn client_of(home: &Home, file: &str) -> Result<Client> {
    let key = fs::read_to_string(file)?.trim().to_owned();
    with_key(&home.client()?, Some(key))
}

/// Runs a command that must succeed; returns its JSON document.
pub(crate) fn run_json(home: &Home, command: &str) -> Result<Value> {
    let words = command.split(' ').chain(["-o", "json"]);
    home.run(words)?.expect(0)?.json()
}

/// Waits until a durable message is in this state.
pub(crate) async fn wait_for_state(operator: &Operator, sent: &Sent, state: &str) -> Result<()> {
    until(state, async || {
        let status = operator.status(&sent.message).await?;
        Ok((status.state == state).then_some(()))
    })
    .await
}

/// A durable message, in the conversation of `first` if there is one.
pub(crate) fn durable_after(first: Option<&Sent>, to: &str, content: &str) -> SendMessage {
    SendMessage {
        conversation: first.map(|first| first.conversation.clone()),
        ..durable(to, "inform", content)
    }
}

async fn read_to_end(mut stream: Events) -> Result<()> {
    while stream.next().await?.is_some() {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_api_key_is_refused_and_its_open_streams_end() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("quiet", "demo:echo").await?;
    let file = operator_with(&home, "ann", &["viewer"])?;
    let whoami = ["whoami", "--api-key-file", &file, "-o", "json"];
    let seen = home.run(whoami)?.expect(0)?.json()?;
    assert_eq!(seen["principal"], "operator:ann", "{seen}");
    assert_eq!(seen["roles"][0], "viewer", "{seen}");
    let ann = client_of(&home, &file)?;
    let logs = fill(paths::AGENT_LOGS_STREAM, &["default", "quiet"]);
    let logs = ann.stream(Request::get(logs)).await?;
    let passing = ann.stream(Request::get(paths::MESSAGES_STREAM)).await?;
    // Both streams are idle: nothing is logged and nothing is sent.
    let revoke = ["revoke", "key", "ann", "--reason", "lost", "--yes"];
    home.run(revoke)?.expect(0)?;
    let taken = Instant::now();
    timeout(TIMEOUT, try_join(read_to_end(logs), read_to_end(passing))).await??;
    let took = taken.elapsed();
    println!("idle streams ended within {took:?} of the revocation");
    let refused = home.run(whoami)?.expect(4)?;
    assert!(refused.stderr.contains("CX0401"), "{}", refused.stderr);
    let listed = run_json(&home, "apikey list")?;
    let listed = listed["items"].as_array().context("no items")?;
    let row = listed.iter().find(|row| row["name"] == "ann");
    assert_eq!(row.context("no row")?["state"], "revoked");
    Ok(())
}

/// Deploys a journal in tenant `acme`.
async fn journal_of_acme(home: &Home, operator: &Operator) -> Result<()> {
    let program = operator.upload(journal('A', "")?).await?;
    let deploy = ["agent", "deploy", &program, "--name", AGENT];
    home.run(deploy.into_iter().chain(["--tenant", "acme"]))?
        .expect(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_tenant_keeps_queued_messages_and_refuses_new_ones() -> Result<()> {
    let (home, _node, operator) = node()?;
    journal_of_acme(&home, &operator).await?;
    operator.run("neighbour", "demo:echo").await?;
    let to = format!("acme/{AGENT}");
    // Messages that are sent during a freeze are still queued when the block begins.
    home.run(["agent", "freeze", "--all", "--yes"])?.expect(0)?;
    let first = operator.send(&durable_after(None, &to, "0"), None).await?;
    let mut sent = vec![first];
    for number in 1..5 {
        let next = durable_after(sent.first(), &to, &number.to_string());
        sent.push(operator.send(&next, None).await?);
    }
    home.run(["tenant", "block", "acme", "--yes"])?.expect(0)?;
    home.run(["agent", "unfreeze"])?.expect(0)?;
    // Other tenants continue, the blocked one does not.
    operator.ask(message("neighbour", "request", "x")).await?;
    let refused = operator.send(&durable(&to, "inform", "new"), None).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, "CX0403", "{refused:?}");
    assert!(format!("{refused:?}").contains("blocked"), "{refused:?}");
    for one in &sent {
        assert_eq!(operator.status(&one.message).await?.state, "pending");
    }
    home.run(["tenant", "block", "acme", "--undo"])?.expect(0)?;
    for one in &sent {
        wait_for_state(&operator, one, "done").await?;
    }
    let lines = operator.lines(&to, &sent[0].conversation).await?;
    assert_eq!(lines, ["0A", "1A", "2A", "3A", "4A"]);
    assert!(operator.dead_letters().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_do_not_reveal_that_a_tenant_is_blocked() -> Result<()> {
    let (home, _node, operator) = node()?;
    journal_of_acme(&home, &operator).await?;
    let outsider = operator_with(&home, "stranger", &["administrator@other"])?;
    let outsider = client_of(&home, &outsider)?;
    home.run(["tenant", "block", "acme", "--yes"])?.expect(0)?;
    let mut refusals = Vec::new();
    for tenant in ["acme", "nowhere"] {
        let to = format!("{tenant}/{AGENT}");
        let body = serde_json::json!({ "to": to, "content": "x" });
        let error = call(&outsider, "POST", paths::MESSAGES, body).await;
        let error = format!("{:#?}", error.unwrap_err().root_cause());
        assert!(error.contains("CX0403"), "{error}");
        // Without the trace id, which differs each time.
        let lines = error.lines().filter(|line| !is_trace(line));
        refusals.push(lines.collect::<Vec<_>>().join("\n").replace(&to, "THING"));
    }
    assert_eq!(refusals[0], refusals[1]);
    Ok(())
}

/// Whether a line contains a trace id: 32 hexadecimal digits in quotes.
fn is_trace(line: &str) -> bool {
    line.split('"')
        .any(|word| word.len() == 32 && word.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Deploys a journal with high limits for processor and wall time.
async fn slow_journal(operator: &Operator) -> Result<()> {
    let deployment = Deployment {
        program: operator.upload(journal('A', "")?).await?,
        limits: BTreeMap::from([("cpu".to_owned(), 30_000), ("wall".to_owned(), 60_000)]),
        ..Deployment::default()
    };
    operator.deploy(AGENT, &deployment).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_agent_pauses_and_later_handles_each_message_once() -> Result<()> {
    let (home, _node, operator) = node()?;
    slow_journal(&operator).await?;
    // Four messages that take half a second of work each, and others behind them.
    let contents = (0..20).map(|number| match number {
        0..4 => format!("~{number}"),
        _ => number.to_string(),
    });
    let contents: Vec<String> = contents.collect();
    let mut sent: Vec<Sent> = Vec::new();
    for content in &contents {
        let next = durable_after(sent.first(), AGENT, content);
        sent.push(operator.send(&next, None).await?);
    }
    let stop = ["agent", "freeze", "--all", "--reason", "a drill", "--yes"];
    home.run(stop)?.expect(0)?;
    let freeze = run_json(&home, "api GET /api/v1/freeze")?;
    assert_eq!(freeze["frozen"], true, "{freeze}");
    assert_eq!(freeze["by"], "operator:admin", "{freeze}");
    for command in ["agent list", "node show", "doctor"] {
        let shown = home.run(command.split(' '))?;
        let streams = [shown.text(), shown.stderr.clone()].map(|text| text.contains("a drill"));
        let expected = [command == "doctor", command != "doctor"];
        assert_eq!(streams, expected, "{command}: {shown:?}");
    }
    let handled = operator.agent(AGENT).await?.handled;
    let late = durable_after(sent.first(), AGENT, "late");
    sent.push(operator.send(&late, None).await?);
    let unheard = SendMessage {
        wait_ms: Some(10),
        ..message(AGENT, "inform", "unheard")
    };
    let unanswered = operator.send(&unheard, None).await.unwrap_err();
    assert!(
        format!("{unanswered:?}").contains("has frozen all programs"),
        "{unanswered:?}"
    );
    let deploy = operator.run("another", "demo:echo").await.unwrap_err();
    assert_eq!(
        deploy.code, "CX0403",
        "deployments are refused as well: {deploy:?}"
    );
    for _ in 0..50 {
        assert_eq!(operator.agent(AGENT).await?.handled, handled);
    }
    let last = sent.last().context("no message was sent")?;
    assert_eq!(operator.status(&last.message).await?.state, "pending");
    home.run(["agent", "unfreeze"])?.expect(0)?;
    for one in &sent {
        wait_for_state(&operator, one, "done").await?;
    }
    let lines = operator.lines(AGENT, &sent[0].conversation).await?;
    let expected = contents.iter().map(String::as_str).chain(["late"]);
    let expected: Vec<String> = expected.map(|content| format!("{content}A")).collect();
    assert_eq!(lines, expected);
    assert!(operator.dead_letters().await?.is_empty());
    Ok(())
}

/// The access state as the commands list it.
fn listed_access(home: &Home) -> Result<Vec<Value>> {
    let lists = [
        "operator list",
        "apikey list",
        "policy list",
        "revoke list",
        "api GET /api/v1/freeze",
        "tenant quota acme",
    ];
    lists
        .iter()
        .map(|command| run_json(home, command))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn access_state_survives_a_kill_and_a_restart() -> Result<()> {
    let home = Home::new(binary())?;
    let killed = home.start_node(&[])?;
    let ann = operator_with(&home, "ann", &["viewer", "operator@acme"])?;
    operator_with(&home, "bob", &["administrator"])?;
    let policy = home.path().join("quiet.cedar");
    fs::write(
        &policy,
        "@id(\"quiet\") forbid (principal is Agent, action == Action::\"connect\", resource);\n",
    )?;
    let policy = policy.to_str().context("a path that is not UTF-8")?;
    home.run(["policy", "apply", policy])?.expect(0)?;
    home.run(["tenant", "create", "acme", "--agents", "3"])?
        .expect(0)?;
    home.run(["tenant", "block", "acme", "--yes"])?.expect(0)?;
    home.run(["revoke", "operator", "bob", "--yes"])?
        .expect(0)?;
    home.run(["revoke", "key", "bob", "--yes"])?.expect(0)?;
    home.run(["agent", "freeze", "--all", "--yes"])?.expect(0)?;
    let before = listed_access(&home)?;
    killed.kill()?;

    let _node = home.start_node(&[])?;
    assert_eq!(listed_access(&home)?, before);
    assert_eq!(before[4]["frozen"], true, "{}", before[4]);
    let acme = run_json(&home, "tenant show acme")?;
    assert_eq!(acme["state"], "blocked", "{acme}");
    let whoami = ["whoami", "--api-key-file", &ann, "-o", "json"];
    let seen = home.run(whoami)?.expect(0)?.json()?;
    assert_eq!(seen["roles"].as_array().map(Vec::len), Some(2), "{seen}");
    let bob = home.path().join("bob.key");
    let bob = bob.to_str().context("a path that is not UTF-8")?;
    home.run(["whoami", "--api-key-file", bob])?.expect(4)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_manager_revokes_only_tokens_and_keys_of_that_tenant() -> Result<()> {
    let (home, _node, operator) = crate::node::unsigned_node()?;
    for tenant in ["acme", "other"] {
        let path = fill(paths::AGENT, &[tenant, "one"]);
        let body = serde_json::json!({ "program": "demo:echo" });
        call(&operator.client, "PUT", &path, body).await?;
    }
    operator_with(&home, "in-acme", &["viewer@acme"])?;
    operator_with(&home, "in-other", &["viewer@other"])?;
    operator_with(&home, "in-both", &["viewer@acme", "viewer@other"])?;
    let manager = operator_with(&home, "manager", &["project-manager@acme"])?;
    let manager = client_of(&home, &manager)?;
    let listed = async |client: &Client, path: &str| call(client, "GET", path, Value::Null).await;
    let keys = listed(&manager, paths::API_KEYS).await?;
    let keys: Vec<_> = keys["items"]
        .as_array()
        .context("no items")?
        .iter()
        .collect();
    let names: Vec<_> = keys.iter().filter_map(|key| key["name"].as_str()).collect();
    assert_eq!(names, ["in-acme", "manager"]);
    let tokens = listed(&operator.client, paths::TOKENS).await?;
    let token_of = |agent: &str| {
        let mut items = tokens["items"].as_array().into_iter().flatten();
        let item = items.find(|item| item["agent"] == agent);
        item.and_then(|item| item["ids"][1].as_str().map(str::to_owned))
    };
    let (own, foreign) = (token_of("acme/one"), token_of("other/one"));
    let take = async |body: Value| call(&manager, "POST", paths::ACCESS_REVOCATIONS, body).await;
    for body in [
        serde_json::json!({ "token": foreign.context("no token")? }),
        serde_json::json!({ "key": "in-other" }),
        serde_json::json!({ "key": "in-both" }),
        serde_json::json!({ "key": "none-such" }),
    ] {
        let refused = take(body.clone()).await.unwrap_err();
        assert!(
            format!("{refused:?}").contains("CX0403"),
            "{body}: {refused:?}"
        );
    }
    take(serde_json::json!({ "token": own.context("no token")? })).await?;
    take(serde_json::json!({ "key": "in-acme" })).await?;
    let own_key = serde_json::json!({ "name": "second" });
    call(&manager, "POST", paths::API_KEYS, own_key).await?;
    let for_another = serde_json::json!({ "name": "third", "operator": "in-acme" });
    let refused = call(&manager, "POST", paths::API_KEYS, for_another).await;
    assert!(format!("{:?}", refused.unwrap_err()).contains("CX0403"));
    Ok(())
}
