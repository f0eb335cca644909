//! Permanent revocations of agents, versions, operators and tokens, and their effect on queued messages.

use anyhow::{Context as _, Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Deployed, SendMessage, Sent, Trace, TracedMessage},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, message, until},
};

use crate::node::{
    access::{client_of, durable_after, operator_with, run_json, wait_for_state},
    node,
};

const AGENT: &str = "journal";

async fn version(operator: &Operator, tag: char) -> Result<Deployed> {
    let program = operator.upload(journal(tag, "")?).await?;
    Ok(operator.run(AGENT, &program).await?)
}

/// Waits until a trace has a message between these two in this state.
pub(crate) async fn wait_for_message(
    operator: &Operator,
    sent: &Sent,
    sender: &str,
    receiver: &str,
    state: &str,
) -> Result<TracedMessage> {
    until("the trace has the message", async || {
        let path = fill(paths::TRACE, &[&sent.trace]);
        let trace: Trace = operator.client.call(Request::get(path)).await?;
        Ok(trace
            .messages
            .into_iter()
            .find(|one| one.sender == sender && one.receiver == receiver && one.state == state))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_agent_receives_no_messages_until_reinstated() -> Result<()> {
    let (home, _node, operator) = node()?;
    version(&operator, 'A').await?;
    home.run(["revoke", "agent", AGENT, "--reason", "leaks", "--yes"])?
        .expect(0)?;
    let sent = operator.send(&message(AGENT, "request", "x"), None).await;
    let refused = sent.unwrap_err();
    assert_eq!(refused.code, "CX0403", "{refused:?}");
    assert!(format!("{refused:?}").contains("revoked"), "{refused:?}");
    let start = operator.control(paths::AGENT_START, AGENT).await;
    assert_eq!(start.unwrap_err().code, "CX0403");
    let listed = run_json(&home, "revoke list")?;
    let row = &listed["items"][0];
    assert_eq!(row["what"], "agent", "{listed}");
    assert_eq!(row["reason"], "leaks", "{listed}");
    let shown = home.run(["agent", "show", AGENT])?.text();
    assert!(shown.contains("the agent was revoked"), "{shown}");
    home.run(["agent", "reinstate", AGENT])?.expect(0)?;
    assert_eq!(operator.agent(AGENT).await?.suspended, None);
    assert_eq!(operator.ask(message(AGENT, "request", "x")).await?, "A");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_version_does_not_run_and_rollback_to_it_is_refused() -> Result<()> {
    let (home, _node, operator) = node()?;
    version(&operator, 'A').await?;
    version(&operator, 'B').await?;
    home.run(["revoke", "deployment", "journal@1", "--yes"])?
        .expect(0)?;
    let back = operator.rollback(AGENT, Some(1)).await.unwrap_err();
    assert_eq!(back.code, "CX0403", "{back:?}");
    assert_eq!(operator.agent(AGENT).await?.version, 2);
    assert_eq!(operator.ask(message(AGENT, "request", "x")).await?, "B");
    // The version in use stops, and new messages wait for the next one.
    home.run(["revoke", "deployment", "journal@2", "--yes"])?
        .expect(0)?;
    let waiting = operator
        .send(&durable_after(None, AGENT, "y"), None)
        .await?;
    for _ in 0..50 {
        assert_eq!(operator.status(&waiting.message).await?.state, "pending");
    }
    version(&operator, 'C').await?;
    wait_for_state(&operator, &waiting, "done").await?;
    let lines = operator.lines(AGENT, &waiting.conversation).await?;
    assert_eq!(lines, ["yC"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_deployed_again_after_a_revoked_deployment_runs_under_a_new_number() -> Result<()> {
    let (home, _node, operator) = node()?;
    version(&operator, 'A').await?;
    home.run(["revoke", "deployment", "journal@1", "--yes"])?
        .expect(0)?;
    home.run(["agent", "delete", AGENT, "--yes"])?.expect(0)?;
    let deployed = version(&operator, 'B').await?;
    assert_eq!(
        (deployed.outcome.as_str(), deployed.agent.version),
        ("created", 2)
    );
    assert_eq!(operator.ask(message(AGENT, "request", "x")).await?, "B");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_messages_of_a_revoked_operator_are_refused() -> Result<()> {
    let (home, _node, operator) = node()?;
    version(&operator, 'A').await?;
    let bob = operator_with(&home, "bob", &["agent-designer@default"])?;
    let bob = Operator {
        client: client_of(&home, &bob)?,
    };
    home.run(["agent", "freeze", "--all", "--yes"])?.expect(0)?;
    let of_bob = bob
        .send(&durable_after(None, AGENT, "of bob"), None)
        .await?;
    let of_admin = operator
        .send(&durable_after(None, AGENT, "of admin"), None)
        .await?;
    home.run(["revoke", "operator", "bob", "--yes"])?
        .expect(0)?;
    let more = bob.send(&durable_after(None, AGENT, "more"), None).await;
    let more = more.unwrap_err();
    assert!(matches!(more.status, Some(401 | 403)), "{more:?}");
    home.run(["agent", "unfreeze"])?.expect(0)?;
    wait_for_state(&operator, &of_admin, "done").await?;
    let (sender, receiver) = ("operator:bob", "default/journal");
    let refused = wait_for_message(&operator, &of_bob, sender, receiver, "refused").await?;
    let reason = refused.reason.context("no reason")?;
    assert!(reason.starts_with("revoked: "), "{reason}");
    let lines = operator.lines(AGENT, &of_admin.conversation).await?;
    assert_eq!(lines, ["of adminA"]);
    let lines = operator.lines(AGENT, &of_bob.conversation).await?;
    assert!(lines.is_empty(), "{lines:?}");
    Ok(())
}

/// The token of an agent as the command lists it: the id of its last block, and its subjects.
pub(crate) fn token_of(home: &Home, agent: &str) -> Result<(String, Vec<String>)> {
    let listed = run_json(home, "token list")?;
    let items = listed["items"].as_array().context("no items")?;
    let row = items.iter().find(|row| row["agent"] == agent);
    let row = row.with_context(|| format!("no token of {agent}: {listed}"))?;
    let texts = |field: &str| -> Vec<String> {
        let words = row[field].as_array().into_iter().flatten();
        words
            .filter_map(|word| Some(word.as_str()?.to_owned()))
            .collect()
    };
    let id = texts("ids").pop().context("no id")?;
    Ok((id, texts("subjects")))
}

/// The failure that an agent reports when it was denied to send to another one.
pub(crate) async fn failure_reason(operator: &Operator, to: &str) -> Result<String> {
    let waiting = SendMessage {
        wait_ms: Some(60_000),
        ..message(to, "request", "hi")
    };
    let answer = operator.send(&waiting, None).await?.answer;
    let answer = answer.context("no answer")?;
    ensure!(answer.performative == "failure", "{answer:?}");
    answer.content.context("no content")
}

async fn ping_and_pong(operator: &Operator) -> Result<()> {
    operator.run("pong", "demo:pong").await?;
    operator.run("ping", "demo:ping").await?;
    let answer = operator.ask(message("ping", "request", "hi")).await?;
    ensure!(answer == "hi", "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_with_a_revoked_token_cannot_send_and_receives_the_reason() -> Result<()> {
    let (home, _node, operator) = node()?;
    ping_and_pong(&operator).await?;
    let (id, subjects) = token_of(&home, "default/ping")?;
    assert_eq!(subjects, ["operator:admin", "default/ping"]);
    home.run(["revoke", "token", &id, "--yes"])?.expect(0)?;
    let why = failure_reason(&operator, "ping").await?;
    assert!(why.contains("denied") && why.contains("token"), "{why}");
    assert!(why.contains("revoked"), "{why}");
    let listed = run_json(&home, "token list")?.to_string();
    assert!(listed.contains("\"revoked\""), "{listed}");
    // The next deployment issues a new token, also for the same program.
    let deployed = operator.run("ping", "demo:ping").await?;
    assert_eq!(
        (deployed.outcome.as_str(), deployed.agent.version),
        ("updated", 1)
    );
    let change = deployed.changes.first().context("no change")?;
    assert_eq!(
        (change.field.as_str(), change.from.as_deref()),
        ("token", Some("revoked"))
    );
    assert_eq!(operator.ask(message("ping", "request", "hi")).await?, "hi");
    assert_ne!(token_of(&home, "default/ping")?.0, id);
    let again = operator.run("ping", "demo:ping").await?;
    assert_eq!(again.outcome, "unchanged");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_of_a_denied_send_contains_the_reason() -> Result<()> {
    let (home, _node, operator) = node()?;
    ping_and_pong(&operator).await?;
    let (id, _) = token_of(&home, "default/ping")?;
    home.run(["revoke", "token", &id, "--yes"])?.expect(0)?;
    let request = message("ping", "request", "hi");
    let sent = operator.send(&request, None).await?;
    let (sender, receiver) = ("operator:admin", "default/ping");
    let failed = wait_for_message(&operator, &sent, sender, receiver, "failed").await?;
    let reason = failed.reason.context("no reason")?;
    let parts = ["denied: ", "send default/pong", &id, "revoked"];
    assert!(parts.iter().all(|part| reason.contains(part)), "{reason}");
    Ok(())
}
