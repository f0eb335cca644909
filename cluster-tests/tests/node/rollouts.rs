//! Canaries and migrations of real programs, by the commands of an operator.

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::operator::{Operator, durable, until};

use crate::node::{
    calls::{deploy_scripts, script},
    node,
    shell::{run, succeed},
    stored_node,
};

const DEPLOY: &str = "caxton agent deploy demo:script --name one";

/// Sends durable requests, all of which must succeed, until the canary has ended. Returns its state and reason.
async fn load_until_decided(operator: &Operator) -> Result<String> {
    until("the end of the canary", async || {
        for _ in 0..20 {
            script(operator, "one", "say x").await?;
        }
        let canary = operator.agent("one").await?.canary.context("no canary")?;
        let result = format!("{}: {}", canary.state, canary.reason.unwrap_or_default());
        Ok((canary.state != "running").then_some(result))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_is_rolled_back_for_errors_or_latency_and_otherwise_promoted() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "")?;
    for (before, duration, expected, version) in [
        ("trap", "10m", " messages failed, and 0 of ", 1),
        ("spin 100", "10m", "rolled-back: its latency (p50)", 1),
        ("", "2s", "promoted", 4),
    ] {
        succeed(
            &home,
            &format!("{DEPLOY} --env 'BEFORE={before}' --canary 30% --for {duration}"),
        )?;
        let result = load_until_decided(&operator).await?;
        ensure!(result.contains(expected), "{before}: {result}");
        assert_eq!(operator.agent("one").await?.version, version);
    }
    ensure!(operator.dead_letters().await?.is_empty());
    until("the audit events", async || {
        let events = succeed(&home, "caxton audit list --all -o ndjson")?;
        Ok((events.contains("messages failed") && events.contains("its latency")).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_that_does_not_reply_is_rolled_back() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "")?;
    succeed(
        &home,
        &format!("{DEPLOY} --env BEFORE=quiet --canary 50% --for 10m"),
    )?;
    let reason = until("the rollback", async || {
        for _ in 0..20 {
            operator
                .send(&durable("one", "request", "say x"), None)
                .await?;
        }
        Ok(operator
            .agent("one")
            .await?
            .canary
            .and_then(|canary| canary.reason))
    })
    .await?;
    ensure!(reason.contains("got no reply, and 0 of"), "{reason}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn current_version_retries_an_error_that_no_sender_receives() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--topic news")?;
    succeed(
        &home,
        &format!("{DEPLOY} --env 'BEFORE=fail no' --canary 99% --for 10m"),
    )?;
    for _ in 0..5 {
        succeed(
            &home,
            "caxton message publish news --content 'add n' --delivery at-least-once",
        )?;
    }
    until("all publications", async || {
        let count = run(&home, "caxton agent kv get one n")?;
        Ok((count.text().trim() == "5").then_some(()))
    })
    .await?;
    ensure!(operator.dead_letters().await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_do_not_count_for_the_latency_of_a_canary() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "")?;
    succeed(&home, "caxton agent kv set one again 'after 1 tick $again'")?;
    script(&operator, "one", "after 1 tick $again").await?;
    succeed(&home, &format!("{DEPLOY} --env A=b --canary 50% --for 10m"))?;
    let latencies = until("a timer in one of the samples", async || {
        let canary = operator.agent("one").await?.canary.context("no canary")?;
        let samples = [canary.sample, canary.current_sample].into_iter().flatten();
        let used: Vec<_> = samples
            .filter(|one| one.messages > 0)
            .map(|one| one.p95_us)
            .collect();
        Ok((!used.is_empty()).then_some(used))
    })
    .await?;
    assert_eq!(latencies, [0]);
    let effect = succeed(
        &home,
        "caxton agent stop one; caxton agent delete one --dry-run",
    )?;
    ensure!(effect.contains("1 timer besides"), "{effect}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_migrated_on_a_copy_and_a_rollback_needs_force() -> Result<()> {
    let (home, node, operator) = stored_node()?;
    deploy_scripts(&home, &["one"], "")?;
    // Three steps of the migration.
    let fill: Vec<String> = (0..250)
        .map(|number| format!("set k{number} v{number}"))
        .collect();
    script(
        &operator,
        "one",
        &(fill.join("\n") + "\nafter 3600000 tea quiet"),
    )
    .await?;
    let (read, format_2) = (
        "get k0\nget k99\ntimers",
        format!("{DEPLOY} --env STATE_FORMAT=2"),
    );
    for (flags, cause) in [
        ("", "has no `migrate`"),
        ("--env MIGRATE=trap", "not migrated from format 1 to 2"),
        ("--env MIGRATE=upper --canary 10%", "cannot be a canary"),
    ] {
        let refused = run(&home, &format!("{format_2} {flags}"))?;
        ensure!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{flags}: {}",
            refused.stderr
        );
        assert_eq!(script(&operator, "one", read).await?, "v0\nv99\ntea");
    }
    succeed(&home, &format!("{format_2} --env MIGRATE=upper"))?;
    node.kill()?;
    let _node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    succeed(&home, &format!("{DEPLOY} --env OTHER=1"))?;
    assert_eq!(script(&operator, "one", read).await?, "V0!\nV99!\ntea");
    let refused = run(&home, "caxton agent rollback one --to 1")?.expect(5)?;
    ensure!(refused.stderr.contains("--force"), "{}", refused.stderr);
    succeed(&home, "caxton agent rollback one --to 1 --force")?;
    assert_eq!(operator.agent("one").await?.version, 1);
    Ok(())
}
