//! Real programs that ask each other: in the node, in workers, and across nodes.

use anyhow::{Result, ensure};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, message, until},
};

use crate::node::{
    binary,
    forwarding::{Cluster, cluster},
    node,
    shell::{run, succeed},
};

/// Deploys `demo:script` under each name, with more flags.
pub(crate) fn deploy_scripts(home: &Home, names: &[&str], flags: &str) -> Result<()> {
    for name in names {
        succeed(
            home,
            &format!("caxton agent deploy demo:script --name {name} {flags}"),
        )?;
    }
    Ok(())
}

/// The output of a script that is sent durably.
pub(crate) async fn script(operator: &Operator, agent: &str, text: &str) -> Result<String> {
    operator.ask(durable(agent, "request", text)).await
}

/// Waits until a key of a script has this value.
pub(crate) async fn until_key(
    operator: &Operator,
    agent: &str,
    key: &str,
    value: &str,
) -> Result<()> {
    let mut found = String::new();
    let waited = until("a value", async || {
        found = script(operator, agent, &format!("get {key}")).await?;
        Ok((found == value).then_some(()))
    });
    waited
        .await
        .map_err(|error| error.context(format!("`{key}` of {agent} is `{found}`, not `{value}`")))
}

/// Calls of `one`, `two` and `three`, in both modes.
async fn check_calls(operator: &Operator) -> Result<()> {
    for (count, request) in [("1", message as fn(&str, &str, &str) -> _), ("2", durable)] {
        let ask = async |text| operator.ask(request("one", "request", text)).await;
        assert_eq!(ask("ask two ask three add n").await?, count);
        assert_eq!(
            ask("ask two ask three ask one say never").await?,
            "error cycle: default/one → default/two → default/three → default/one"
        );
        for (text, start) in [
            ("ask nobody say x", "error unknown-receiver: "),
            ("ask topic:news say x", "error invalid: "),
            (
                "ask two fail no money",
                "error agent-error: `default/two` returned `failed`: no money",
            ),
            ("ask-within 500 two quiet", "error no-reply: "),
        ] {
            let output = ask(text).await?;
            ensure!(output.starts_with(start), "{text}: {output}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_ask_each_other_in_the_node_and_in_workers() -> Result<()> {
    for isolation in ["none", "process"] {
        let mut home = Home::new(binary())?;
        if isolation == "process" {
            home.set("CAXTON_ISOLATION", isolation);
        }
        let _node = home.start_node(&["--ephemeral"])?;
        let operator = Operator {
            client: home.client()?,
        };
        deploy_scripts(&home, &["one", "two", "three"], "")?;
        check_calls(&operator).await?;
        script(
            &operator,
            "one",
            "subscribe news\nafter 10 tea publish news add heard",
        )
        .await?;
        until_key(&operator, "one", "heard", "1").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_ask_each_other_across_nodes_and_partitions() -> Result<()> {
    let Cluster {
        home,
        nodes: _nodes,
        operators,
    } = cluster()?;
    succeed(&home, "caxton cluster status --wait healthy --timeout 60s")?;
    for (name, flags) in [
        ("one", "--node node-1"),
        ("two", "--node node-2"),
        ("three", ""),
    ] {
        deploy_scripts(&home, &[name], flags)?;
    }
    check_calls(&operators[2]).await?;
    let parts = "caxton --context node-3 message send --to two --content $'part a\\npart b\\nsay c' --stream -q";
    assert_eq!(succeed(&home, parts)?, "abc");
    // Longer than the time after which a node asks the partition for the reply again.
    let long = "caxton message send --to three --content $'ask-within 3000 two quiet\\npart a' --delivery at-least-once --stream -q";
    ensure!(succeed(&home, long)?.starts_with("aerror no-reply"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_has_its_own_limit_and_is_not_run_time() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "--limit wall=1s --limit wait=2s")?;
    deploy_scripts(&home, &["two"], "")?;
    let output = script(&operator, "one", "ask two quiet\nask two say x\nsay alive").await?;
    let kinds: Vec<&str> = output
        .lines()
        .filter_map(|line| line.split(':').next())
        .collect();
    assert_eq!(kinds, ["error no-reply", "x", "alive"], "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_request_is_the_only_dead_letter_of_its_call() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one", "two"], "")?;
    succeed(&home, "caxton agent stop two")?;
    let output = script(&operator, "one", "ask-within 50 two add n").await?;
    ensure!(output.starts_with("error no-reply"), "{output}");
    succeed(&home, "caxton agent start two")?;
    // Each of these follows what the call has left for its agent.
    assert_eq!(script(&operator, "two", "get n").await?, "");
    script(&operator, "one", "say done").await?;
    let letters = operator.dead_letters().await?;
    let letters: Vec<_> = letters
        .iter()
        .map(|one| (&*one.receiver, &*one.fault))
        .collect();
    assert_eq!(letters, [("default/two", "too-late")]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn first_cause_passes_through_a_chain_of_calls() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one"], "")?;
    for (name, next) in [("first", "second"), ("second", "last"), ("last", "nobody")] {
        succeed(
            &home,
            &format!("caxton agent deploy demo:relay --name {name} --env NEXT={next}"),
        )?;
    }
    let output = script(&operator, "one", "ask first x").await?;
    ensure!(
        output
            .starts_with("error agent-error: `default/last` returned `failed`: unknown-receiver: "),
        "{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn call_needs_the_right_to_send() -> Result<()> {
    let (home, _node, operator) = node()?;
    succeed(&home, "caxton tenant create other")?;
    deploy_scripts(&home, &["one", "other/two"], "")?;
    let output = script(&operator, "one", "ask other/two add n").await?;
    ensure!(output.starts_with("error denied: "), "{output}");
    assert_eq!(script(&operator, "other/two", "get n").await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_repeats_no_call_and_a_varying_request_has_diverged() -> Result<()> {
    let (home, _node, operator) = node()?;
    // With a journal, each attempt would draw the same random number.
    deploy_scripts(&home, &["one", "two"], "--no-journal")?;
    for text in [
        "ask two add n\ntrap-unless repaired\nadd done",
        "ask two add m\\nsay $random\nask two add same\ntrap",
    ] {
        ensure!(script(&operator, "one", text).await.is_err());
    }
    let faults = succeed(&home, "caxton message dead-letters list -o json")?;
    ensure!(
        faults.contains("\"trap\"") && faults.contains("\"diverged\""),
        "{faults}"
    );
    succeed(&home, "caxton tenant quota default --storage 64KiB")?;
    let (line, half) = ("x".repeat(1_000), "${a}".repeat(50));
    let large = format!("set a {line}\nset b {half}\nset c {half}");
    ensure!(script(&operator, "one", &large).await.is_err());
    succeed(&home, "caxton tenant quota default --none")?;
    let log = succeed(&home, "caxton agent logs one --level node")?;
    for kind in ["diverged", "quota"] {
        ensure!(log.contains(&format!("discarded: {kind}")), "{log}");
    }
    succeed(
        &home,
        "caxton message dead-letters purge --fault quota --yes",
    )?;
    for (selection, has_warning) in [
        ("--all", true),
        ("--fault trap", false),
        (
            "$(caxton message dead-letters list --fault diverged -o name)",
            true,
        ),
        (
            "$(caxton message dead-letters list --fault trap -o name)",
            false,
        ),
    ] {
        let replay = format!("caxton message dead-letters replay {selection} --dry-run");
        let effect = succeed(&home, &replay)?;
        assert_eq!(effect.contains("have changed"), has_warning, "{effect}");
    }
    succeed(
        &home,
        "caxton agent kv set one repaired yes; caxton message dead-letters replay --agent one --fault trap --yes",
    )?;
    until_key(&operator, "one", "done", "1").await?;
    assert_eq!(script(&operator, "two", "get n\nget m").await?, "1\n1");
    // This replay permits other calls for one attempt.
    succeed(
        &home,
        "caxton message dead-letters replay --agent one --fault diverged --yes",
    )?;
    until_key(&operator, "two", "m", "2").await?;
    until("the next dead letter", async || {
        Ok(operator.dead_letters().await?.pop())
    })
    .await?;
    assert_eq!(script(&operator, "two", "get m\nget same").await?, "2\n1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_agent_is_shown_and_can_be_revoked_at_once() -> Result<()> {
    let (home, _node, operator) = node()?;
    deploy_scripts(&home, &["one", "two"], "--limit wait=1h")?;
    operator
        .send(&durable("one", "inform", "ask two quiet"), None)
        .await?;
    let waits_for = async |agent: Option<&str>| {
        until("the call", async || {
            Ok((operator.agent("one").await?.waits_for.as_deref() == agent).then_some(()))
        })
        .await
    };
    waits_for(Some("default/two")).await?;
    script(&operator, "two", "ask nobody hello").await?;
    let metrics = succeed(&home, "caxton api get /metrics")?;
    for line in ["caxton_calls_waiting 1\n", "caxton_calls_failed_total 1\n"] {
        ensure!(metrics.contains(line), "{metrics}");
    }
    run(&home, "caxton revoke agent one --reason test --yes")?.expect(0)?;
    waits_for(None).await
}
