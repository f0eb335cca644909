//! Agents with three copies, on three nodes in this process: the delay that a handover adds.

use std::{sync::Arc, time::Duration};

use caxton_actors::{envelope::Delivery, ports::PartitionId};
use caxton_capabilities::Principal;
use caxton_config::Config;
use caxton_partitions::{Partitions, Placement, health::Health};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    BenchError,
    cluster::{found, joining},
    figure::{Figure, Target, Times},
    rig::{Rig, address, content},
    throughput::Load,
};

/// The agents of the cluster, of which a drain moves a third.
const AGENTS: usize = 256;
/// The target: the longest request during a handover in milliseconds.
const HANDOVER_MS_MAX: f64 = 50.0;
/// Drains that are measured.
const DRAINS: usize = 9;
/// How long the cluster may take to become healthy.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

pub(super) fn failed(error: impl ToString) -> BenchError {
    BenchError::Demo(error.to_string())
}

pub(super) fn partitions(rig: &Rig) -> Result<&Arc<Partitions>, BenchError> {
    rig.node()
        .app
        .partitions
        .as_ref()
        .ok_or_else(|| failed("the node has no cluster"))
}

/// Measures the node of `first` with two others.
pub(super) async fn measure(first: &Rig, config: &Config) -> Result<Vec<Figure>, BenchError> {
    let [second, third] = join_two(first, config).await?;
    let measured = on_three(first, &[first, &second, &third]).await;
    tokio::join!(second.stop(), third.stop());
    measured
}

/// Starts two further nodes in the cluster of `first`.
async fn join_two(first: &Rig, config: &Config) -> Result<[Rig; 2], BenchError> {
    let cluster = first
        .node()
        .app
        .cluster
        .clone()
        .ok_or_else(|| failed("the node has no cluster"))?;
    let second = Rig::start(joining(config, &cluster, "node-2")?).await?;
    let third = Rig::start(joining(config, &cluster, "node-3")?).await?;
    Ok([second, third])
}

pub(super) async fn until_healthy(partitions: &Partitions) -> Result<(), BenchError> {
    let deadline = Instant::now() + HEALTHY_WITHIN;
    while !partitions.is_default().await
        || !partitions.health().await.iter().all(Health::is_complete)
    {
        if Instant::now() > deadline {
            return Err(failed("the cluster did not become healthy"));
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// The node that leads a partition.
pub(super) async fn leader<'a>(
    rigs: &[&'a Rig],
    partition: PartitionId,
) -> Result<&'a Rig, BenchError> {
    let deadline = Instant::now() + HEALTHY_WITHIN;
    while Instant::now() < deadline {
        if let Some(rig) = rigs
            .iter()
            .find(|rig| partitions(rig).is_ok_and(|all| all.leads(partition)))
        {
            return Ok(rig);
        }
        sleep(Duration::from_millis(5)).await;
    }
    Err(failed("a partition has no leader"))
}

async fn on_three(first: &Rig, rigs: &[&Rig]) -> Result<Vec<Figure>, BenchError> {
    let own = partitions(first)?;
    until_healthy(own).await?;
    let (mut load, mut ids) = (
        Load {
            client: first.client(),
            echoes: Vec::new(),
            content: content(200),
        },
        Vec::new(),
    );
    for number in 0..AGENTS {
        let agent = address("copies", &format!("echo-{number}"))?;
        let partition = own
            .place(&agent, &Placement::default())
            .await
            .map_err(failed)?;
        leader(rigs, partition)
            .await?
            .deploy_in(Some(partition), &agent, "echo")
            .await?;
        let agent = Principal::Agent(agent);
        found(&load.client, &agent, &load.content).await?;
        load.echoes.push(agent);
        ids.push(partition);
    }
    until_healthy(own).await?;
    let partition = ids.first().ok_or_else(|| failed("no agent"))?;
    Ok(vec![handovers(rigs, *partition, &load).await?])
}

/// The slowest request to the first agent during each drain of its node.
async fn handovers(
    rigs: &[&Rig],
    partition: PartitionId,
    load: &Load,
) -> Result<Figure, BenchError> {
    let agent = load.echoes.first().ok_or_else(|| failed("no agent"))?;
    let (mut slowest, mut usual) = (Times::default(), Times::default());
    for _ in 0..DRAINS {
        let rig = leader(rigs, partition).await?;
        until_healthy(partitions(rig)?).await?;
        usual.add(
            load.client
                .ask(agent, &load.content, Delivery::AtLeastOnce)
                .await?,
        );
        rig.node().app.drain.set(true).map_err(failed)?;
        let (service, mut longest) = (Arc::clone(&partitions(rig)?.service), Duration::ZERO);
        let mut draining = JoinSet::new();
        draining.spawn(async move { service.hand_over().await });
        while draining.try_join_next().is_none() {
            longest = longest.max(
                load.client
                    .ask(agent, &load.content, Delivery::AtLeastOnce)
                    .await?,
            );
        }
        slowest.add(longest);
        rig.node().app.drain.set(false).map_err(failed)?;
    }
    Ok(
        Figure::of_times("slowest durable request during a drain", &mut slowest)
            .beside("a durable request before it", usual.quantile(0.5))
            .held_to(Target::AtMost(HANDOVER_MS_MAX * 1e3)),
    )
}
