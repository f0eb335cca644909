//! Costs that must not grow with the number of idle entities.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use caxton_actors::{envelope::Delivery, gateway::Channel, ports::unix_ms};
use caxton_capabilities::{Address, Principal};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use super::{
    process,
    site::{IDLE_AFTER_MS, SAMPLES, Site, TIMEOUT, entity},
};
use crate::bench::{
    BenchError,
    figure::{Figure, Times},
    partitions::failed,
    rig::{Client, content},
};

const KILLS: usize = 3;
/// Entities of the killed node that must answer.
const ASKED_AFTER_KILL: usize = 8;
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// For each so many entities, a further one has a timer that is not due.
const ENTITIES_PER_TIMER: usize = 50;
/// The time between two due timers, so that none waits for another.
const TIMER_EVERY: Duration = Duration::from_millis(20);

/// The resident MiB of the third node, when its entities have been idle for `rest`.
pub(super) async fn memory(
    site: &Site<'_>,
    users: &Address,
    rest: Duration,
) -> Result<f64, BenchError> {
    site.until_idle(users).await?;
    sleep(rest).await;
    site.third.resident_mib()
}

/// Memory, failover and restart of the third node. Its caches are as the preceding load has left them.
pub(super) async fn node_costs(
    site: &mut Site<'_>,
    users: &Address,
    rest: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let after_load = memory(site, users, rest).await?;
    let (mut failovers, mut restarts) = (Times::default(), Times::default());
    for _ in 0..KILLS {
        let entities = site.entities_on(users, process::NAME, ASKED_AFTER_KILL)?;
        let (begun, mut answers) = (Instant::now(), JoinSet::new());
        site.third.kill().await?;
        for entity in entities {
            answers.spawn(until_answered(
                site.first.client(),
                Principal::Agent(entity),
            ));
        }
        let answered = timeout(TIMEOUT, answers.join_all()).await;
        answered.map_err(|_elapsed| failed("an entity did not answer after a failover"))?;
        failovers.add(begun.elapsed());
        restarts.add(site.restart_third().await?);
    }
    Ok(vec![
        Figure::new("memory of a node after load", "MiB", after_load),
        Figure::new(
            "memory of a restarted node",
            "MiB",
            memory(site, users, rest).await?,
        ),
        Figure::of_times("kill -9 of a node to the first replies", &mut failovers),
        Figure::of_times("its restart, until its copies are current", &mut restarts),
    ])
}

/// Asks again while earlier attempts still wait, because those may wait for the killed node.
async fn until_answered(client: Client, receiver: Principal) {
    let (mut ticks, mut attempts) = (interval(ASK_AGAIN), JoinSet::<bool>::new());
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let (client, receiver) = (client.clone(), receiver.clone());
                attempts.spawn(async move {
                    client.ask(&receiver, &content(7), Delivery::AtLeastOnce).await.is_ok()
                });
            }
            Some(attempt) = attempts.join_next() => if matches!(attempt, Ok(true)) {
                return;
            },
        }
    }
}

/// A page of the `count` entities of `users`, and a due timer of an entity of `script`.
pub(super) async fn read_costs(
    site: &Site<'_>,
    users: &Address,
    script: &Address,
    count: usize,
) -> Result<Vec<Figure>, BenchError> {
    let pending: Arc<[u8]> = "after 86400000 pending quiet".as_bytes().into();
    site.request(0..count / ENTITIES_PER_TIMER, &pending, |number| {
        entity(script, number)
    })
    .await?;
    site.until_idle(script).await?;
    let (port, mut pages) = (site.until_idle(users).await?, Times::default());
    let stored = site.gateway().entity_summary(&port).count;
    if stored < count as u64 {
        return Err(failed(format!("only {stored} of {count} entities exist")));
    }
    for sample in 0..SAMPLES {
        let (cursor, begun) = (format!("user-{}", sample * count / SAMPLES), Instant::now());
        site.gateway()
            .list_entities(&port, "", Some(&cursor), 100)
            .await?;
        pages.add(begun.elapsed());
    }
    Ok(vec![
        Figure::of_times("a page of 100", &mut pages),
        Figure::of_times(
            "lateness of a timer's reaction",
            &mut lateness(site, script).await?,
        ),
    ])
}

/// The times from when the timer of an idle entity is due until its reaction is committed. The reaction publishes when it was due.
async fn lateness(site: &Site<'_>, script: &Address) -> Result<Times, BenchError> {
    let (client, environment) = (site.first.client(), &site.first.node().app.environment);
    let topic = Channel::Topic(script.tenant.clone(), "fired".parse().map_err(failed)?);
    let mut fired = site.gateway().listen(topic);
    let set = async {
        for entity in site.entities_on(script, site.first_name(), SAMPLES)? {
            let due_ms = unix_ms(environment.now()) + 4 * IDLE_AFTER_MS;
            let text = format!("at {due_ms} probe publish fired {due_ms}");
            client
                .ask(
                    &Principal::Agent(entity),
                    &text.into_bytes().into(),
                    Delivery::AtLeastOnce,
                )
                .await?;
            sleep(TIMER_EVERY).await;
        }
        Ok::<_, BenchError>(())
    };
    let receive = async {
        let mut late = Times::default();
        for _ in 0..SAMPLES {
            let received = timeout(TIMEOUT, fired.recv()).await;
            let message = received
                .map_err(|_elapsed| failed("a timer did not fire"))?
                .map_err(failed)?;
            let due_ms = String::from_utf8_lossy(&message.content).parse::<u64>();
            let due = SystemTime::UNIX_EPOCH + Duration::from_millis(due_ms.map_err(failed)?);
            late.add(environment.now().duration_since(due).unwrap_or_default());
        }
        Ok::<_, BenchError>(late)
    };
    Ok(tokio::try_join!(set, receive)?.1)
}
