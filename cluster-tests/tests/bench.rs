//! `caxton bench` runs on any machine: each of its requests is answered, and each figure has its limit beside it. The
//! figures themselves are not tested.

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::Home;

const BINARY: &str = env!("CARGO_BIN_EXE_caxton-under-test");

#[test]
fn benchmark_requests_are_all_answered() -> Result<()> {
    let home = Home::new(BINARY)?;
    let args = [
        "bench", "--time", "300ms", "--agents", "40", "--count", "6", "-o", "json",
    ];
    let document = home.run(args)?.expect(0)?.json()?;
    let figures = document["items"].as_array().context("no items")?;
    for figure in figures {
        let p50 = figure["p50"].as_f64().context("no p50")?;
        ensure!(p50 > 0.0, "{figure}");
    }
    let named = |start: &str| {
        let named = |figure: &&serde_json::Value| {
            figure["name"]
                .as_str()
                .is_some_and(|name| name.starts_with(start))
        };
        figures
            .iter()
            .find(named)
            .with_context(|| format!("no figure `{start}`"))
    };
    for paired in [
        "start of the process",
        "deploy to first reply",
        "request and reply, 200 B, busy",
        "request and reply, 200 B, waking",
        "messages, 64 in flight",
        "message through the API, answered, 1 connection",
        "messages through the API, answered, 64 connections",
        "durable messages, 512 in flight",
        "an agent asks another and replies",
        "the same, durable",
        "lateness of a timer's reaction",
        "a publication to 1,000 subscribers",
        "a good tenant beside",
        "request and reply to another node",
        "messages between two nodes",
        "durable messages on one node, 1 in flight",
        "durable messages on one node, 64 in flight",
        "durable messages on one node, 512 in flight",
        "a revocation on 5 nodes",
        "idle single node",
        "durable requests, three copies",
        "slowest durable request during a drain",
        "idle node with 64 partitions",
        "process isolation: request and reply",
        "process isolation: durable messages",
        "encryption: durable messages",
        "encryption: a tenant's first agent",
        "  memory of a session",
        "connection, until the gateway's first answer",
        "a device's message",
        "a device asks an agent",
        "revocation to closed connection",
    ] {
        let figure = named(paired)?;
        ensure!(
            figure["ratio"].as_f64().is_some(),
            "{figure} has no limit beside it"
        );
    }
    named("GET /whoami, 1 connection")?;
    named("GET /whoami, 64 connections")?;
    named("40 agents: memory of each")?;
    named("memory of a node at rest")?;
    named("process isolation: memory of a tenant")?;
    Ok(())
}

#[test]
fn unknown_benchmark_part_is_refused_with_the_known_ones() -> Result<()> {
    let refused = Home::new(BINARY)?.run(["bench", "speed"])?.expect(2)?;
    ensure!(refused.stderr.contains("throughput"), "{}", refused.stderr);
    Ok(())
}
