//! Two nodes in this process and one in its own. All requests enter at the first.

use std::{ops::Range, sync::Arc, time::Duration};

use caxton_actors::{
    envelope::Delivery,
    gateway::{AgentPort, Gateway},
    ports::PartitionId,
};
use caxton_capabilities::{Address, EntityTerms, Principal};
use caxton_config::Config;
use caxton_partitions::{Partitions, Placement, health::Health};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::process::NodeProcess;
use crate::bench::{
    BenchError,
    cluster::{found, joining},
    partitions::{failed, leader, partitions, until_healthy},
    rig::{Rig, address, content},
};

pub(in crate::bench) const IN_FLIGHT: usize = 256;
/// Measurements of a latency.
pub(super) const SAMPLES: usize = 100;
pub(super) const IDLE_AFTER_MS: u64 = 1_000;
/// How long any change of the cluster may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// Names that are tried for each one that must hash to a certain node.
const NAMES_TRIED: usize = 100;

pub(super) struct Site<'a> {
    pub(super) first: &'a Rig,
    second: Rig,
    pub(super) third: NodeProcess,
    /// Those of the first node.
    pub(super) partitions: &'a Arc<Partitions>,
}

pub(in crate::bench) fn entity(agent: &Address, number: usize) -> Result<Address, BenchError> {
    let id = format!("user-{number}@example.com").parse();
    Ok(agent.with_entity(id.map_err(failed)?))
}

/// Pauses a loop that has waited since `begun`, or fails with `timed_out`.
async fn pause(begun: Instant, timed_out: &str) -> Result<(), BenchError> {
    if begun.elapsed() > TIMEOUT {
        return Err(failed(timed_out));
    }
    sleep(Duration::from_millis(50)).await;
    Ok(())
}

impl<'a> Site<'a> {
    pub(super) async fn start(first: &'a Rig, config: &Config) -> Result<Self, BenchError> {
        let cluster = first.node().app.cluster.as_ref();
        let cluster = cluster.ok_or_else(|| failed("the node has no cluster"))?;
        let mut second = joining(config, cluster, "node-2")?;
        second.agents.max = config.agents.max;
        Ok(Self {
            first,
            partitions: partitions(first)?,
            second: Rig::start(second).await?,
            third: NodeProcess::start(config, &cluster.mesh.advertised().to_string())?,
        })
    }

    pub(super) async fn stop(mut self) {
        let _exited = self.third.kill().await;
        self.second.stop().await;
    }

    pub(super) fn gateway(&self) -> &Gateway {
        &self.first.node().app.tree.gateway
    }

    pub(super) fn first_name(&self) -> &str {
        self.partitions.service.own().as_str()
    }

    fn should_lead(&self, node: &str, partition: PartitionId) -> bool {
        let layout = self.partitions.service.layout();
        layout
            .preferred_leader(partition)
            .is_some_and(|leader| leader.as_str() == node)
    }

    /// Waits until all copies are current, and no partition will change its leader.
    pub(super) async fn until_balanced(&self) -> Result<(), BenchError> {
        until_healthy(self.partitions).await?;
        let is_balanced = |health: &Health| {
            (health.leader.as_ref()).is_some_and(|node| self.should_lead(node.as_str(), health.id))
        };
        let begun = Instant::now();
        while !self.partitions.health().await.iter().all(is_balanced) {
            pause(begun, "a partition did not return to its node").await?;
        }
        Ok(())
    }

    /// Starts the killed node, and returns the time until all its copies are current.
    pub(super) async fn restart_third(&mut self) -> Result<Duration, BenchError> {
        let begun = Instant::now();
        // Its last report is valid for some seconds.
        while self
            .partitions
            .health()
            .await
            .iter()
            .any(Health::is_complete)
        {
            pause(begun, "the loss of a node was not noticed").await?;
        }
        let begun = Instant::now();
        self.third.restart()?;
        until_healthy(self.partitions).await?;
        let took = begun.elapsed();
        self.until_balanced().await?;
        Ok(took)
    }

    /// A name for an agent that hashes to a partition of the first node.
    async fn name_on_first(&self, demo: &str) -> Result<(Address, PartitionId), BenchError> {
        for number in 0..NAMES_TRIED {
            let agent = address("bench", &format!("users-{demo}-{number}"))?;
            let placed = self.partitions.place(&agent, &Placement::default()).await;
            let partition = placed.map_err(failed)?;
            if self.should_lead(self.first_name(), partition) {
                return Ok((agent, partition));
            }
        }
        Err(failed("the first node leads no partition"))
    }

    /// Deploys a demo with entities. The agent itself is on the first node.
    pub(super) async fn deploy(&self, demo: &str) -> Result<Address, BenchError> {
        let terms = EntityTerms {
            max: *EntityTerms::MAX.end(),
            idle_after_ms: IDLE_AFTER_MS,
            expire_after_ms: None,
        };
        self.until_balanced().await?;
        let (agent, partition) = self.name_on_first(demo).await?;
        // Otherwise the other nodes would compile it during a measurement.
        let wasm = &self.first.node().app.wasm;
        let program = wasm.resolve(&format!("demo:{demo}")).await?.digest;
        self.partitions
            .distribute(partition, program)
            .await
            .map_err(failed)?;
        self.until_balanced().await?;
        self.first
            .deploy_with(Some(partition), &agent, demo, |new| {
                new.entities = Some(terms)
            })
            .await?;
        self.until_balanced().await?;
        Ok(agent)
    }

    /// Deploys `demo:tally` as ordinary agents, each in the partition of the entity of `users` with the same number.
    pub(super) async fn deploy_beside(
        &mut self,
        users: &Address,
        agents: Vec<Address>,
    ) -> Result<(), BenchError> {
        // Only a leader in this process can be called.
        self.third.kill().await?;
        for (number, agent) in agents.iter().enumerate() {
            let partition = self.partition_of(&entity(users, number)?)?;
            let rig = leader(&[self.first, &self.second], partition).await?;
            rig.deploy_in(Some(partition), agent, "tally").await?;
        }
        self.restart_third().await?;
        for agent in agents {
            found(&self.first.client(), &Principal::Agent(agent), &content(7)).await?;
        }
        Ok(())
    }

    fn partition_of(&self, entity: &Address) -> Result<PartitionId, BenchError> {
        let partition = self.partitions.partition_of(entity);
        partition.ok_or_else(|| failed("an entity has no partition"))
    }

    /// The first `count` entities of an agent that run on `node`.
    pub(super) fn entities_on(
        &self,
        agent: &Address,
        node: &str,
        count: usize,
    ) -> Result<Vec<Address>, BenchError> {
        let mut entities = Vec::with_capacity(count);
        for number in 0..count * NAMES_TRIED {
            let entity = entity(agent, number)?;
            if self.should_lead(node, self.partition_of(&entity)?) {
                entities.push(entity);
            }
            if entities.len() == count {
                return Ok(entities);
            }
        }
        Err(failed(format!("`{node}` runs no entities of `{agent}`")))
    }

    /// The time of one durable request for each number.
    pub(super) async fn request(
        &self,
        numbers: Range<usize>,
        content: &Arc<[u8]>,
        receiver: impl Fn(usize) -> Result<Address, BenchError>,
    ) -> Result<Duration, BenchError> {
        let (begun, mut tasks) = (Instant::now(), JoinSet::<Result<_, BenchError>>::new());
        for number in numbers {
            if tasks.len() == IN_FLIGHT
                && let Some(done) = tasks.join_next().await
            {
                done??;
            }
            let (client, content) = (self.first.client(), Arc::clone(content));
            let receiver = Principal::Agent(receiver(number)?);
            tasks
                .spawn(async move { client.ask(&receiver, &content, Delivery::AtLeastOnce).await });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        Ok(begun.elapsed())
    }

    /// The port of an agent, when none of its entities is active on any node.
    pub(super) async fn until_idle(&self, agent: &Address) -> Result<Arc<AgentPort>, BenchError> {
        self.until_balanced().await?;
        let begun = Instant::now();
        loop {
            if let Some(port) = self.gateway().routes().get(agent) {
                self.gateway().refresh_shards(&port).await;
                let summary = self.gateway().entity_summary(&port);
                if summary.active == 0 && summary.outdated == 0 {
                    return Ok(port);
                }
            }
            pause(begun, "idle entities did not leave memory").await?;
        }
    }
}
