//! Replies to requests that a client repeats with the same idempotency key.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{Accepts, Deployment, SendMessage, Sent},
};
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, durable, until},
};

use crate::node::{
    binary,
    shell::{run, succeed, three_nodes},
    stored_node,
};

const AGENT: &str = "journal";

fn request() -> SendMessage {
    SendMessage {
        wait_ms: Some(60_000),
        ..durable(AGENT, "request", "order")
    }
}

fn reply(sent: &Sent) -> Result<&str> {
    let answer = sent.answer.as_ref().context("no reply")?;
    Ok(&answer.id)
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_receives_the_reply_also_after_a_restart() -> Result<()> {
    let (home, node, operator) = stored_node()?;
    let program = operator.upload(journal('A', "")?).await?;
    operator.run(AGENT, &program).await?;
    // Durable messages wait for a stopped agent, so both requests are under way at the same time.
    operator.control(paths::AGENT_STOP, AGENT).await?;
    let request = request();
    let start = async {
        operator.control(paths::AGENT_START, AGENT).await?;
        anyhow::Ok(())
    };
    let (one, two) = (
        operator.send(&request, Some("order-1")),
        operator.send(&request, Some("order-1")),
    );
    let (one, two, started) = tokio::join!(one, two, start);
    started?;
    let (one, two) = (one?, two?);
    assert_eq!(reply(&one)?, reply(&two)?);
    assert!(one.duplicate != two.duplicate, "one of them was sent");
    assert_eq!(
        (&one.conversation, &one.trace),
        (&two.conversation, &two.trace)
    );
    assert!(node.stop()?.success());

    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let again = operator.send(&request, Some("order-1")).await?;
    assert_eq!((reply(&again)?, again.duplicate), (reply(&one)?, true));
    let lines = operator.lines(AGENT, &one.conversation).await?;
    assert_eq!(lines, ["orderA"], "the request was handled again");
    operator.control(paths::AGENT_STOP, AGENT).await?;
    let stopped = operator.send(&request, Some("order-1")).await?;
    assert_eq!(reply(&stopped)?, reply(&one)?);
    // Another message with the same key must not get this reply, also if both are sent at the same time.
    let other = SendMessage {
        content: Some("another order".into()),
        ..request.clone()
    };
    let start = operator.control(paths::AGENT_START, AGENT);
    let both = tokio::join!(
        operator.send(&request, Some("order-2")),
        operator.send(&other, Some("order-2")),
        start
    );
    both.2?;
    let statuses = [both.0, both.1].map(|sent| sent.map_err(|error| error.status).err());
    assert!(
        statuses.contains(&None) && statuses.contains(&Some(Some(422))),
        "{statuses:?}"
    );
    let refused = operator.send(&other, Some("order-1")).await.unwrap_err();
    assert_eq!(refused.status, Some(422), "{refused:?}");
    let sent = [
        "message",
        "send",
        "--to",
        AGENT,
        "--performative",
        "request",
        "--content",
        "order",
        "--idempotency-key",
        "order-1",
        "--wait",
    ];
    let printed = home.run(sent)?.expect(0)?;
    assert!(!printed.text().is_empty(), "the command prints the reply");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_is_recognized_while_its_agent_is_busy_and_after_its_removal() -> Result<()>
{
    let (home, _node, operator) = stored_node()?;
    let deployment = Deployment {
        program: operator.upload(journal('A', "")?).await?,
        accepts: Some(
            Accepts {
                rate: Some("1/3600".to_owned()),
                ..Accepts::default()
            }
            .into(),
        ),
        ..Deployment::default()
    };
    operator.deploy(AGENT, &deployment).await?;
    let request = request();
    let first = operator.send(&request, Some("order-1")).await?;
    let busy = operator.send(&request, Some("order-2")).await.unwrap_err();
    assert_eq!(busy.status, Some(429), "{busy:?}");

    let notice = durable(AGENT, "request", "order");
    let again = operator.send(&notice, Some("order-1")).await?;
    assert_eq!(again.message, first.message);
    assert!(again.duplicate && again.durable);
    home.run(["agent", "delete", AGENT, "--yes"])?.expect(0)?;
    let again = operator.send(&notice, Some("order-1")).await?;
    assert!(again.duplicate && again.message == first.message);
    let other = operator.send(&notice, Some("order-2")).await.unwrap_err();
    assert_eq!(other.status, Some(404), "{other:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_client_receives_a_failure_when_the_agent_is_removed() -> Result<()> {
    let (home, _node, operator) = stored_node()?;
    operator.run(AGENT, "demo:echo").await?;
    operator.control(paths::AGENT_STOP, AGENT).await?;
    let remove = async {
        until("the message waits", async || {
            let metrics = home.run(["api", "get", "/metrics"])?.expect(0)?.text();
            let is_stored = metrics.contains("caxton_messages_stored 1\n");
            Ok(is_stored.then_some(()))
        })
        .await?;
        home.run(["agent", "delete", AGENT, "--yes"])?.expect(0)
    };
    let request = request();
    let (sent, removed) = tokio::join!(operator.send(&request, None), remove);
    removed?;
    let answer = sent?.answer.context("no reply")?;
    assert_eq!(answer.performative, "failure");
    assert_eq!(operator.dead_letters().await?.len(), 1);
    Ok(())
}

#[test]
fn key_of_a_deleted_agent_gets_its_outcome() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    for placement in ["--pinned", ""] {
        let send = |key: &str| {
            format!(
                "caxton message send --to echo --content {key} --idempotency-key {key}{placement} -o json"
            )
        };
        let (answered, waiting) = (send("answered"), send("waiting"));
        succeed(
            &home,
            &format!(
                "set -e; caxton agent deploy demo:echo {placement}; {answered} --wait
                 caxton agent stop echo; {waiting}; caxton agent delete echo --yes"
            ),
        )?;
        for (line, expected) in [(answered, "answered"), (waiting, "agent-removed")] {
            let again = run(&home, &format!("{line} --wait --timeout 100s"))?;
            assert!(
                again.text().contains(expected) || again.stderr.contains(expected),
                "{placement}: {again:?}"
            );
        }
    }
    Ok(())
}

#[test]
fn successor_handles_a_key_of_its_deleted_predecessor() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    ["", "--pinned"]
        .into_iter()
        .try_for_each(|placement| check_successors(&home, placement))
}

fn check_successors(home: &Home, placement: &str) -> Result<()> {
    let deploy = |value: u8| {
        format!(
            "caxton agent deploy demo:script --name shop/desk {placement}
             caxton message send --to shop/desk --content 'set n {value}' --wait"
        )
    };
    let order =
        "caxton message send -q --wait --to shop/desk --content 'add n' --idempotency-key order-1";
    let replies = || succeed(home, &format!("set -e; {order}; echo; {order}"));
    let replies = || Ok::<_, anyhow::Error>(replies()?.split_whitespace().collect::<String>());
    succeed(home, &format!("set -e; {}", deploy(1)))?;
    assert_eq!(replies()?, "22");

    let delete = "caxton agent delete shop/desk --yes";
    succeed(home, &format!("set -e; {delete}; {}", deploy(2)))?;
    assert_eq!(replies()?, "33");

    succeed(home, "caxton tenant delete shop --yes")?;
    succeed(home, "caxton tenant create shop")?;
    let unknown = run(home, order)?;
    assert!(unknown.stderr.contains("CX0404"), "{unknown:?}");
    succeed(home, &format!("set -e; {}", deploy(3)))?;
    assert_eq!(replies()?, "44");
    succeed(home, "caxton tenant delete shop --yes").map(drop)
}

#[test]
fn wait_for_a_stopped_agent_ends_with_the_command_that_starts_it() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&[])?;
    succeed(
        &home,
        "set -e; caxton agent deploy demo:echo; caxton agent stop echo",
    )?;
    let send = "caxton message send --to echo --content x --wait --timeout 1s";
    let said = run(&home, send)?.stderr;
    assert!(said.contains("default/echo is stopped"), "{said}");
    assert!(said.contains("caxton agent start default/echo"), "{said}");
    assert!(!said.contains("wait longer"), "{said}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_replies_count_for_the_quota_and_none_is_dropped_for_a_new_one() -> Result<()> {
    let home = Home::new(binary())?;
    let _node = home.start_node(&["--ephemeral"])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run(AGENT, "demo:echo").await?;
    run(&home, "caxton tenant quota default --storage 64KiB")?.expect(0)?;
    let mut request = durable(AGENT, "request", &"x".repeat(1_000));
    request.wait_ms = Some(60_000);
    let mut accepted = 0;
    let refused = loop {
        match operator.send(&request, Some(&accepted.to_string())).await {
            Ok(_) => accepted += 1,
            Err(refused) => break format!("{refused:?}"),
        }
        assert!(accepted < 25, "the replies or the runs are not counted");
    };
    assert!(refused.contains("storage quota"), "{refused}");
    // About 3 KB each: the key with its reply, and the ended run with its result.
    assert!(accepted > 18, "{accepted}");
    for key in 0..accepted {
        let again = operator.send(&request, Some(&key.to_string())).await?;
        assert!(again.duplicate && again.answer.is_some(), "{key}");
    }
    let metrics = home.run(["api", "get", "/metrics"])?.expect(0)?.text();
    let limit = "caxton_tenant_stored_bytes_max{tenant=\"default\"} 65536\n";
    assert!(metrics.contains(limit), "{metrics}");
    let doctor = home.run(["doctor"])?.text();
    assert!(doctor.contains("tenant `default` stores"), "{doctor}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_to_a_partition_gets_the_reply_in_its_first_conversation() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    home.run(["agent", "deploy", "demo:echo"])?.expect(0)?;
    let operator = Operator {
        client: home.client()?,
    };
    let mut request = durable("echo", "request", "x");
    request.wait_ms = Some(60_000);
    let first = operator.send(&request, Some("key")).await?;
    let again = operator.send(&request, Some("key")).await?;
    assert!(again.duplicate && first.partition.is_some());
    assert_eq!(
        again.answer.map(|answer| answer.conversation),
        Some(first.conversation)
    );
    Ok(())
}
