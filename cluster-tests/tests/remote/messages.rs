//! A remote agent is an agent like any other.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use caxton_cluster_tests::{CommandOutput, operator::until};
use serde_json::{Value, json};

use crate::remote::{Cluster as _, Single};

/// Sends a request as an operator, whose reply the returned command waits for. A tab is a space within a word.
fn request(node: &Single, line: &str) -> Result<std::process::Child> {
    let words = ["message", "send", "--wait"]
        .into_iter()
        .chain(line.split(' '))
        .map(|word| word.replace('\t', " "));
    Ok(node
        .home
        .command(words)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?)
}

#[tokio::test]
async fn messages_go_both_ways_in_one_trace_under_the_token() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("agent deploy demo:echo demo:pong")?;
    let mut device = node.enrolled("laptop", "--service desk")?;
    device.connect(&[]).await?;
    let mut program = device.program().await?;
    program.listen().await?;
    assert_eq!(
        program
            .request(json!({"type": "find", "ref": 7, "service": "desk"}))
            .await?,
        json!({"type": "found", "ref": 7, "agents": ["default/laptop"]})
    );

    let waiting = request(&node, "--to laptop --content hello")?;
    let message = program.receive().await?;
    assert_eq!(
        (&message["sender"], &message["content"]),
        (&json!("operator:admin"), &json!("hello"))
    );
    // The reply to a call does not wait behind the message that is being handled.
    let echoed = program.request(json!({"type": "ask", "message": {"to": "echo", "content_base64": "AP8=", "cause": message["id"]}})).await?;
    assert_eq!(
        (
            &echoed["message"]["content_base64"],
            &echoed["message"]["trace"]
        ),
        (&json!("AP8="), &message["trace"])
    );
    program.reply(&message, "hello yourself").await?;
    assert_eq!(
        CommandOutput::from(waiting.wait_with_output()?)
            .expect(0)?
            .text(),
        "hello yourself"
    );
    let trace = node.json(&format!(
        "message trace {}",
        message["id"].as_str().context("no id")?
    ))?;
    assert_eq!(
        trace["messages"].as_array().map(Vec::len),
        Some(4),
        "{trace}"
    );

    let large = "x".repeat(200_000);
    assert_eq!(
        program.ask("echo", &large).await?["message"]["content"],
        large
    );
    assert_eq!(
        program.ask("echo", &large.repeat(45)).await?["kind"],
        "too-large"
    );
    assert_eq!(
        program.ask("missing", "").await?["kind"],
        "unknown-receiver"
    );

    let limited = node
        .try_run(&[
            "enroll-token",
            "create",
            "--name",
            "limited",
            "--right",
            "send default/echo",
        ])?
        .expect(0)?
        .text();
    let mut other = crate::remote::device::Device::new(Vec::new())?;
    other
        .enroll(node.gateway(), &limited, "robot", &[])?
        .expect(0)?;
    other.connect(&[]).await?;
    let mut robot = other.program().await?;
    robot.until_echoed().await?;
    assert_eq!(robot.ask("laptop", "").await?["kind"], "denied");
    node.run("agent freeze --all --yes")?;
    assert_eq!(robot.ask("echo", "").await?["kind"], "denied");
    Ok(())
}

#[tokio::test]
async fn device_and_entity_ask_each_other() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("agent deploy demo:script --name chat --entities")?;
    let device = node.connected("laptop").await?;
    let mut program = device.program().await?;
    program.listen().await?;
    let (ann, bob) = ("default/chat/änn@example.com", "default/chat/bob");
    for (entity, count) in [(ann, "1"), (bob, "1"), (ann, "2")] {
        let reply = program.ask(entity, "add n").await?;
        assert_eq!(reply["message"]["sender"], entity, "{reply}");
        assert_eq!(reply["message"]["content"], count);
    }

    let waiting = request(
        &node,
        &format!("--to {bob} --content ask\tdefault/laptop\thello"),
    )?;
    let message = program.receive().await?;
    assert_eq!(message["sender"], bob);
    program.reply(&message, "hello bob").await?;
    let answered = CommandOutput::from(waiting.wait_with_output()?).expect(0)?;
    assert_eq!(answered.text(), "hello bob");
    Ok(())
}

#[tokio::test]
async fn durable_messages_wait_in_their_order_across_a_restart_and_others_are_refused() -> Result<()>
{
    let first = Single::start(&[])?;
    let mut device = first.enrolled("laptop", "")?;
    for number in 0..5 {
        first.run(&format!("message send --to laptop --content {number}"))?;
    }
    let refused = CommandOutput::from(
        request(&first, "--to laptop --content now --delivery at-most-once")?.wait_with_output()?,
    )
    .expect(1)?;
    assert!(
        format!("{}{}", refused.text(), refused.stderr).contains("offline"),
        "{refused:?}"
    );

    let Single { node, home } = first;
    node.kill()?;
    let node = Single {
        node: home.start_node(&["--remote-listen", "127.0.0.1:0"])?,
        home,
    };
    device.connect(&["--gateway", node.gateway()]).await?;
    let mut program = device.program().await?;
    program.write(json!({"type": "listen"})).await?;
    assert_eq!(program.take().await?, "0");
    // A device that crashes receives its message again.
    assert_eq!(program.receive().await?["content"], "1");
    device.kill();
    device.connect(&["--gateway", node.gateway()]).await?;
    let mut program = device.program().await?;
    program.write(json!({"type": "listen"})).await?;
    for number in 1..5 {
        assert_eq!(program.take().await?, number.to_string());
    }
    assert_eq!(node.run("message dead-letters list -o name")?.text(), "");
    Ok(())
}

#[tokio::test]
async fn messages_for_an_offline_device_are_counted_and_bounded() -> Result<()> {
    // Each counts 256 KiB, so 128 reach the limit.
    const ROOM: u64 = 128;
    let send =
        json!({"type": "send", "message": {"to": "laptop", "content": "x".repeat(252 << 10)}});
    let node = Single::start(&[])?;
    let (mut laptop, robot) = (node.enrolled("laptop", "")?, node.connected("robot").await?);
    let mut sender = robot.program().await?;
    for _ in 0..ROOM {
        assert_eq!(sender.request(send.clone()).await?["type"], "sent");
    }
    // The actor refuses this after it has counted the others.
    let ask = json!({"type": "ask", "message": {"to": "laptop", "delivery": "at-most-once"}});
    assert_eq!(sender.request(ask).await?["kind"], "offline");
    assert_eq!(sender.request(send.clone()).await?["kind"], "busy");
    let is_shown = async || Ok((node.json("agent show laptop")?["mailbox"] == ROOM).then_some(()));
    until("the count of waiting messages", is_shown).await?;

    laptop.connect(&[]).await?;
    let mut receiver = laptop.program().await?;
    receiver.write(json!({"type": "listen"})).await?;
    for _ in 0..ROOM {
        assert_eq!(receiver.take().await?.len(), 252 << 10);
    }
    let has_room =
        async || Ok((sender.request(send.clone()).await?["type"] == "sent").then_some(()));
    until("room for another message", has_room).await
}

#[tokio::test]
async fn failures_are_answered_retried_and_dead_lettered_and_keys_deduplicate() -> Result<()> {
    let node = Single::start(&[("handling_timeout", "3s")])?;
    let (laptop, robot) = (
        node.connected("laptop").await?,
        node.connected("robot").await?,
    );
    let (mut sender, mut receiver) = (laptop.program().await?, robot.program().await?);
    receiver.listen().await?;

    let send = |content: &str| json!({"type": "send", "key": content, "message": {"to": "robot", "content": content}});
    let mut sent = sender.request(send("once")).await?;
    assert_eq!(
        std::mem::replace(&mut sent["duplicate"], true.into()),
        false
    );
    assert_eq!(sender.request(send("once")).await?, sent);
    let mut other = send("once");
    other["message"]["content"] = "twice".into();
    assert_eq!(sender.request(other).await?["kind"], "denied");
    let first = receiver.receive().await?;
    receiver
        .write(json!({"type": "fail", "id": first["id"], "reason": "not yet", "retry": true}))
        .await?;
    assert_eq!(receiver.take().await?, "once");

    let mut last = Value::Null;
    for (ending, kind) in [
        (
            Some(json!({"type": "fail", "reason": "no paper"})),
            "agent-error",
        ),
        (None, "out-of-time"),
    ] {
        sender
            .write(json!({"type": "ask", "message": {"to": "robot", "content": kind, "delivery": "at-most-once"}}))
            .await?;
        let message = receiver.receive().await?;
        assert_eq!(message["content"], kind);
        last = message["id"].clone();
        if let Some(mut ending) = ending {
            ending["id"] = last.clone();
            receiver.write(ending).await?;
        }
        assert_eq!(sender.read().await?["kind"], kind);
    }
    // The program receives no other message until it has ended that one.
    let late = json!({"type": "done", "id": last});
    assert_eq!(receiver.request(late).await?["kind"], "out-of-time");
    // An invalid `done` fails its message, and the next one arrives.
    sender
        .write(json!({"type": "ask", "message": {"to": "robot"}}))
        .await?;
    let id = receiver.receive().await?["id"].clone();
    let refused = receiver
        .request(json!({"type": "done", "id": id, "send": [{"performative": "shout"}]}))
        .await?;
    assert_eq!(
        (&refused["kind"], &sender.read().await?["kind"]),
        (&json!("invalid"), &json!("agent-error"))
    );

    sender.request(send("never")).await?;
    let letters = async || {
        Ok(node
            .run("message dead-letters list -o json")?
            .text()
            .contains("still no paper")
            .then_some(()))
    };
    let fail = async {
        loop {
            let id = receiver.receive().await?["id"].clone();
            receiver
                .write(json!({"type": "fail", "id": id, "reason": "still no paper", "retry": true}))
                .await?;
        }
    };
    tokio::select! {
        dead_lettered = until("a dead letter", letters) => dead_lettered,
        failed = fail => failed,
    }
}

#[tokio::test]
async fn request_of_a_call_is_durable_and_waits_for_a_stopped_agent() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("agent deploy demo:script")?;
    node.run("agent stop script")?;
    let device = node.connected("laptop").await?;
    let mut program = device.program().await?;
    let ask =
        json!({"type": "ask", "message": {"to": "script", "content": "add n"}, "timeout_ms": 100});
    assert_eq!(program.request(ask).await?["kind"], "no-reply");
    node.run("agent start script")?;
    let reply = program.ask("script", "add n").await?;
    assert_eq!(reply["message"]["content"], "2", "{reply}");
    assert_eq!(node.run("message dead-letters list -o name")?.text(), "");
    Ok(())
}

#[tokio::test]
async fn standard_streams_and_mcp_are_programs_too() -> Result<()> {
    let node = Single::start(&[])?;
    node.run("agent deploy demo:echo")?;
    let mut device = node.enrolled("laptop", "")?;
    let asks: String = (0..300)
        .map(|number| {
            format!(
                "{}\n",
                json!({"type": "ask", "ref": number, "message": {"to": "echo", "content": "hi"}})
            )
        })
        .collect();
    let mut piped = device.home.command(["agent", "connect", "--stdio"]);
    std::fs::write(device.home.path().join("asks"), asks + "not JSON")?;
    let output = CommandOutput::from(
        piped
            .stdin(std::fs::File::open(device.home.path().join("asks"))?)
            .output()?,
    )
    .expect(1)?
    .text();
    assert_eq!(
        (
            output.matches(r#""type":"reply""#).count(),
            output.matches(r#""kind":"invalid""#).count()
        ),
        (300, 1)
    );

    device.connect(&[]).await?;
    let waiting = request(
        &node,
        "--to laptop --content question --delivery at-least-once",
    )?;
    let mut server = tokio::process::Command::from(device.home.command(["agent", "mcp"]))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (mut input, output) = server
        .stdin
        .take()
        .zip(server.stdout.take())
        .context("no streams")?;
    let mut lines = tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(output));
    let mut call = async |method: &str, params: Value| {
        let line = format!(
            "{}\n",
            json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        );
        tokio::io::AsyncWriteExt::write_all(&mut input, line.as_bytes()).await?;
        anyhow::Ok(serde_json::from_str::<Value>(&lines.next_line().await?.context("no answer")?)?["result"].clone())
    };
    call("initialize", json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}})).await?;
    let mut tool = async |name: &str, arguments: Value| {
        anyhow::Ok(call("tools/call", json!({"name": name, "arguments": arguments})).await?["structuredContent"].clone())
    };
    assert_eq!(
        tool("receive", json!({"timeout_ms": 60_000})).await?["message"]["content"],
        "question"
    );
    assert_eq!(
        tool("ask", json!({"to": "echo", "content": "hi"})).await?["message"]["content"],
        "hi"
    );
    let status = tool("status", json!({})).await?;
    assert_eq!(
        (&status["agent"], &status["token"]),
        (&json!("default/laptop"), &Value::Null)
    );
    tool("reply", json!({"content": "answer"})).await?;
    assert_eq!(
        CommandOutput::from(waiting.wait_with_output()?)
            .expect(0)?
            .text(),
        "answer"
    );
    Ok(())
}

#[tokio::test]
async fn message_that_is_being_handled_outlasts_renewals() -> Result<()> {
    let node = Single::start(&[("certificate_lifetime", "10s")])?;
    let device = node.connected("laptop").await?;
    let mut program = device.program().await?;
    program.listen().await?;
    let waiting = request(
        &node,
        "--to laptop --content slow --timeout 60s --delivery at-most-once",
    )?;
    let message = program.receive().await?;
    // Longer than a lost connection is waited for.
    for _ in 0..2 {
        device.reconnected(&device.status().await?).await?;
    }
    program.reply(&message, "late").await?;
    assert_eq!(
        CommandOutput::from(waiting.wait_with_output()?)
            .expect(0)?
            .text(),
        "late"
    );
    Ok(())
}

#[tokio::test]
async fn message_of_a_device_that_needs_approval_is_denied() -> Result<()> {
    let node = Single::start(&[])?;
    let rule = r#"@id("large") @approval forbid (principal, action == Action::"send", resource == Agent::"default/robot")
        when { context.arguments.amount > 100 };"#;
    node.apply("held", rule)?;
    let mistaken = r#"@id("all") @approval("2") permit (principal is Agent, action == Action::"send", resource);"#;
    assert!(node.apply("mistaken", mistaken).is_err());
    let laptop = node.connected("laptop").await?;
    let robot = node.connected("robot").await?;
    let mut program = laptop.program().await?;
    let (small, large) = (r#"{"amount":1}"#, r#"{"amount":500}"#);
    let send = |content: &str| json!({"type": "send", "message": {"to": "robot", "content": content, "delivery": "at-least-once"}});
    assert_eq!(program.request(send(small)).await?["type"], "sent");
    assert_eq!(program.request(send(large)).await?["kind"], "denied");
    assert_eq!(program.ask("robot", large).await?["kind"], "denied");

    // A call takes the first reply that is sent.
    program.listen().await?;
    let mut caller = robot.program().await?;
    caller
        .write(json!({"type": "ask", "message": {"to": "laptop"}}))
        .await?;
    let id = program.receive().await?["id"].clone();
    let replies = json!([{"content": large}, {"content": small}]);
    program
        .write(json!({"type": "done", "id": id, "send": replies}))
        .await?;
    assert_eq!(caller.read().await?["message"]["content"], small);
    node.until_audited("authorization.deny", "held/large").await
}
