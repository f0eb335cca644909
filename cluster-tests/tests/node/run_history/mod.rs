//! Runs, cancellations and approvals on three nodes that are killed in turn, judged by the history checker.
//!
//! `CAXTON_KILLS` makes a longer test. `CAXTON_SEED` changes the random choices, which also depend on timing.

mod client;
mod recorder;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::paths::{self, fill};
use caxton_cli::client::Request;
use caxton_cluster_tests::{
    Home, NodeProcess,
    network::Seed,
    operator::{Operator, until},
};
use caxton_history::runs::{HELD, RunHistory, State};
use caxton_testing::rounds;
use serde_json::json;
use tokio::{net::TcpListener, task::JoinSet};

use self::{
    client::{AT_ONCE, RunClient, Workload},
    recorder::Recorder,
};
use crate::node::{
    binary,
    shell::{succeed, three_nodes},
};

const UNTIL_HEALTHY: &str = "caxton cluster status --wait healthy --timeout 60s";

fn context_of(node: &NodeProcess) -> Result<&str> {
    node.ready["context"].as_str().context("no context")
}

fn operator(home: &Home, node: &NodeProcess) -> Result<Operator> {
    Ok(Operator {
        client: home.client_of(Some(context_of(node)?))?,
    })
}

async fn deploy(home: &Home, server_url: &str) -> Result<()> {
    let rule = format!(
        r#"@id("held") @approval forbid (principal, action == Action::"fetch", resource) when {{ context.path like "*/{HELD}" }};"#
    );
    let request = Request::new("PUT".parse()?, fill(paths::POLICY, &["held"]))
        .json(&json!({ "text": rule }))?;
    home.client()?.call_or_empty(request).await?;
    let deploy = "caxton agent deploy demo:script --name job --journal --entities";
    succeed(
        home,
        &format!("{deploy} --right 'http {server_url}/*' && {UNTIL_HEALTHY}"),
    )
    .map(drop)
}

/// Drives one run after the other.
async fn drive_runs(workload: Arc<Workload>) -> Result<Vec<RunClient>> {
    let mut clients = Vec::new();
    while !workload.has_enough.load(Ordering::Acquire) {
        let client = RunClient::start(Arc::clone(&workload)).await?;
        client.drive().await?;
        clients.push(client);
    }
    Ok(clients)
}

/// Kills the oldest node, and starts it again when the others answer for all runs.
async fn fail_over(home: &Home, nodes: &mut Vec<NodeProcess>, workload: &Workload) -> Result<()> {
    let recorder = &workload.recorder;
    let calls = recorder.calls() + AT_ONCE + workload.below(2 * AT_ONCE);
    until("further calls", async || {
        Ok((recorder.calls() >= calls).then_some(()))
    })
    .await?;
    let victim = nodes.remove(0);
    let name = victim.ready["name"].as_str().context("no name")?.to_owned();
    workload.nodes.lock().unwrap().remove(0);
    victim.kill()?;
    let reads: Vec<usize> = recorder.runs().iter().map(|run| run.states.len()).collect();
    until("a failover", async || {
        let runs = recorder.runs();
        let is_served = runs
            .iter()
            .zip(&reads)
            .all(|(run, reads)| run.end().is_some() || run.states.len() > *reads);
        Ok(is_served.then_some(()))
    })
    .await?;
    let node = home.start_node(&["--name", &name, "--join", &nodes[0].mesh_address()?])?;
    workload.nodes.lock().unwrap().push(operator(home, &node)?);
    succeed(
        home,
        &format!("{UNTIL_HEALTHY} --context {}", context_of(&node)?),
    )?;
    nodes.push(node);
    Ok(())
}

fn check(runs: &[RunHistory]) -> Result<()> {
    for (number, run) in runs.iter().enumerate() {
        let violations = run.violations();
        ensure!(
            violations.is_empty(),
            "run {number}: {violations:?} in {run:?}"
        );
    }
    let ends = || runs.iter().filter_map(RunHistory::end);
    let succeeded = ends()
        .filter(|end| matches!(end, State::Succeeded(_)))
        .count();
    let failed = ends().filter(|end| matches!(end, State::Failed(_))).count();
    let cancelled = runs.len() - succeeded - failed;
    let summary =
        format!("{succeeded} runs succeeded, {failed} failed, {cancelled} were cancelled");
    ensure!(succeeded > 0 && failed > 0 && cancelled > 0, "{summary}");
    eprintln!("{summary}; no violation");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn histories_of_runs_under_kills_are_allowed() -> Result<()> {
    let (mut home, listener) = (
        Home::new(binary())?,
        TcpListener::bind("127.0.0.1:0").await?,
    );
    let (address, recorder) = (listener.local_addr()?, Arc::<Recorder>::default());
    let mut server = JoinSet::new();
    server.spawn(Arc::clone(&recorder).serve(listener));
    home.set("CAXTON_EGRESS_ALLOW_PRIVATE", address.to_string());
    let mut nodes = Vec::from(three_nodes(&home)?);
    let operators = nodes.iter().map(|node| operator(&home, node));
    let workload = Arc::new(Workload {
        recorder,
        server_url: format!("http://{address}"),
        nodes: Mutex::new(operators.collect::<Result<Vec<_>>>()?),
        seed: Mutex::new(Seed::from_environment(1).0),
        has_enough: AtomicBool::new(false),
    });
    deploy(&home, &workload.server_url).await?;
    let mut drivers = JoinSet::new();
    for _ in 0..AT_ONCE {
        drivers.spawn(drive_runs(Arc::clone(&workload)));
    }
    for kill in 0..rounds::kills() {
        fail_over(&home, &mut nodes, &workload)
            .await
            .with_context(|| {
                format!(
                    "kill {kill}, with the latest run {:?}",
                    workload.recorder.runs().last()
                )
            })?;
    }
    workload.has_enough.store(true, Ordering::Release);
    for clients in drivers.join_all().await {
        for client in clients? {
            client.read_end().await?;
        }
    }
    check(&workload.recorder.runs())
}
