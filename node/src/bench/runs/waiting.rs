//! Runs that wait for a promise outside memory: what many of them cost, and how long one takes to wake.
//!
//! Each run publishes to a topic of its own as its last step. A listener receives that when the run's end is committed.

use std::{net::SocketAddr, time::Duration};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::{Channel, Gateway},
    new_message::NewMessage,
    runs::{FoundRun, RunState},
    shards::EntitySummary,
};
use caxton_capabilities::{Address, EntityTerms, MessageId, Principal};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use crate::bench::{
    BenchError,
    agents::resident_kib,
    entities::{FEW, GROWTH_MAX, IN_FLIGHT, REST_MAX, entity},
    figure::{Figure, Target, Times},
    partitions::failed,
    rig::{Rig, address},
};

/// 500 signals a second.
const SIGNAL_EVERY: Duration = Duration::from_millis(2);
/// Ten seconds of them.
const SIGNALS_MAX: usize = 5_000;
/// The target for the 99th percentile of waking at that rate.
const WAKING_US_MAX: f64 = 100_000.0;
const POLL_EVERY: Duration = Duration::from_millis(20);
/// How long a run may take to reach its promise, to leave memory, or to end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An agent with a journal, and an entity for each run.
#[derive(Clone)]
struct Jobs {
    gateway: Gateway,
    operator: Principal,
    agent: Address,
}

pub(super) async fn measure(
    rig: &Rig,
    server: SocketAddr,
    count: usize,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let jobs = Jobs::deploy(rig, server).await?;
    let mut figures = Vec::new();
    for steps in [10, 100, 1_000] {
        let calls = format!("fetch-times {steps} GET http://{server}/\ncheck");
        let (mut times, until) = (Times::default(), Instant::now() + time);
        while Instant::now() < until {
            let run = jobs.start(0, &calls).await?;
            jobs.until_idle().await?;
            times.add(jobs.wake(0, run, Instant::now()).await?);
        }
        figures.push(Figure::of_times(
            format!("waking a run after {steps} steps"),
            &mut times,
        ));
    }
    figures.extend(many(&jobs, count).await?);
    Ok(figures)
}

async fn many(jobs: &Jobs, count: usize) -> Result<[Figure; 4], BenchError> {
    let rest = REST_MAX.min(Duration::from_millis(count as u64));
    // As many runs of a few entities fill the bounded caches before the reference is measured.
    stream::iter(0..count)
        .map(|number| async move {
            let run = jobs.start(number % FEW, "").await?;
            jobs.wake(number % FEW, run, Instant::now()).await.map(drop)
        })
        .buffered(IN_FLIGHT)
        .try_collect::<()>()
        .await?;
    jobs.until_idle().await?;
    sleep(rest).await;
    let before_mib = resident_kib() / 1_024.0;

    let runs: Vec<MessageId> = stream::iter(0..count)
        .map(|number| jobs.start(number, ""))
        .buffered(IN_FLIGHT)
        .try_collect()
        .await?;
    sleep(rest).await;
    let (after_mib, active) = (resident_kib() / 1_024.0, jobs.summary()?.active);

    let (mut ticks, mut woken) = (interval(SIGNAL_EVERY), JoinSet::new());
    for (number, run) in runs
        .into_iter()
        .enumerate()
        .step_by(count.div_ceil(SIGNALS_MAX).max(1))
    {
        // From when the signal is due, so that a node which falls behind cannot slow the load down.
        let (due, jobs) = (ticks.tick().await, jobs.clone());
        woken.spawn(async move { jobs.wake(number, run, due).await });
    }
    let mut times = Times::default();
    while let Some(took) = woken.join_next().await {
        times.add(took??);
    }
    let name = |what: &str| format!("{count} waiting runs: {what}");
    Ok([
        Figure::new(name("memory of the node"), "MiB", after_mib)
            .beside("before they started", before_mib)
            .held_to(Target::AtMost(GROWTH_MAX * before_mib)),
        Figure::new(name("active entities"), "entities", active as f64)
            .held_to(Target::AtMost(0.0)),
        Figure::of_times(name("signal to end, 500 a second"), &mut times),
        Figure::new("  its 99th percentile", "µs", times.quantile(0.99))
            .held_to(Target::AtMost(WAKING_US_MAX)),
    ])
}

impl Jobs {
    async fn deploy(rig: &Rig, server: SocketAddr) -> Result<Self, BenchError> {
        let agent = address("bench", "jobs")?;
        rig.deploy_with(None, &agent, "script", |deployment| {
            super::allow_calls(deployment, server, caxton_capabilities::JOURNAL_BYTES);
            deployment.entities = Some(EntityTerms {
                max: *EntityTerms::MAX.end(),
                idle_after_ms: 1_000,
                expire_after_ms: None,
            });
        })
        .await?;
        let jobs = Self {
            gateway: rig.node().app.tree.gateway.clone(),
            operator: rig.client().operator,
            agent,
        };
        jobs.until_idle().await?;
        Ok(jobs)
    }

    fn summary(&self) -> Result<EntitySummary, BenchError> {
        let port = self.gateway.routes().get(&self.agent);
        let port = port.ok_or_else(|| failed("the agent is not running"))?;
        Ok(self.gateway.entity_summary(&port))
    }

    /// Waits until all shards are ready, and no entity is in memory.
    async fn until_idle(&self) -> Result<(), BenchError> {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            let summary = self.summary()?;
            if summary.active == 0 && summary.outdated == 0 {
                return Ok(());
            }
            sleep(POLL_EVERY).await;
        }
        Err(failed("idle entities did not leave memory"))
    }

    fn find(&self, run: MessageId) -> Result<FoundRun, BenchError> {
        let found = self.gateway.find_run(run).map_err(failed)?;
        found.ok_or_else(|| failed(format!("run {run} does not exist")))
    }

    /// Starts a run of an entity, and returns when it has run these commands and waits.
    async fn start(&self, number: usize, commands: &str) -> Result<MessageId, BenchError> {
        let script = format!("{commands}\npromise go\ncheck\npublish ended-{number} ok");
        let receiver = Principal::Agent(entity(&self.agent, number)?);
        let message = NewMessage {
            delivery: Some(Delivery::AtLeastOnce),
            ..NewMessage::new(
                self.operator.clone(),
                receiver,
                Performative::Request,
                script.into_bytes().into(),
            )
        };
        let run = self.gateway.send(message).await.map_err(failed)?.id;
        let begun = Instant::now();
        loop {
            sleep(POLL_EVERY).await;
            let record = self.find(run)?.record;
            if record.state == RunState::Waiting {
                return Ok(run);
            }
            if let Some(failure) = record.failure {
                return Err(BenchError::Answer(failure.reason));
            }
            if begun.elapsed() > TIMEOUT {
                return Err(failed("a run did not reach its promise"));
            }
        }
    }

    /// Resolves the promise of that run, and returns the time from `begun` to its end.
    async fn wake(
        &self,
        number: usize,
        run: MessageId,
        begun: Instant,
    ) -> Result<Duration, BenchError> {
        let topic = format!("ended-{number}").parse().map_err(failed)?;
        let mut ended = self
            .gateway
            .listen(Channel::Topic(self.agent.tenant.clone(), topic));
        let run = self.find(run)?;
        self.gateway
            .resolve_promise(&run, "go", None, b"ok")
            .await
            .map_err(failed)?;
        let received = timeout(TIMEOUT, ended.recv()).await;
        received
            .map_err(|_elapsed| failed("a run did not end after its signal"))?
            .map_err(failed)?;
        Ok(begun.elapsed())
    }
}
