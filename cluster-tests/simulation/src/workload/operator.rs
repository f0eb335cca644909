//! The operator: deploys the agents, and then updates, stops and moves them while the clients send.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use caxton_actors::{
    ports::{Accepts, Card, Desired, PartitionId},
    registry::Deployment,
};
use caxton_capabilities::{Address, EntityTerms, Triggers};
use caxton_partitions::{Placed, Placement};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    agents::{self, PINNED, PINNED_NODE, ROOM, SUBSCRIBERS, VAULT, WORKERS, address},
    client::operator,
};
use crate::{
    chance,
    check::Violation,
    cluster::{self, PROGRESS_WITHIN},
    events,
    machine::NodeId,
    node::Node,
};

/// How long the operator waits for a node.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Sends a command to a node.
pub(crate) async fn command<T: Send + 'static, F>(
    node: NodeId,
    work: impl FnOnce(Arc<Node>) -> F,
) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let answer = timeout(ANSWER_WITHIN, cluster::on(node, work)).await;
    (answer.ok().flatten()).with_context(|| format!("{node} does not answer"))?
}

/// Announces an operation and its result.
pub(crate) async fn attempt<T>(
    what: &str,
    work: impl Future<Output = anyhow::Result<T>>,
) -> Option<T> {
    events::announce(format!("the operator {what}"));
    let result = work.await;
    events::announce(match &result {
        Ok(_) => format!("the operator {what}: done"),
        Err(error) => format!("the operator {what}: {error:#}"),
    });
    result.ok()
}

/// Repeats an operation until it succeeds. Without faults it must.
pub(crate) async fn persist<T, F: Future<Output = anyhow::Result<T>>>(
    what: &str,
    mut work: impl FnMut() -> F,
) -> Result<T, Violation> {
    let deadline = Instant::now() + PROGRESS_WITHIN;
    while Instant::now() < deadline {
        if let Some(result) = attempt(what, work()).await {
            return Ok(result);
        }
        sleep(chance::millis(100..=1_000)).await;
    }
    Err(Violation::late(&format!("the operator {what}")))
}

/// The node that runs an agent, and its partition. A new agent is placed.
pub(crate) async fn locate(agent: Address) -> anyhow::Result<(NodeId, Option<PartitionId>)> {
    let asked = super::client::node_for(&agent);
    command(asked, async move |node| {
        let partition = match node.partitions.partition_of(&agent) {
            Some(partition) => partition,
            None if agent == address(PINNED) => return Ok((node.id, None)),
            None => node.partitions.place(&agent, &Placement::default()).await?,
        };
        let deadline = Instant::now() + Duration::from_secs(5);
        let leader = node.partitions.leader(partition, deadline).await;
        Ok((
            NodeId::of(leader.context("no leader")?.as_str()),
            Some(partition),
        ))
    })
    .await
}

/// Deploys a new program as an agent.
pub(crate) async fn deploy(name: &'static str) -> anyhow::Result<()> {
    let (agent, program) = (
        address(name),
        format!("program {}", chance::number(1..=1 << 20)),
    );
    let (leader, partition) = locate(agent.clone()).await?;
    command(leader, async move |node| {
        let program = node.store.put_program(program.as_bytes())?;
        if let Some(partition) = partition {
            node.partitions.distribute(partition, program).await?;
            let ledger = node
                .partitions
                .service
                .ledger(partition)
                .context("not the leader")?;
            Placed::Hashed.write(&ledger, &agent).await?;
        }
        let topics = SUBSCRIBERS.contains(&name).then(agents::topic);
        let deployment = Deployment {
            address: agent,
            by: operator(),
            program,
            source: name.to_owned(),
            limits: BTreeMap::new(),
            protocols: Vec::new(),
            services: Vec::new(),
            rights: ["send acme/*", "send beta/*"].map(str::to_owned).into(),
            accepts: Accepts::default(),
            environment: BTreeMap::new(),
            manifest: Vec::new(),
            if_version: None,
            triggers: Triggers {
                topics: topics.into_iter().collect(),
                ..Triggers::default()
            },
            entities: (name == ROOM).then(|| EntityTerms {
                max: 100,
                idle_after_ms: chance::pick(&[50, 60_000]),
                expire_after_ms: None,
            }),
            idle_after_ms: chance::pick(&[None, Some(100)]),
            card: Card::default(),
            canary: None,
            force: false,
        };
        node.tree
            .registry
            .deploy_in(partition, deployment, false)
            .await?;
        Ok(())
    })
    .await
}

/// Deploys all agents, and waits until every node knows them.
pub(crate) async fn deploy_all() -> Result<(), Violation> {
    for name in WORKERS.into_iter().chain([PINNED, ROOM, VAULT]) {
        persist(&format!("deploys {name}"), || deploy(name)).await?;
    }
    let knows = |node: Arc<Node>| node.partitions.partition_of(&address(VAULT)).is_some();
    let all_know =
        || (cluster::members().into_iter()).all(|one| cluster::running(one).is_some_and(knows));
    cluster::until("all nodes know the agents", all_know).await?;
    cluster::until_healthy().await
}

pub(crate) async fn set_desired(name: &'static str, desired: Desired) -> anyhow::Result<()> {
    let (leader, _) = locate(address(name)).await?;
    command(leader, async move |node| {
        node.tree
            .registry
            .set_desired(address(name), desired)
            .await?;
        Ok(())
    })
    .await
}

/// Moves the pinned agent into a partition.
pub(crate) async fn unpin() -> anyhow::Result<PartitionId> {
    command(PINNED_NODE, async |node| {
        let agent = address(PINNED);
        ensure!(
            node.partitions.partition_of(&agent).is_none(),
            "it is not pinned"
        );
        Ok(node.partitions.unpin(agent, &Placement::default()).await?)
    })
    .await
}

/// Moves an agent or a shard into another partition.
pub(crate) async fn relocate(agent: Address, to: PartitionId) -> anyhow::Result<()> {
    let (leader, from) = locate(agent.clone()).await?;
    ensure!(from != Some(to), "it is there");
    command(leader, async move |node| {
        Ok(node.partitions.move_agent(agent, to).await?)
    })
    .await
}

/// Moves an agent about once a second, until `enough` is cancelled.
pub(crate) async fn keep_moving(enough: CancellationToken) {
    while (enough
        .run_until_cancelled(sleep(chance::millis(0..=2_000)))
        .await)
        .is_some()
    {
        let name = chance::pick(&[&WORKERS[..], &[ROOM]].concat());
        let shard = (name == ROOM).then(|| chance::pick(&agents::receivers()));
        let agent = shard
            .filter(|one| one.entity.is_some())
            .map_or(address(name), |entity| entity.unit().into_owned());
        let to = chance::pick(&[1, 2, 3].map(PartitionId));
        let what = format!("moves {agent} to partition {to}");
        if attempt(&what, relocate(agent, to)).await.is_some() {
            events::reach("an agent has moved");
        }
    }
}

/// Changes agents until `enough` is cancelled. A command that fails may have had an effect, so stopped agents are started at the end.
pub(crate) async fn keep_operating(enough: CancellationToken) -> Vec<&'static str> {
    let (names, mut stopped) = ([&WORKERS[..], &[PINNED, ROOM]].concat(), Vec::new());
    while (enough
        .run_until_cancelled(sleep(chance::millis(0..=6_000)))
        .await)
        .is_some()
    {
        let name = chance::pick(&names);
        match chance::number(0..=9) {
            0..=4 => drop(attempt(&format!("updates {name}"), deploy(name)).await),
            5..=7 => {
                stopped.push(name);
                attempt(
                    &format!("stops {name}"),
                    set_desired(name, Desired::Stopped),
                )
                .await;
                sleep(chance::millis(0..=2_000)).await;
                attempt(
                    &format!("starts {name}"),
                    set_desired(name, Desired::Running),
                )
                .await;
            }
            _ => drop(attempt(&format!("unpins {PINNED}"), unpin()).await),
        }
    }
    stopped
}

pub(crate) async fn start(name: &'static str) -> Result<(), Violation> {
    persist(&format!("starts {name}"), || {
        set_desired(name, Desired::Running)
    })
    .await
}
