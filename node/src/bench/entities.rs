//! Entities on three nodes in this process: creating them, activating one, and what many idle ones cost.

use std::{ops::Range, sync::Arc, time::Duration};

use caxton_actors::{envelope::Delivery, gateway::AgentPort, ports::PartitionId};
use caxton_capabilities::{Address, EntityTerms, Principal};
use caxton_config::Config;
use caxton_partitions::Placement;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    BenchError,
    agents::resident_kib,
    cluster::found,
    figure::{Figure, Target, Times},
    partitions::{failed, join_two, leader, partitions, until_healthy},
    rig::{Rig, address, content},
    throughput::per_second,
};

/// Requests in flight, and the ordinary agents that entities are compared with.
const IN_FLIGHT: usize = 64;
/// The entities that the full number is compared with, unless that is smaller.
const FEW: usize = 1_000;
/// Parts of the creation, each followed by requests to the agents.
const ROUNDS: usize = 4;
/// Measurements of a latency.
const SAMPLES: usize = 100;
/// Each demo with its language, and the target: microseconds that its activation adds.
const LANGUAGES: [(&str, &str, f64); 3] = [
    ("counter-rust", "Rust", 1e3),
    ("counter-js", "JavaScript", 2e3),
    ("counter-python", "Python", 5e3),
];

/// Three nodes, and the partition of all agents.
struct Site<'a> {
    rigs: [&'a Rig; 3],
    partition: PartitionId,
}

pub(super) async fn measure(
    first: &Rig,
    config: &Config,
    count: usize,
) -> Result<Vec<Figure>, BenchError> {
    let [second, third] = join_two(first, config).await?;
    let measured = Box::pin(on_three([first, &second, &third], count)).await;
    tokio::join!(second.stop(), third.stop());
    measured
}

fn entity(agent: &Address, number: usize) -> Result<Principal, BenchError> {
    let id = format!("user-{number}@example.com")
        .parse()
        .map_err(failed)?;
    Ok(Principal::Agent(agent.with_entity(id)))
}

async fn on_three(rigs: [&Rig; 3], count: usize) -> Result<Vec<Figure>, BenchError> {
    let (own, users) = (partitions(rigs[0])?, address("bench", "users")?);
    until_healthy(own).await?;
    let partition = own
        .place(&users, &Placement::default())
        .await
        .map_err(failed)?;
    let site = Site { rigs, partition };
    site.deploy(&users, "tally").await?;
    let agent = |number| address("bench", &format!("tally-{}", number % IN_FLIGHT));
    for number in 0..IN_FLIGHT {
        site.deploy(&agent(number)?, "tally").await?;
    }
    // Before any drain, after which the partition changes its leader again.
    let mut figures = Vec::new();
    for (demo, language, added_us_max) in LANGUAGES {
        figures.push(site.activations(demo, language, added_us_max).await?);
    }
    let new = {
        let users = users.clone();
        move |number| entity(&users, number)
    };
    let few = FEW.min(count.div_ceil(2));
    site.request(0..few, new.clone()).await?;
    let with_few = site.idle_costs(&users).await?;

    let (mut creating, mut asking) = (Duration::ZERO, Duration::ZERO);
    let end = |round| few + (count - few) * round / ROUNDS;
    for numbers in (0..ROUNDS).map(|round| end(round)..end(round + 1)) {
        creating += site.request(numbers.clone(), new.clone()).await?;
        asking += site
            .request(numbers, move |number| agent(number).map(Principal::Agent))
            .await?;
    }
    let [created, asked] = [creating, asking].map(|time| per_second(count - few, time));
    let creation = Figure::new(
        "entities created by durable requests",
        "requests/s",
        created,
    );
    figures.push(
        creation
            .beside("durable requests to active agents", asked)
            .held_to(Target::AtLeast(asked / 2.0)),
    );
    for (many, few) in site.idle_costs(&users).await?.into_iter().zip(with_few) {
        let name = format!("{count} idle entities: {}", many.name);
        figures.push(Figure { name, ..many }.beside("with at most 1,000", few.p50));
    }

    Ok(figures)
}

impl Site<'_> {
    async fn leader(&self) -> Result<&Rig, BenchError> {
        leader(&self.rigs, self.partition).await
    }

    async fn deploy(&self, agent: &Address, demo: &str) -> Result<(), BenchError> {
        let terms = EntityTerms {
            max: *EntityTerms::MAX.end(),
            idle_after_ms: 1_000,
            expire_after_ms: None,
        };
        let rig = self.leader().await?;
        // Otherwise the other nodes would compile it during a measurement.
        let program = rig
            .node()
            .app
            .wasm
            .resolve(&format!("demo:{demo}"))
            .await?
            .digest;
        partitions(rig)?
            .distribute(self.partition, program)
            .await
            .map_err(failed)?;
        rig.deploy_with(Some(self.partition), agent, demo, |new| {
            new.entities = Some(terms)
        })
        .await?;
        found(
            &self.rigs[0].client(),
            &Principal::Agent(agent.clone()),
            &content(7),
        )
        .await
    }

    /// The time of one durable request for each number.
    async fn request(
        &self,
        numbers: Range<usize>,
        receiver: impl Fn(usize) -> Result<Principal, BenchError> + Clone + Send + 'static,
    ) -> Result<Duration, BenchError> {
        let (client, begun, mut tasks) = (
            self.leader().await?.client(),
            Instant::now(),
            JoinSet::new(),
        );
        for first in 0..IN_FLIGHT {
            let (client, numbers, receiver) = (client.clone(), numbers.clone(), receiver.clone());
            tasks.spawn(async move {
                for number in numbers.skip(first).step_by(IN_FLIGHT) {
                    let receiver = receiver(number)?;
                    client
                        .ask(&receiver, &content(7), Delivery::AtLeastOnce)
                        .await?;
                }
                Ok::<_, BenchError>(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        Ok(begun.elapsed())
    }

    /// The port of an agent, when the cluster is healthy and none of its entities is active.
    async fn idle(&self, agent: &Address) -> Result<Arc<AgentPort>, BenchError> {
        until_healthy(partitions(self.rigs[0])?).await?;
        let port = self
            .leader()
            .await?
            .node()
            .app
            .tree
            .gateway
            .routes()
            .get(agent);
        let port = port.ok_or_else(|| failed("the partition has another leader"))?;
        while port.active_entities() > 0 {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(port)
    }

    async fn idle_costs(&self, agent: &Address) -> Result<[Figure; 3], BenchError> {
        let (id, memory_mib) = (self.idle(agent).await?.id, resident_kib() / 1_024.0);
        let ledger = partitions(self.leader().await?)?
            .service
            .ledger(self.partition);
        let ledger = ledger.ok_or_else(|| failed("the partition has another leader"))?;
        let (mut pages, mut handovers) = (Times::default(), Times::default());
        for number in 0..SAMPLES {
            let (cursor, begun) = (format!("user-{number}"), Instant::now());
            ledger
                .entities(id, "", Some(&cursor), 100)
                .map_err(failed)?;
            pages.add(begun.elapsed());
        }
        let first = entity(agent, 0)?;
        for _ in 0..5 {
            self.idle(agent).await?;
            let (rig, begun) = (self.leader().await?, Instant::now());
            rig.node().app.drain.set(true).map_err(failed)?;
            partitions(rig)?.service.hand_over().await;
            rig.client()
                .ask(&first, &content(7), Delivery::AtLeastOnce)
                .await?;
            handovers.add(begun.elapsed());
            rig.node().app.drain.set(false).map_err(failed)?;
        }
        Ok([
            Figure::new(
                "memory of three nodes, with their caches",
                "MiB",
                memory_mib,
            ),
            Figure::of_times("a page of 100", &mut pages),
            Figure::of_times("handover and first reply", &mut handovers),
        ])
    }

    async fn activations(
        &self,
        demo: &str,
        language: &str,
        added_us_max: f64,
    ) -> Result<Figure, BenchError> {
        let agent = address("bench", demo)?;
        self.deploy(&agent, demo).await?;
        self.idle(&agent).await?;
        let created = agent.clone();
        self.request(0..SAMPLES, move |number| entity(&created, number))
            .await?;
        self.idle(&agent).await?;
        let (client, mut idle, mut active) = (
            self.leader().await?.client(),
            Times::default(),
            Times::default(),
        );
        for number in 0..SAMPLES {
            let receiver = entity(&agent, number)?;
            for times in [&mut idle, &mut active] {
                times.add(
                    client
                        .ask(&receiver, &content(7), Delivery::AtMostOnce)
                        .await?,
                );
            }
        }
        let usual = active.quantile(0.5);
        let first = Figure::of_times(
            format!("first reply of an idle entity, {language}"),
            &mut idle,
        );
        Ok(first
            .beside("its second reply", usual)
            .held_to(Target::AtMost(usual + added_us_max)))
    }
}
