//! Audit events of messages: when they are written, and what a crash leaves behind.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, message, until},
};

use crate::node::{binary, jwt::configured, node, shell::succeed};

/// The folder of the audit log.
fn folder(home: &Home) -> Result<PathBuf> {
    let head = home.run(["audit", "head", "-o", "json"])?.expect(0)?;
    let head = head.json()?;
    Ok(head["folder"].as_str().context("no folder")?.into())
}

/// The events that are on disk now.
fn written(folder: &Path) -> Result<String> {
    let segment = folder.join(format!("segment-{:020}.log", 0));
    fs::read_to_string(&segment).with_context(|| segment.display().to_string())
}

/// Sends messages until their events are written in the background.
async fn accept_in_background(operator: &Operator, log: &Path) -> Result<()> {
    operator.ask(message("echo", "request", "x")).await?;
    let marker = log.with_file_name("audit.background");
    let marked = async || Ok(marker.exists().then_some(()));
    until("events are written in the background", marked).await?;
    operator.ask(message("echo", "request", "x")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_killed_node_records_a_gap_in_message_events() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_AUDIT_MESSAGES", "background");
    let start = || -> Result<_> {
        let node = home.start_node(&[])?;
        let client = home.client()?;
        Ok((node, Operator { client }))
    };
    let (node, operator) = start()?;
    operator.run("echo", "demo:echo").await?;
    let log = folder(&home)?;
    accept_in_background(&operator, &log).await?;
    node.kill()?;

    for has_crashed in [true, false] {
        let (node, operator) = start()?;
        let metrics = home.run(["api", "get", "/metrics"])?.expect(0)?;
        let has_no_gap = metrics.text().contains("caxton_audit_gap_seconds 0\n");
        ensure!(has_no_gap != has_crashed, "{}", metrics.text());
        let events = written(&log)?;
        ensure!(
            events.matches("administration.audit_gap").count() == 1,
            "{events}"
        );
        ensure!(events.contains("events of permitted messages may be missing from 20"));
        accept_in_background(&operator, &log).await?;
        ensure!(node.stop()?.success());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn administrative_actions_wait_for_their_audit_events() -> Result<()> {
    let (home, _node, client) = configured("audit:\n  messages: background\n")?;
    let operator = Operator { client };
    operator.run("echo", "demo:echo").await?;
    let log = folder(&home)?;
    accept_in_background(&operator, &log).await?;
    for number in 0..10 {
        let name = format!("late-{number}");
        operator.run(&name, "demo:echo").await?;
        ensure!(written(&log)?.contains(&format!("\"default/{name}\"")));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_wait_for_their_audit_events() -> Result<()> {
    let (home, _node, operator) = node()?;
    operator.run("echo", "demo:echo").await?;
    let log = folder(&home)?;
    for _ in 0..20 {
        let sent = operator.send(&message("echo", "inform", "x"), None).await?;
        ensure!(written(&log)?.contains(&sent.trace), "{}", sent.trace);
    }
    ensure!(!log.with_file_name("audit.background").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_message_and_ended_run_has_one_event_although_the_node_is_killed() -> Result<()> {
    const KILLS: usize = 3;
    let home = Home::new(binary())?;
    let mut node = home.start_node(&[])?;
    succeed(
        &home,
        "caxton agent deploy demo:script --name job --journal --entities",
    )?;
    let log = folder(&home)?;
    for round in 0..KILLS {
        let client = home.client()?;
        let request = durable(
            &format!("default/job/{round}"),
            "request",
            "start nap 1\nall",
        );
        Operator { client }.ask(request).await?;
        node.kill()?;
        node = home.start_node(&[])?;
    }
    let count = |text: &str| Ok::<_, anyhow::Error>(written(&log)?.matches(text).count());
    until("the events of the runs", async || {
        Ok((count("agent.run_ended")? >= KILLS).then_some(()))
    })
    .await?;
    ensure!(node.stop()?.success());
    assert_eq!(count(r#""action":"send""#)?, KILLS);
    assert_eq!(count("agent.run_ended")?, KILLS);
    assert_eq!(count("audit_gap")?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn summaries_count_every_message_also_at_a_stop() -> Result<()> {
    let mut home = Home::new(binary())?;
    home.set("CAXTON_AUDIT_MESSAGES", "summary");
    let node = home.start_node(&[])?;
    let operator = Operator {
        client: home.client()?,
    };
    operator.run("echo", "demo:echo").await?;
    let log = folder(&home)?;
    accept_in_background(&operator, &log).await?;
    for _ in 0..100 {
        operator.ask(message("echo", "request", "x")).await?;
    }
    ensure!(node.stop()?.success());
    let events = written(&log)?;
    let sent = || {
        events
            .lines()
            .filter(|line| line.contains(r#""action":"send""#))
    };
    let count = |line: &str| line.split_once("count=")?.1.split(' ').next()?.parse().ok();
    assert_eq!(
        sent().map(|line| count(line).unwrap_or(1)).sum::<u64>(),
        102
    );
    assert!(sent().count() < 102);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_at_its_share_refuses_messages_until_it_has_more_room() -> Result<()> {
    let (home, _node, client) = configured("audit:\n  bytes_max: 64KiB\n")?;
    let operator = Operator { client };
    operator.run("echo", "demo:echo").await?;
    let log = folder(&home)?;
    let send = async || operator.send(&message("echo", "request", "x"), None).await;
    let first = send().await?;
    while written(&log)?.len() < 64 << 10 && send().await.is_ok() {}
    let refused = until("the refusal", async || Ok(send().await.err())).await?;
    ensure!(
        format!("{refused:?}").contains("audit.bytes_max"),
        "{refused:?}"
    );
    let doctor = home.run(["doctor", "-o", "json"])?.text();
    for text in ["messages are refused", "at the current rate"] {
        ensure!(doctor.contains(text), "{doctor}");
    }
    ensure!(written(&log)?.contains(&first.trace));

    succeed(
        &home,
        "sed -i s/64KiB/1GiB/ node.yaml && caxton config reload",
    )?;
    until("room for messages", async || Ok(send().await.ok())).await?;
    Ok(())
}
