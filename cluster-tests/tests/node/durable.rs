//! At-least-once delivery: repeated idempotency keys, stopped receivers, poison messages, and the replay of dead
//! letters.

use anyhow::{Result, ensure};
use caxton_api::{
    codes, paths,
    types::{Deployment, Run, SendMessage},
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    clock::home_with_clock,
    guest::{
        TRAP_ON_BANG, journal,
        scripted::{Action, scripted},
    },
    operator::{Operator, durable, message, until},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::node::{binary, node, stored_node};

const AGENT: &str = "journal";

async fn wait_for_state(operator: &Operator, message: &str, state: &str) -> Result<u32> {
    until(state, async || {
        let status = operator.status(message).await?;
        Ok((status.state == state).then_some(status.attempts))
    })
    .await
}

fn in_conversation(of: &str, content: &str) -> SendMessage {
    SendMessage {
        conversation: Some(of.to_owned()),
        ..durable(AGENT, "inform", content)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn poison_message_becomes_a_dead_letter_and_can_be_replayed_once() -> Result<()> {
    let (home, _node, operator) = node()?;
    let fragile = operator.upload(journal('A', TRAP_ON_BANG)?).await?;
    operator.run(AGENT, &fragile).await?;
    let poison = operator
        .send(&durable(AGENT, "inform", "!poison"), None)
        .await?;
    let behind = operator
        .send(&in_conversation(&poison.conversation, "behind"), None)
        .await?;
    // Another conversation does not wait behind the poison message.
    let other = operator.ask(durable(AGENT, "request", "other")).await?;
    assert_eq!(other, "A");
    wait_for_state(&operator, &poison.message, "dead").await?;
    wait_for_state(&operator, &behind.message, "done").await?;
    let letters = operator.dead_letters().await?;
    let letter = letters
        .iter()
        .find(|letter| letter.message == poison.message)
        .unwrap();
    assert_eq!(
        (letters.len(), letter.attempts, letter.fault.as_str()),
        (1, 4, "trap")
    );

    let listed = home
        .run(["message", "dead-letters", "list", "-o", "name"])?
        .expect(0)?;
    assert_eq!(listed.text().trim(), poison.message);
    let show = ["message", "dead-letters", "show", poison.message.as_str()];
    assert!(home.run(show)?.expect(0)?.text().contains("!poison"));

    let mended = operator.upload(journal('B', "")?).await?;
    operator.run(AGENT, &mended).await?;
    let replay = ["message", "dead-letters", "replay", poison.message.as_str()];
    home.run(replay)?.expect(0)?;
    wait_for_state(&operator, &poison.message, "done").await?;
    let lines = operator.lines(AGENT, &poison.conversation).await?;
    assert_eq!(lines, ["behindA", "!poisonB"]);
    assert!(operator.dead_letters().await?.is_empty());
    home.run(replay)?.expect(3)?;
    let actors = operator.actors().await?;
    assert!(actors.iter().all(|actor| actor.restarts == 0), "{actors:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_to_a_stopped_agent_survive_a_node_restart() -> Result<()> {
    let (home, node, operator) = stored_node()?;
    let program = operator.upload(journal('A', "")?).await?;
    operator.run(AGENT, &program).await?;
    let first = operator
        .send(&durable(AGENT, "inform", "0"), Some("key-0"))
        .await?;
    let again = operator
        .send(&durable(AGENT, "inform", "0"), Some("key-0"))
        .await?;
    assert_eq!((first.duplicate, again.duplicate), (false, true));
    assert_eq!(first.message, again.message);
    wait_for_state(&operator, &first.message, "done").await?;

    operator.control(paths::AGENT_STOP, AGENT).await?;
    let mut waiting = Vec::new();
    for number in 1..=3_u32 {
        let one = in_conversation(&first.conversation, &number.to_string());
        let sent = operator.send(&one, Some(&format!("key-{number}"))).await?;
        assert!(sent.durable && !sent.duplicate);
        waiting.push(sent.message);
    }
    let refused = operator
        .send(&message(AGENT, "inform", "lost"), None)
        .await
        .unwrap_err();
    assert_eq!(refused.status, Some(409), "{refused:?}");
    assert!(node.stop()?.success());

    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    assert_eq!(operator.agent(AGENT).await?.state, "stopped");
    for message in &waiting {
        assert_eq!(operator.status(message).await?.state, "pending");
    }
    let repeated = in_conversation(&first.conversation, "1");
    let repeated = operator.send(&repeated, Some("key-1")).await?;
    assert!(
        repeated.duplicate,
        "the idempotency key was forgotten in the restart"
    );
    operator.control(paths::AGENT_START, AGENT).await?;
    for message in &waiting {
        wait_for_state(&operator, message, "done").await?;
    }
    let lines = operator.lines(AGENT, &first.conversation).await?;
    assert_eq!(lines, ["0A", "1A", "2A", "3A"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_an_agent_with_a_protocol_are_handled_when_replayed() -> Result<()> {
    let (home, _node, operator) = node()?;
    let deploy = async |program: Vec<u8>| -> Result<()> {
        let deployment = Deployment {
            program: operator.upload(program).await?,
            protocols: Some(vec!["request".to_owned()]),
            ..Deployment::default()
        };
        operator.deploy(AGENT, &deployment).await?;
        Ok(())
    };
    deploy(journal('A', TRAP_ON_BANG)?).await?;
    let failed = durable(AGENT, "request", "!failed");
    let failed = operator.send(&failed, None).await?;
    wait_for_state(&operator, &failed.message, "dead").await?;
    // The failure has ended the conversation, so its sender may ask again, but not cancel.
    let in_it = |performative: &str, content: &str| SendMessage {
        conversation: Some(failed.conversation.clone()),
        ..durable(AGENT, performative, content)
    };
    assert_eq!(operator.ask(in_it("request", "again")).await?, "A");
    let refused = operator.send(&in_it("cancel", "refused"), None).await?;
    wait_for_state(&operator, &refused.message, "dead").await?;

    deploy(journal('B', "")?).await?;
    let replay = ["message", "dead-letters", "replay", "--all", "--yes"];
    home.run(replay)?.expect(0)?;
    wait_for_state(&operator, &refused.message, "done").await?;
    let lines = operator.lines(AGENT, &failed.conversation).await?;
    assert_eq!(lines, ["againA", "!failedB", "refusedB"]);
    Ok(())
}

/// Deploys an agent that may send to all others.
async fn deploy_scripted(operator: &Operator, agent: &str, actions: &[Action<'_>]) -> Result<()> {
    let deployment = Deployment {
        program: operator.upload(scripted(actions)?).await?,
        rights: Some(vec!["send default/*".to_owned()]),
        ..Deployment::default()
    };
    operator.deploy(agent, &deployment).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn durable_message_waits_while_the_clock_is_before_the_token_of_its_agent() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    deploy_scripted(&operator, "tool", &[]).await?;
    deploy_scripted(&operator, "asker", &[Action::Send("tool")]).await?;
    shift("-2h")?;
    operator
        .send(&durable("asker", "inform", "x"), None)
        .await?;
    until("the agent has tried", async || {
        let asker = operator.agent("asker").await?;
        Ok((asker.failed + asker.handled > 0).then_some(()))
    })
    .await?;
    assert_eq!(operator.agent("tool").await?.handled, 0);
    shift("+0")?;
    until("the message is passed on", async || {
        Ok((operator.agent("tool").await?.handled == 1).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_that_was_deployed_with_a_clock_that_was_ahead_sends_after_a_restart() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    deploy_scripted(&operator, "tool", &[]).await?;
    shift("+2h")?;
    deploy_scripted(&operator, "asker", &[Action::Send("tool")]).await?;
    shift("+0")?;
    ensure!(node.stop()?.success());
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator
        .send(&durable("asker", "inform", "x"), None)
        .await?;
    until("the message is passed on", async || {
        Ok((operator.agent("tool").await?.handled == 1).then_some(()))
    })
    .await
    .map_err(|error| error.context(home.log().unwrap_or_default()))
}

#[tokio::test(flavor = "multi_thread")]
async fn node_deletes_an_old_run_of_an_idle_agent_when_its_time_has_passed() -> Result<()> {
    let Some((home, shift)) = home_with_clock(binary())? else {
        return Ok(());
    };
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run("echo", "demo:echo").await?;
    let order = durable("echo", "request", "x");
    let first = operator.send(&order, None).await?.message;
    // The last thousand are kept for any time.
    let later = stream::repeat(order).take(1_001);
    let later = later.map(|order| operator.ask(order)).buffer_unordered(32);
    later.try_for_each(async |_reply| Ok(())).await?;
    let path = paths::fill(paths::RUN, &[&first]);
    let is_gone = async || match operator.client.call::<Run>(Request::get(&path)).await {
        Err(error) if error.code == codes::NOT_FOUND.code => Ok(Some(())),
        found => Ok(found.map(|_run| None)?),
    };
    assert_eq!(is_gone().await?, None);
    shift("+11m")?;
    until("the run is deleted", is_gone).await
}

#[tokio::test(flavor = "multi_thread")]
async fn message_whose_reaction_meets_a_stopped_agent_becomes_a_dead_letter() -> Result<()> {
    let (_home, _node, operator) = node()?;
    deploy_scripted(&operator, "tool", &[]).await?;
    deploy_scripted(&operator, "asker", &[Action::Notify("tool")]).await?;
    operator.control(paths::AGENT_STOP, "tool").await?;
    let order = durable("asker", "inform", "x");
    let sent = operator.send(&order, None).await?;
    assert_eq!(wait_for_state(&operator, &sent.message, "dead").await?, 4);
    Ok(())
}
