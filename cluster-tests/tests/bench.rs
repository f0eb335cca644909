//! `caxton bench` runs on any machine: each of its requests is answered, and each figure has its limit beside it. The
//! figures themselves are not tested.

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::Home;
use caxton_testing::rounds::few_or_all;

use crate::{binary, is_quick_build};

#[test]
fn only_an_optimized_build_is_measured_unasked() -> Result<()> {
    let measured = Home::new(binary())?.run(["bench", "authority", "--time", "100ms"])?;
    if is_quick_build() {
        let refused = measured.expect(2)?;
        ensure!(
            refused.stdout.is_empty() && refused.stderr.contains("--release"),
            "{refused:?}"
        );
    } else {
        measured.expect(0)?;
    }
    Ok(())
}

#[test]
fn benchmark_requests_are_all_answered() -> Result<()> {
    let home = Home::new(binary())?;
    let args = [
        "bench",
        "--time",
        "300ms",
        "--agents",
        "40",
        "--count",
        "6",
        "--allow-quick-build",
        "-o",
        "json",
    ];
    // The other parts start clusters or thousands of agents.
    let parts = few_or_all(
        &["node", "api", "latency", "throughput", "durable"][..],
        &[],
    );
    let document = home.run([&args, parts].concat())?.expect(0)?.json()?;
    let figures = document["items"].as_array().context("no items")?;
    for figure in figures {
        let p50 = figure["p50"].as_f64().context("no p50")?;
        ensure!(p50 > 0.0 || figure["unit"] == "entities", "{figure}");
        ensure!(
            (figure["verdict"] == "quick build") == is_quick_build(),
            "{figure}"
        );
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
    let paired_in_each_run = [
        "start of the process",
        "deploy to first reply",
        "request and reply, 200 B, busy",
        "request and reply, 200 B, waking",
        "messages, 64 in flight",
        "message through the API, answered, 1 connection",
        "messages through the API, answered, 64 connections",
        "durable messages, 512 in flight",
    ];
    let paired_in_full_run = [
        "an agent asks another and replies",
        "the same, durable",
        "lateness of a timer's reaction",
        "a publication to 1,000 subscribers",
        "6 waiting runs: memory",
        "a good tenant beside",
        "request and reply to another node",
        "messages between two nodes",
        "durable messages on one node, 1 in flight",
        "durable messages on one node, 64 in flight",
        "durable messages on one node, 512 in flight",
        "entities created by durable requests",
        "first reply of an idle entity, Rust",
        "a revocation on 5 nodes",
        "idle single node",
        "  the last tenth",
        "slowest durable request during a drain",
        "idle node of three",
        "process isolation: request and reply",
        "process isolation: durable messages",
        "encryption: durable messages",
        "encryption: a tenant's first agent",
        "  memory of a session",
        "connection, until the gateway's first answer",
        "a device's message",
        "a device asks an agent",
        "revocation to closed connection",
    ];
    for paired in paired_in_each_run
        .iter()
        .chain(few_or_all(&[][..], &paired_in_full_run))
    {
        let figure = named(paired)?;
        ensure!(
            figure["ratio"].as_f64().is_some(),
            "{figure} has no limit beside it"
        );
    }
    named("GET /whoami, 1 connection")?;
    named("GET /whoami, 64 connections")?;
    named("memory of a node at rest")?;
    for name in few_or_all(
        &[][..],
        &[
            "40 agents: memory of each",
            "waking a run after 1000 steps",
            "6 waiting runs: signal to end",
            "process isolation: memory of a tenant",
        ],
    ) {
        named(name)?;
    }
    Ok(())
}

#[test]
fn unknown_benchmark_part_is_refused_with_the_known_ones() -> Result<()> {
    let refused = Home::new(binary())?.run(["bench", "speed"])?.expect(2)?;
    ensure!(refused.stderr.contains("throughput"), "{}", refused.stderr);
    Ok(())
}
