//! Many messages in one request, and the hint that names the leader of their partition.

use anyhow::{Context as _, Result};
use caxton_api::{
    paths,
    types::{BatchResult, BatchResults, MessageBatch, SendMessage},
};
use caxton_cli::{client::Request, error::CliError};
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, durable, message, until},
};

use crate::node::{
    binary,
    shell::{succeed, three_nodes},
    stored_node,
};

async fn send(
    operator: &Operator,
    messages: Vec<SendMessage>,
) -> Result<Vec<BatchResult>, CliError> {
    let request = Request::new("POST".parse().unwrap(), paths::MESSAGE_BATCHES);
    let request = request.json(&MessageBatch { messages })?;
    let timeout = std::time::Duration::from_secs(90);
    let BatchResults { results } = operator.client.call(request.timeout(timeout)).await?;
    Ok(results)
}

fn statuses(results: &[BatchResult]) -> Vec<u16> {
    results.iter().map(|result| result.status).collect()
}

fn reply(result: &BatchResult) -> Option<&str> {
    result.sent.as_ref()?.answer.as_ref()?.content.as_deref()
}

fn awaited(message: SendMessage) -> SendMessage {
    SendMessage {
        wait_ms: Some(60_000),
        ..message
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_of_a_batch_has_its_own_result_key_and_audit_event() -> Result<()> {
    let (home, _node, operator) = stored_node()?;
    operator.run("echo", "demo:echo").await?;
    let keyed = SendMessage {
        idempotency_key: Some("order-1".to_owned()),
        ..awaited(durable("echo", "request", "keyed"))
    };
    let signed = SendMessage {
        signature: Some("cxp1.AA".to_owned()),
        ..message("echo", "inform", "x")
    };
    let batch = vec![
        awaited(message("echo", "request", "first")),
        message("missing", "inform", "x"),
        durable("echo", "inform", "x"),
        message("echo", "shout", "x"),
        keyed.clone(),
        signed,
    ];
    let results = send(&operator, batch).await?;
    assert_eq!(statuses(&results), [200, 404, 202, 422, 200, 422]);
    assert_eq!(
        [reply(&results[0]), reply(&results[4])],
        [Some("first"), Some("keyed")]
    );
    assert!(results[1].problem.is_some() && results[1].sent.is_none());

    let without_field = SendMessage {
        idempotency_key: None,
        ..keyed.clone()
    };
    assert!(
        operator
            .send(&without_field, Some("order-1"))
            .await?
            .duplicate
    );
    assert!(operator.send(&keyed, None).await?.duplicate);
    let twice = operator.send(&keyed, Some("order-1")).await.unwrap_err();
    assert_eq!(twice.status, Some(422));
    for count in [0, 257] {
        let refused = send(&operator, vec![keyed.clone(); count])
            .await
            .unwrap_err();
        assert_eq!(refused.status, Some(422));
    }

    let head = home
        .run(["audit", "head", "-o", "json"])?
        .expect(0)?
        .json()?;
    let folder = head["folder"].as_str().context("no folder")?;
    for sent in results.iter().filter_map(|result| result.sent.as_ref()) {
        let search = format!("cat {folder}/segment-*.log | grep -ac {}", sent.trace);
        let counted = async || Ok(succeed(&home, &search).ok());
        assert_eq!(until("the event of a message", counted).await?, "1");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_is_limited_by_its_messages_and_by_the_size_of_their_replies() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_API_LIMITS_MESSAGES_PER_SECOND", "20");
    home.set("CAXTON_API_BODY_BYTES_MAX", "32MiB");
    let _node = home.start_node(&["--ephemeral"])?;
    let operator = Operator {
        client: home.client()?,
    };
    succeed(
        &home,
        "caxton agent deploy demo:echo --limit message_bytes=2MiB --limit copy_bytes=16MiB --limit outgoing_bytes=16MiB",
    )?;
    let large = awaited(message("echo", "request", &"x".repeat(1 << 20)));
    let results = send(&operator, vec![large; 17]).await?;
    assert_eq!(results.iter().filter_map(reply).count(), 16);
    assert_eq!(
        statuses(&results)
            .iter()
            .filter(|status| **status == 202)
            .count(),
        1
    );

    let limited = statuses(&send(&operator, vec![message("missing", "inform", "x"); 256]).await?);
    assert!(
        limited.contains(&429) && limited.contains(&404),
        "{limited:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_keeps_the_order_of_a_conversation_and_names_the_leader() -> Result<()> {
    let home = Home::new(binary())?;
    let _nodes = three_nodes(&home)?;
    let operator = |context| {
        anyhow::Ok(Operator {
            client: home.client_of(Some(context))?,
        })
    };
    let operators = [operator("dev")?, operator("node-2")?, operator("node-3")?];
    let first = &operators[0];
    first
        .run("journal", &first.upload(journal('A', "")?).await?)
        .await?;
    first.run("tally", "demo:tally").await?;

    let (mut hints, mut conversation) = (Vec::new(), None);
    for (number, operator) in operators.iter().enumerate() {
        let opening = SendMessage {
            conversation: conversation.clone(),
            ..awaited(durable("journal", "request", &format!("{number}")))
        };
        let sent = operator.send(&opening, None).await?;
        conversation = Some(sent.conversation);
        hints.push((sent.leader, operator.node().await?.name));
    }
    let leaders: Vec<_> = hints.iter().filter(|(hint, _)| hint.is_none()).collect();
    assert_eq!(leaders.len(), 1, "{hints:?}");
    let members = succeed(&home, "caxton cluster members -o json")?;
    for hint in hints.iter().filter_map(|(hint, _)| hint.as_ref()) {
        assert!(
            hint.node == leaders[0].1 && members.contains(&hint.api),
            "{hint:?}"
        );
    }

    let follower = &operators[hints
        .iter()
        .position(|(hint, _)| hint.is_some())
        .context("no hint")?];
    let next = |number: usize| match number % 8 {
        0 => SendMessage {
            conversation: conversation.clone(),
            ..durable("journal", "inform", &format!("{}", 3 + number / 8))
        },
        _ => awaited(durable("tally", "request", "n")),
    };
    let results = send(follower, (0..256).map(next).collect()).await?;
    let count = |text: &str| text.split_whitespace().next()?.parse::<usize>().ok();
    let mut counts: Vec<_> = results.iter().filter_map(reply).filter_map(count).collect();
    counts.sort_unstable();
    assert!(counts.into_iter().eq(1..=224));
    let lines = follower
        .lines("journal", &conversation.context("no conversation")?)
        .await?;
    assert_eq!(
        lines,
        Vec::from_iter((0..35).map(|number| format!("{number}A")))
    );
    Ok(())
}
