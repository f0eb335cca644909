//! `isolation: process`: the workers of a node as an operator sees them.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home,
    guest::journal,
    operator::{Operator, durable, until},
};
use rustix::process::{Pid, Signal, kill_process};

use crate::node::{binary, shell::succeed};

/// The process of the worker that the node has started last for a tenant.
fn worker(home: &Home, tenant: &str) -> Result<i32> {
    let log = home.log()?;
    let started = |line: &&str| {
        line.contains("started a worker") && line.contains(&format!(r#""tenant":"{tenant}""#))
    };
    let line = log.lines().rfind(started).with_context(|| log.clone())?;
    let rest = line.split(r#""process":"#).nth(1).context("no process")?;
    Ok(rest.split([',', '}']).next().unwrap_or_default().parse()?)
}

/// Whether a process runs. One whose parent was killed may remain as a zombie.
fn runs(process: i32) -> bool {
    let status = fs::read_to_string(Path::new("/proc").join(process.to_string()).join("status"));
    status.is_ok_and(|status| !status.contains("State:\tZ"))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_a_worker_whose_loss_loses_no_durable_message() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_ISOLATION", "process");
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    let ask_other =
        "caxton message send --to other/tally --performative request --content a --wait";
    succeed(
        &home,
        "caxton tenant create other; caxton agent deploy demo:tally --name other/tally",
    )?;
    succeed(&home, ask_other)?;
    operator.run("tally", "demo:tally").await?;
    let (first, other) = (worker(&home, "default")?, worker(&home, "other")?);
    ensure!(
        home.run(["doctor"])?
            .text()
            .contains("a worker process for each tenant")
    );
    let status = fs::read_to_string(format!("/proc/{first}/status"))?;
    ensure!(
        status.contains("Seccomp:\t2") && status.contains("caxton-worker"),
        "{status}"
    );

    operator
        .run("journal", &operator.upload(journal('A', "")?).await?)
        .await?;
    let second = worker(&home, "default")?;
    assert_ne!(second, first);
    until("the first worker ends", async || {
        Ok((!runs(first)).then_some(()))
    })
    .await?;
    assert_eq!(operator.ask(durable("tally", "request", "a")).await?, "1");

    // Stopped first, so that the worker is lost while it has the message.
    let process = Pid::from_raw(second).context("no process id")?;
    kill_process(process, Signal::STOP)?;
    let sent = operator
        .send(&durable("tally", "request", "a"), None)
        .await?;
    kill_process(process, Signal::KILL)?;
    until("the message is handled", async || {
        Ok((operator.status(&sent.message).await?.state == "done").then_some(()))
    })
    .await?;
    assert_eq!(operator.ask(durable("tally", "request", "a")).await?, "3");
    ensure!(home.log()?.contains("lost a worker"));
    succeed(&home, ask_other)?;
    assert_eq!(worker(&home, "other")?, other);

    let third = worker(&home, "default")?;
    node.kill()?;
    until("workers end with their node", async || {
        Ok((!runs(third) && !runs(other)).then_some(()))
    })
    .await
}

#[test]
fn demo_counts_the_same_words_in_workers() -> Result<()> {
    let home = Home::new(binary())?;
    fs::write(
        home.path().join("text"),
        "one two two three three three\n".repeat(500),
    )?;
    // The demo's own programs are not subject to this limit.
    let demo = "CAXTON_ISOLATION=process CAXTON_COMPILE_CPU_MAX=1s caxton demo text";
    assert_eq!(
        succeed(&home, demo)?,
        "    500 one\n   1500 three\n   1000 two"
    );
    Ok(())
}

/// Whether a process has a thread with the scheduling policy `SCHED_IDLE`.
fn has_idle_thread(process: i32) -> Result<bool> {
    let threads = fs::read_dir(format!("/proc/{process}/task"))?.flatten();
    let mut statuses = threads.flat_map(|thread| fs::read_to_string(thread.path().join("stat")));
    // proc(5): the policy is the 39th field after the name.
    Ok(statuses.any(|status| {
        status
            .rsplit(')')
            .next()
            .unwrap()
            .split_whitespace()
            .nth(38)
            == Some("5")
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn long_reactions_have_the_configured_priority_in_the_node_and_in_workers() -> Result<()> {
    for (priority, is_idle) in [("auto", false), ("idle", true)] {
        let mut home = Home::new(binary())?;
        home.set("CAXTON_ISOLATION", "process");
        home.set("CAXTON_AGENTS_LONG_REACTION_PRIORITY", priority);
        let node = home.start_node(&["--ephemeral"])?;
        home.run(["agent", "deploy", "demo:echo"])?.expect(0)?;
        for process in [i32::try_from(node.id())?, worker(&home, "default")?] {
            let is_set = async || Ok((has_idle_thread(process)? == is_idle).then_some(()));
            until(priority, is_set).await?;
        }
    }
    Ok(())
}
