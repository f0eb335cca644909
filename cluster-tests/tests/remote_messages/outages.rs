//! Messages between two nodes while one of them is down, restarted, restored or removed.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use caxton_api::{
    paths::{self, fill},
    types::MessageStatus,
};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home,
    guest::{NOTHING, TRAP_ON_BANG, guest, scripted::Action},
    operator::{durable, message, until},
    unwritable::Unwritable,
};
use rustix::process::Signal;

use super::{Cluster, cluster, deploy, handled, operator};
use crate::binary;

/// The data folder of the second node, in the home.
const SECOND_DATA: &str = ".local/share/caxton/dev/node-2";

#[tokio::test(flavor = "multi_thread")]
async fn durable_messages_survive_restarts_of_both_nodes() -> Result<()> {
    let cluster = cluster().await?;
    let one = operator(&cluster.home, "dev")?;
    one.send(&durable("default/asker", "inform", "first"), None)
        .await?;
    handled(&one, 1).await?;
    // While the second node is down, messages wait on the first one, also across its restart.
    let Cluster {
        home,
        address,
        first,
        second,
    } = cluster;
    second.kill()?;
    for content in ["second", "third"] {
        let sent = one
            .send(&durable("default/asker", "inform", content), None)
            .await?;
        until("the asker has handled its message", async || {
            let status = one.status(&sent.message).await?;
            Ok((status.state == "done").then_some(()))
        })
        .await?;
    }
    first.kill()?;
    let _first = home.start_node(&[])?;
    let _second = home.start_node(&["--join", &address])?;
    // The counter of a restarted node begins at zero.
    let one = operator(&home, "dev")?;
    handled(&one, 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_converse_after_a_restart_that_the_other_node_does_not_notice() -> Result<()> {
    let Cluster {
        home,
        first: _first,
        second,
        ..
    } = cluster().await?;
    let one = operator(&home, "dev")?;
    one.send(&durable("default/asker", "inform", "x"), None)
        .await?;
    handled(&one, 1).await?;
    second.kill()?;
    let _second = home.start_node(&["--name", "node-2"])?;
    one.send(&durable("default/asker", "inform", "x"), None)
        .await?;
    handled(&one, 2).await?;
    ensure!(one.dead_letters().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letter_follows_its_agent_to_the_node_that_sent_the_message() -> Result<()> {
    let cluster = cluster().await?;
    let one = operator(&cluster.home, "dev")?;
    let two = operator(&cluster.home, "node-2")?;
    let failing = guest("", &format!("{TRAP_ON_BANG} {NOTHING}"))?;
    two.run("helper", &two.upload(failing).await?).await?;
    let sent = one
        .send(&durable("default/helper", "inform", "!"), None)
        .await?;
    until(
        "the message is a dead letter of the second node",
        async || Ok(one.dead_letters().await?.pop()),
    )
    .await?;
    let remove = ["agent", "delete", "helper", "--yes"];
    cluster.home.run(remove)?.expect(0)?;
    deploy(&one, "helper", &[Action::Send("tool")]).await?;
    let replay = ["message", "dead-letters", "replay", &sent.message];
    until("the second node finds the agent", async || {
        Ok((cluster.home.run(replay)?.code == 0).then_some(()))
    })
    .await?;
    handled(&one, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_for_a_removed_node_can_be_delivered_to_its_successor() -> Result<()> {
    let Cluster {
        home,
        address,
        first: _first,
        second,
    } = cluster().await?;
    let one = operator(&home, "dev")?;
    second.kill()?;
    let sent = one
        .send(&durable("default/asker", "inform", "x"), None)
        .await?;
    until("the asker has handled its message", async || {
        let status = one.status(&sent.message).await?;
        Ok((status.state == "done").then_some(()))
    })
    .await?;
    home.run(["cluster", "delete", "node-2", "--yes"])?
        .expect(0)?;
    let letter = until("the message to the helper is a dead letter", async || {
        Ok(one.dead_letters().await?.pop())
    })
    .await?;
    let _third = home.start_node(&["--name", "node-3", "--join", &address])?;
    let three = operator(&home, "node-3")?;
    deploy(&three, "helper", &[Action::Send("tool")]).await?;
    let replay = fill(paths::DEAD_LETTER_REPLAY, &[&letter.message]);
    let replay = Request::new("POST".parse()?, replay);
    let status: MessageStatus = one.client.call(replay).await?;
    assert_eq!(status.state, "pending");
    handled(&one, 1).await
}

/// Runs a command through the node of this context. Returns its standard output if it succeeds.
fn through(home: &Home, context: &str, command: &str) -> Result<Option<String>> {
    let output = home.run(["--context", context].into_iter().chain(command.split(' ')))?;
    Ok((output.code == 0).then(|| output.text()))
}

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_are_accepted_while_the_node_of_an_agent_is_down() -> Result<()> {
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let second = home.start_node(&["--join", &first.mesh_address()?])?;
    operator(&home, "node-2")?.run("echo", "demo:echo").await?;
    second.kill()?;
    ensure!(through(&home, "dev", "revoke agent other --yes")?.is_none());
    for command in [
        "revoke deployment echo@1 --yes",
        "revoke agent echo --yes",
        "agent freeze --all --yes",
        // A repeated freeze changes nothing, and still names the member.
        "agent freeze --all --yes",
    ] {
        let arguments = ["--context", "dev"].into_iter().chain(command.split(' '));
        let text = home.run(arguments)?.expect(6)?.text();
        ensure!(text.contains("pending on    node-2"), "{command}: {text}");
    }
    let block = fill(paths::TENANT_BLOCK, &["default"]);
    let block = Request::new("POST".parse()?, block);
    let _tenant: serde_json::Value = operator(&home, "dev")?.client.call(block).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn freeze_applies_on_a_node_that_cannot_save_it() -> Result<()> {
    let Cluster {
        home,
        first: _first,
        second: _second,
        ..
    } = cluster().await?;
    // The second node has become a member of the control group, and has its rows.
    ensure!(
        through(
            &home,
            "node-2",
            "cluster status --wait healthy --timeout 60s"
        )?
        .is_some()
    );
    let control = home.path().join(SECOND_DATA).join("control");
    let [changes, marker] = ["copy.changes", "unsaved"].map(|name| control.join(name));
    until("the copy is written", async || {
        Ok(changes.is_file().then_some(()))
    })
    .await?;
    let unwritable = Unwritable::make(&changes)?;
    let frozen = home.run(["--context", "dev", "agent", "freeze", "--all", "--yes"])?;
    // The failed write can delay the confirmation of the second node.
    let is_awaited = frozen.text().contains("pending on");
    frozen.expect(if is_awaited { 6 } else { 0 })?;
    until("the second node is frozen", async || {
        let text = through(&home, "node-2", "api GET /api/v1/freeze")?;
        Ok(text.filter(|text| text.contains(r#""frozen":true"#)))
    })
    .await?;
    until("the copy is marked", async || {
        Ok(marker.exists().then_some(()))
    })
    .await?;
    unwritable.restore()?;
    until("the copy is saved", async || {
        Ok((!marker.exists()).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_state_is_saved_once_its_files_can_be_written() -> Result<()> {
    let cluster = cluster().await?;
    let home = &cluster.home;
    // A file cannot replace a folder, and the bundle is the first file of a state.
    let bundle = home.path().join(SECOND_DATA).join("pki/trust-bundle.pem");
    fs::remove_file(&bundle)?;
    fs::create_dir(&bundle)?;
    ensure!(through(home, "dev", "security rotate-intermediate")?.is_some());
    let marker = home.path().join(SECOND_DATA).join("state-unsaved");
    until("the state is marked", async || {
        Ok(marker.exists().then_some(()))
    })
    .await?;
    fs::remove_dir(&bundle)?;
    until("the state is saved", async || {
        Ok((bundle.is_file() && !marker.exists()).then_some(()))
    })
    .await
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    ensure!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()?
            .success()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_disk_revives_no_agent_and_blocks_no_name() -> Result<()> {
    let Cluster {
        home,
        first: _first,
        second,
        ..
    } = cluster().await?;
    for agent in ["gone", "moved"] {
        operator(&home, "node-2")?.run(agent, "demo:echo").await?;
    }
    ensure!(second.stop()?.success());
    let (data, backup) = (home.path().join(SECOND_DATA), home.path().join("backup"));
    copy(&data, &backup)?;
    let second = home.start_node(&["--name", "node-2"])?;
    operator(&home, "node-2")?.run("late", "demo:echo").await?;
    for command in ["agent delete gone --yes", "agent delete moved --yes"] {
        ensure!(through(&home, "node-2", command)?.is_some());
    }
    let one = operator(&home, "dev")?;
    one.run("moved", "demo:echo").await?;
    second.kill()?;
    fs::remove_dir_all(&data)?;
    fs::rename(&backup, &data)?;

    let _second = home.start_node(&["--name", "node-2"])?;
    let two = operator(&home, "node-2")?;
    for agent in ["gone", "moved"] {
        until("the removed agent is stopped", async || {
            Ok((two.agent(agent).await?.state == "stopped").then_some(()))
        })
        .await?;
        ensure!(two.control(paths::AGENT_START, agent).await.is_err());
    }
    ensure!(home.log()?.contains("this copy is from a backup"));
    until("the name of the lost agent is free", async || {
        Ok(one.run("late", "demo:echo").await.ok())
    })
    .await?;
    ensure!(two.agent("helper").await?.state != "stopped");
    // The removal of the copy leaves the agent that has its name now.
    ensure!(through(&home, "node-2", "agent delete moved --yes")?.is_some());
    let answer = two
        .ask(message("default/moved", "request", "hello"))
        .await?;
    ensure!(answer.contains("hello"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_does_not_leave_with_durable_messages_for_another_one() -> Result<()> {
    let cluster = cluster().await?;
    cluster.first.kill()?;
    let two = operator(&cluster.home, "node-2")?;
    two.send(&durable("default/tool", "inform", "x"), None)
        .await?;
    let leave = ["--context", "node-2", "cluster", "leave", "--yes"];
    let refused = cluster.home.run(leave)?.stderr;
    ensure!(refused.contains("durable messages wait"), "{refused}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn first_request_through_a_node_that_was_down_gets_its_reply() -> Result<()> {
    let Cluster {
        home,
        first: _first,
        second,
        ..
    } = cluster().await?;
    let one = operator(&home, "dev")?;
    one.run("echo", "demo:echo").await?;
    let two = operator(&home, "node-2")?;
    let request = || durable("default/echo", "request", "hello");
    until("the agent is found", async || {
        Ok(two.ask(request()).await.ok())
    })
    .await?;
    second.kill()?;
    until("the node is down", async || {
        let member = home
            .run(["cluster", "show", "node-2", "-o", "json"])?
            .json()?;
        Ok((member["state"] == "down").then_some(()))
    })
    .await?;
    let _second = home.start_node(&["--name", "node-2"])?;
    let reply = operator(&home, "node-2")?.ask(request()).await;
    ensure!(
        reply.as_ref().is_ok_and(|reply| reply.contains("hello")),
        "{reply:#?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_was_killed_before_it_stored_any_rows_reports_no_agent_as_unknown() -> Result<()>
{
    let Cluster {
        home,
        first,
        second,
        ..
    } = cluster().await?;
    operator(&home, "dev")?.run("echo", "demo:echo").await?;
    ensure!(second.stop()?.success());
    fs::remove_file(home.path().join(SECOND_DATA).join("control/copy"))?;
    first.signal(Signal::STOP)?;
    let _second = home.start_node(&["--name", "node-2"])?;
    let two = operator(&home, "node-2")?;
    let request = || durable("default/echo", "request", "hello");
    let early = two.send(&request(), None).await;
    ensure!(
        early.as_ref().is_err_and(|error| error.code == "CX0503"),
        "{early:?}"
    );
    let delivery = Request::new("POST".parse()?, fill(paths::HOOK_DELIVERY, &["shop"]));
    let early = two.client.succeed(delivery).await.map(drop);
    ensure!(
        early.as_ref().is_err_and(|error| error.code == "CX0503"),
        "{early:?}"
    );
    first.signal(Signal::CONT)?;
    until("the agent is found", async || {
        match two.send(&request(), None).await {
            Err(error) if error.code == "CX0503" => Ok(None),
            sent => Ok(Some(sent?)),
        }
    })
    .await
    .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_receives_the_reply_to_its_replay_through_each_node() -> Result<()> {
    let cluster = cluster().await?;
    let two = operator(&cluster.home, "node-2")?;
    let failing = guest("", &format!("{TRAP_ON_BANG} {NOTHING}"))?;
    two.run("helper", &two.upload(failing).await?).await?;
    let send = [
        "message",
        "send",
        "--to",
        "helper",
        "--content",
        "!",
        "--wait",
    ];
    let send = || {
        cluster
            .home
            .run([&send[..], &["--idempotency-key", "one"]].concat())
    };
    let failed = send()?;
    ensure!(failed.stderr.contains("trap"), "{}", failed.stderr);
    let deploy = [
        "agent",
        "deploy",
        "demo:echo",
        "--name",
        "helper",
        "--grant",
    ];
    cluster.home.run(deploy)?.expect(0)?;
    let replay = ["message", "dead-letters", "replay", "--all", "--yes"];
    cluster.home.run(replay)?.expect(0)?;
    send()?.expect(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn durable_message_waits_until_a_restarted_node_knows_new_agents() -> Result<()> {
    let Cluster {
        home,
        first,
        second,
        ..
    } = cluster().await?;
    let (one, two) = (operator(&home, "dev")?, operator(&home, "node-2")?);
    deploy(&two, "early", &[Action::Send("fresh")]).await?;
    ensure!(second.stop()?.success());
    deploy(&one, "fresh", &[Action::Send("tool")]).await?;
    first.signal(Signal::STOP)?;
    let _second = home.start_node(&["--name", "node-2"])?;
    let two = operator(&home, "node-2")?;
    let direct = two.send(&durable("fresh", "request", "hello"), None).await;
    ensure!(direct.is_err_and(|error| error.code == "CX0503"));
    two.send(&durable("early", "inform", "hello"), None).await?;
    until("the message has failed", async || {
        Ok((two.agent("early").await?.failed > 0).then_some(()))
    })
    .await?;
    first.signal(Signal::CONT)?;
    handled(&one, 1).await?;
    until("an unknown agent is reported", async || {
        let sent = two
            .send(&durable("missing", "request", "hello"), None)
            .await;
        Ok(sent.err().filter(|error| error.code == "CX0404"))
    })
    .await?;
    Ok(())
}
