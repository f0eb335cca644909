//! Topics and replies in parts, for agents and for operators.

use anyhow::{Context as _, Result, ensure};
use caxton_api::paths::{self, fill};
use caxton_cli::client::Request;
use caxton_cluster_tests::operator::{durable, message, until};
use caxton_testing::rounds::few_or_all;

use crate::node::{
    calls::{deploy_scripts, script, until_key},
    forwarding::{Cluster, cluster},
    node, resident_kib,
    shell::{run, succeed},
};

fn subscription() -> Request {
    Request::get(fill(paths::TOPIC_STREAM, &["default", "news"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn publication_reaches_the_subscribers_of_its_tenant_in_order() -> Result<()> {
    let (home, _node, operator) = node()?;
    succeed(&home, "caxton tenant create other")?;
    deploy_scripts(&home, &["fixed", "other/foreign"], "--topic news")?;
    deploy_scripts(&home, &["strict"], "--topic news --protocol request")?;
    deploy_scripts(&home, &["free", "writer"], "")?;
    script(&operator, "free", "subscribe news").await?;
    script(
        &operator,
        "writer",
        "publish news append seen 1\npublish news append seen 2",
    )
    .await?;
    ensure!(
        script(
            &operator,
            "writer",
            "publish news append seen undone\nfail no"
        )
        .await
        .is_err()
    );
    script(&operator, "free", "unsubscribe news").await?;
    for _ in 0..2 {
        succeed(
            &home,
            "caxton message publish news --content 'append seen 3' --idempotency-key third",
        )?;
    }
    let other = "caxton message publish news --content other --idempotency-key third";
    let refused = run(&home, other)?;
    ensure!(
        refused.stdout.is_empty() && refused.stderr.contains("used for a message with another"),
        "{}",
        refused.stderr
    );
    script(&operator, "writer", "publish news append seen 4").await?;
    for (agent, seen) in [
        ("fixed", "1,2,3,4,"),
        ("strict", "1,2,3,4,"),
        ("free", "1,2,"),
        ("other/foreign", ""),
    ] {
        until_key(&operator, agent, "seen", seen).await?;
    }
    let wider = run(
        &home,
        "caxton agent deploy demo:script --name writer --topic news",
    )?
    .expect(5)?;
    ensure!(
        wider.stderr.contains("a new topic: `news`"),
        "{}",
        wider.stderr
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn publication_with_a_revoked_token_fails_its_reaction() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["writer"], "")?;
    succeed(
        &home,
        "caxton revoke token $(caxton token list -o name) --reason test --yes",
    )?;
    deploy_scripts(&home, &["reader"], "--topic news")?;
    operator
        .send(
            &durable("writer", "inform", "after 1 tick publish news add n"),
            None,
        )
        .await?;
    let letter = until("the dead letter", async || {
        Ok(operator.dead_letters().await?.pop())
    })
    .await?;
    ensure!(letter.reason.contains("was revoked"), "{}", letter.reason);
    deploy_scripts(&home, &["writer"], "")?;
    succeed(&home, "caxton message dead-letters replay --all --yes")?;
    until_key(&operator, "reader", "n", "1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn publication_reaches_agents_and_operators_on_other_nodes() -> Result<()> {
    let Cluster {
        home,
        nodes: _nodes,
        operators,
    } = cluster()?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    for (name, flags) in [
        ("writer", "--node node-1"),
        ("pinned", "--node node-2"),
        ("copied", ""),
    ] {
        deploy_scripts(&home, &[name], flags)?;
        script(&operators[0], name, "subscribe news").await?;
    }
    let mut events = operators[2].client.stream(subscription()).await?;
    script(&operators[0], "writer", "publish news add n").await?;
    succeed(
        &home,
        "caxton --context node-2 message publish news --content 'add n'",
    )?;
    for agent in ["writer", "pinned", "copied"] {
        until_key(&operators[0], agent, "n", "2").await?;
    }
    let mut seen = String::new();
    for _ in 0..2 {
        seen += &events.next().await?.context("the stream has ended")?.data;
    }
    ensure!(
        seen.contains("default/writer") && seen.contains("operator:"),
        "{seen}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_that_never_read_delay_nobody() -> Result<()> {
    // More than a mailbox holds.
    let publications: usize = few_or_all(1_200, 3_000);
    let (home, node, operator) = node()?;
    deploy_scripts(&home, &["writer", "silent"], "")?;
    deploy_scripts(
        &home,
        &["reader", "stopped", "stuck"],
        "--topic news --limit wait=1h",
    )?;
    succeed(&home, "caxton agent stop stopped")?;
    operator
        .send(&message("stuck", "inform", "ask silent quiet"), None)
        .await?;
    let mut unread = operator.client.stream(subscription()).await?;
    let (before, text) = (
        resident_kib(&node)?,
        format!("publish news add n\\nsay {}", "x".repeat(8 << 10)),
    );
    for _ in 0..publications {
        operator.ask(message("writer", "request", &text)).await?;
        operator.ask(message("reader", "request", "")).await?;
    }
    until_key(&operator, "reader", "n", &publications.to_string()).await?;
    let grown = resident_kib(&node)?.saturating_sub(before);
    ensure!(grown < 128 << 10, "the node grew by {grown} KiB");
    // The node may also close a connection that takes nothing.
    let mut received = 0;
    while let Ok(Some(event)) = unread.next().await {
        received += usize::from(event.refuse_lagged().is_ok());
    }
    ensure!(received < publications, "{received}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_are_streamed_in_order_and_only_if_their_reaction_succeeds() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one", "two"], "--protocol request")?;
    let send = |flags: &str| format!("caxton message send --to one -q {flags}");
    for delivery in ["at-most-once", "at-least-once"] {
        let flags = format!("--delivery {delivery} --content $'part a\\npart b\\nsay c'");
        assert_eq!(succeed(&home, &send(&format!("{flags} --stream")))?, "abc");
        assert_eq!(succeed(&home, &send(&format!("{flags} --wait")))?, "c");
    }
    let failed = run(
        &home,
        &send("--delivery at-most-once --stream --content $'part secret\\nfail no'"),
    )?;
    ensure!(
        failed.code != 0 && !failed.text().contains("secret"),
        "{}",
        failed.text()
    );
    assert_eq!(
        script(&operator, "one", "ask two part a\\nsay b").await?,
        "b"
    );
    until("no dead letter", async || {
        Ok(operator.dead_letters().await?.is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_lists_traces_and_cancels_subscriptions() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["fixed"], "--topic news")?;
    deploy_scripts(&home, &["free"], "")?;
    script(&operator, "free", "subscribe news\nsubscribe other").await?;
    let list = "caxton agent subscriptions list --topic news -o name";
    assert_eq!(succeed(&home, list)?, "fixed\nfree");
    succeed(&home, "caxton agent subscriptions cancel free news --yes")?;
    assert_eq!(succeed(&home, list)?, "fixed");
    for (agent, cause) in [
        ("free", "unknown subscription"),
        ("fixed", "part of the agent's deployment"),
    ] {
        let refused = run(
            &home,
            &format!("caxton agent subscriptions cancel {agent} news --yes"),
        )?;
        ensure!(refused.stderr.contains(cause), "{}", refused.stderr);
    }
    let lost = run(
        &home,
        "caxton message publish news --tenant typo --content x",
    )?;
    ensure!(
        lost.stderr.contains("no agent of tenant `typo`"),
        "{}",
        lost.stderr
    );
    let timer = message("free", "inform", "after 1 tea publish news add n");
    let trace = operator.send(&timer, None).await?.trace;
    until_key(&operator, "fixed", "n", "1").await?;
    assert_eq!(script(&operator, "free", "get n").await?, "");
    let mut shown = String::new();
    let traced = until("the timer and the topic in the trace", async || {
        shown = succeed(&home, &format!("caxton trace show {trace}"))?;
        Ok((shown.contains("timer → free") && shown.contains("free → topic news")).then_some(()))
    });
    traced.await.context(shown)
}
