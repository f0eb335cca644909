//! Deployments under load: each message is handled once and in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::Result;
use caxton_api::{
    types::{Deployed, Deployment},
    whole,
};
use caxton_cluster_tests::{
    Home,
    guest::{TRAP_ON_HEALTH, guest, journal},
    load::{check_numbers, send_numbers},
    operator::{Operator, message, until},
};
use futures_util::future::{join, join_all};

use crate::node::{
    binary, node,
    shell::{succeed, three_nodes},
};

const AGENT: &str = "journal";

/// Waits until the agent has handled some more messages, so that the next step happens under load.
async fn wait_for_progress(operator: &Operator) -> Result<()> {
    let before = operator.agent(AGENT).await?.handled;
    until("the agent handles messages", async || {
        Ok((operator.agent(AGENT).await?.handled > before + 20).then_some(()))
    })
    .await
}

fn deployment(program: &str) -> Deployment {
    Deployment {
        program: program.to_owned(),
        ..Deployment::default()
    }
}

/// Versions whose deployment must fail, with a word from the reason.
fn failing_versions() -> Result<Vec<(Vec<u8>, &'static str)>> {
    let in_start = "(func $s unreachable) (start $s)";
    Ok(vec![
        (guest(in_start, "(i32.const 16)")?, "unreachable"),
        (journal('X', TRAP_ON_HEALTH)?, "unreachable"),
        (
            guest("(func $s (loop $l (br $l))) (start $s)", "(i32.const 16)")?,
            "out-of-", // Processor time; on a machine that has none to give, the clock comes first.
        ),
    ])
}

/// Deploys, fails to deploy and rolls back, with messages in between.
async fn deploy_repeatedly(operator: &Operator, first: &str, second: &str) -> Result<()> {
    for round in 0..3 {
        wait_for_progress(operator).await?;
        let updated = operator.run(AGENT, second).await?;
        assert_eq!(updated.outcome, "updated", "round {round}");
        let again = operator.run(AGENT, second).await?;
        assert_eq!(again.outcome, "unchanged");
        assert_eq!(again.agent.version, updated.agent.version);
        for (wasm, why) in failing_versions()? {
            wait_for_progress(operator).await?;
            let program = operator.upload(wasm).await?;
            // One of them loops until this limit.
            let failing = Deployment {
                limits: BTreeMap::from([("cpu".to_owned(), 1_000)]),
                ..deployment(&program)
            };
            let error = operator.deploy(AGENT, &failing).await.unwrap_err();
            assert_eq!(error.code, "CX0414", "{error}");
            assert!(format!("{error:?}").contains(why), "{why}: {error:?}");
            let agent = operator.agent(AGENT).await?;
            assert_eq!(agent.version, updated.agent.version);
            assert_eq!((agent.state.as_str(), &*agent.program), ("running", second));
        }
        wait_for_progress(operator).await?;
        let back: Deployed = operator.rollback(AGENT, Some(1)).await?;
        println!("rolled back in {} µs", back.took_us);
        assert_eq!(back.agent.program, first);
    }
    wait_for_progress(operator).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deployments_under_load_neither_lose_nor_reorder_messages() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let first = operator.upload(journal('A', "")?).await?;
    let second = operator.upload(journal('B', "")?).await?;
    operator.run(AGENT, &first).await?;
    let enough = AtomicBool::new(false);
    let senders = [true, true, false, false, true, false]
        .map(|durable| send_numbers(&operator, AGENT, durable, &enough));
    let changes = async {
        let changed = deploy_repeatedly(&operator, &first, &second).await;
        enough.store(true, Ordering::Release);
        changed
    };
    let (sent, changed) = join(join_all(senders), changes).await;
    changed?;
    let mut tags = BTreeSet::new();
    for sent in sent {
        let sent = sent?;
        assert!(sent.count > 20, "too few messages: {sent:?}");
        println!(
            "{} in one conversation, durable: {}",
            sent.count, sent.durable
        );
        tags.extend(check_numbers(&operator, AGENT, &sent).await?);
    }
    let both = BTreeSet::from(["A".to_owned(), "B".to_owned()]);
    assert_eq!(
        tags, both,
        "only the two working versions may handle messages"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn message_in_progress_finishes_on_the_old_version() -> Result<()> {
    let (_home, _node, operator) = node()?;
    let first = operator.upload(journal('A', "")?).await?;
    let second = operator.upload(journal('B', "")?).await?;
    let with_high_limits = |program: &str| Deployment {
        limits: BTreeMap::from([("cpu".to_owned(), 30_000), ("wall".to_owned(), 60_000)]),
        ..deployment(program)
    };
    operator.deploy(AGENT, &with_high_limits(&first)).await?;
    let slow = operator.keep_busy(AGENT).await?;
    operator.deploy(AGENT, &with_high_limits(&second)).await?;
    // This message waits behind the slow one.
    let (slow, next) = join(slow, operator.ask(message(AGENT, "request", "next"))).await;
    assert_eq!((slow?.as_str(), next?.as_str()), ("A", "B"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_and_version_mismatch_change_nothing() -> Result<()> {
    let (home, _node, operator) = node()?;
    let first = operator.upload(journal('A', "")?).await?;
    let second = operator.upload(journal('B', "")?).await?;
    operator.run(AGENT, &first).await?;
    let before = operator.agent(AGENT).await?;

    let planned = Deployment {
        dry_run: true,
        ..deployment(&second)
    };
    let plan = operator.deploy(AGENT, &planned).await?;
    assert_eq!((plan.outcome.as_str(), plan.dry_run), ("updated", true));
    assert_eq!(plan.changes[0].field, "program");
    for number in [0, 2, whole::MAX] {
        let stale = Deployment {
            if_version: Some(number),
            ..deployment(&second)
        };
        let error = operator.deploy(AGENT, &stale).await.unwrap_err();
        assert_eq!((error.code.as_str(), error.status), ("CX0412", Some(412)));
    }
    let beyond = Deployment {
        if_version: Some(whole::MAX + 1),
        ..deployment(&second)
    };
    let error = operator.deploy(AGENT, &beyond).await.unwrap_err();
    assert_eq!((error.code.as_str(), error.status), ("CX0400", Some(400)));
    let after = operator.agent(AGENT).await?;
    assert_eq!(after.version, before.version);
    assert_eq!(after.versions.len(), 1, "{:?}", after.versions);
    assert_eq!(after.program, first);

    // The same through the command line, whose exit codes scripts use.
    let plan = [
        "agent",
        "deploy",
        second.as_str(),
        "--name",
        AGENT,
        "--dry-run",
    ];
    home.run(plan)?.expect(8)?;
    let same = [
        "agent",
        "deploy",
        first.as_str(),
        "--name",
        AGENT,
        "--dry-run",
    ];
    home.run(same)?.expect(0)?;
    let stale = [
        "agent",
        "deploy",
        second.as_str(),
        "--name",
        AGENT,
        "--if-version",
        "7",
    ];
    home.run(stale)?.expect(5)?;
    assert_eq!(operator.agent(AGENT).await?.program, first);
    Ok(())
}

#[test]
fn first_deployments_of_a_program_share_its_compilation() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_COMPILE_QUEUE_MAX", "0");
    home.set("CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT", "false");
    let _nodes = three_nodes(&home)?;
    let uploaded = home.path().join("uploaded.wasm");
    std::fs::write(&uploaded, guest("", "(i32.const 16)")?)?;
    // The first agent creates a partition, and the pinned one leaves its program on a single node.
    succeed(
        &home,
        r#"set -e; caxton agent deploy demo:tally; caxton cluster status --wait healthy --timeout 60s
        caxton agent deploy uploaded.wasm --pinned
        for program in demo:echo sha256:$(sha256sum <uploaded.wasm | cut -c1-64); do
            seq 12 | xargs -P 12 -I NUMBER caxton api PUT /api/v1/tenants/default/agents/${program%:*}-NUMBER --data "{\"program\": \"$program\"}"
        done"#,
    )?;
    Ok(())
}
