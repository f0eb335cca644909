//! Kills and random faults, judged by the history checker. Odd seeds use entities.
//!
//! `CAXTON_SEED` replays one seed: the same faults, but not the same packets. `CAXTON_SEEDS` and `CAXTON_KILLS` make a longer run.

use std::{sync::Mutex, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use caxton_cluster_tests::{
    chaos::{Clients, Fault, deploy_recording_entities, name},
    network::Seed,
    operator::durable,
};
use caxton_testing::rounds;
use futures_util::future::OptionFuture;
use tokio::time::Instant;

use crate::{
    is_quick_build,
    partitions::{entities::Churn, on_site},
};

/// Faults of one seed.
const FAULTS: usize = 3;

/// Clusters that each of the two tests runs at the same time. With less than about a core for each, nodes of the quick build
/// lose their leases.
fn at_once() -> usize {
    let cores_each = if is_quick_build() { 2 } else { 1 };
    thread::available_parallelism().map_or(1, |cores| (cores.get() / cores_each).clamp(1, 4))
}

/// Runs a job for each number, and returns all results or all errors.
fn for_each<T: Send>(
    numbers: impl Iterator<Item = u64> + Send,
    job: impl Fn(u64) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let (numbers, results) = (Mutex::new(numbers), Mutex::new(Vec::new()));
    let next = || numbers.lock().ok()?.next();
    // A skipped job is listed under the name of its thread.
    let test = thread::current().name().unwrap_or_default().to_owned();
    let named = || thread::Builder::new().name(test.clone());
    thread::scope(|scope| {
        for _ in 0..at_once() {
            scope.spawn(|| {
                while let Some(number) = next() {
                    // A new thread, because each job leaves its own in another network namespace.
                    let result = thread::scope(|scope| {
                        let ended = named().spawn_scoped(scope, || job(number))?.join();
                        ended.unwrap_or_else(|_| Err(anyhow::anyhow!("panicked")))
                    });
                    // At once, because all seeds take many minutes.
                    let result = result.inspect_err(|error| eprintln!("{error:?}"));
                    results.lock().map(|mut all| all.push(result)).ok();
                }
            });
        }
    });
    let results = results.into_inner().unwrap_or_default();
    let errors: Vec<String> = results
        .iter()
        .filter_map(|result| {
            Some(
                result
                    .as_ref()
                    .err()?
                    .to_string()
                    .lines()
                    .next()?
                    .to_owned(),
            )
        })
        .collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    results.into_iter().collect()
}

#[test]
fn histories_under_random_faults_are_allowed() -> Result<()> {
    let seeds = rounds::seeds();
    let acknowledged = for_each(seeds.clone(), |seed| {
        let run = on_site(async |site| {
            let has_entities = seed % 2 == 1;
            let (clients, churn) = if has_entities {
                deploy_recording_entities(&site.operator(0)?).await?;
                let churn = Churn::deploy(site).await?;
                (Clients::of_entities(site, seed)?, Some(churn))
            } else {
                (Clients::start(site, seed)?, None)
            };
            // Each kind is the first fault of some seed.
            let first = Fault::ALL
                .into_iter()
                .cycle()
                .nth(usize::try_from(seed % Fault::ALL.len() as u64)?)
                .context("no faults")?;
            let mut chance = Seed::new(seed);
            let steps = tokio::select! {
                steps = site.shake(&mut chance, first, FAULTS, &clients) => steps?,
                Some(Err(error)) = OptionFuture::from(churn.as_ref().map(Churn::run)) => return Err(error),
            };
            let acknowledged = clients
                .check(&site.operator(site.other(usize::MAX)?)?)
                .await
                .with_context(|| format!("after {steps:?}"))?;
            if has_entities {
                Churn::until_expired(&site.operator(site.other(usize::MAX)?)?, &steps)
                    .await
                    .with_context(|| format!("after {steps:?}"))?;
            }
            ensure!(
                !site.has_logged("the leader lacks"),
                "a leader took the control group for restored after {steps:?}"
            );
            eprintln!(
                "seed {seed}: {acknowledged} acknowledged under {}",
                steps.join(", ")
            );
            Ok(acknowledged)
        });
        run.with_context(|| {
            format!("CAXTON_SEED={seed} cargo test -p caxton-cluster-tests partitions::faults::histories")
        })
    })?;
    eprintln!(
        "{} seeds: {} messages acknowledged, no violation",
        seeds.count(),
        acknowledged.iter().sum::<usize>()
    );
    Ok(())
}

#[test]
fn killed_nodes_lose_no_acknowledged_message() -> Result<()> {
    let kills = rounds::kills();
    let each = kills.div_ceil(at_once() as u64).clamp(10, 50);
    let runs = for_each((0..kills).step_by(usize::try_from(each)?), |first| {
        on_site(async |site| {
            site.operator(0)?.run("probe", "demo:echo").await?;
            let (clients, mut times) = (Clients::start(site, first)?, Vec::new());
            for _ in first..kills.min(first + each) {
                site.until_healthy().await?;
                let leader = site.operator(0)?.agent("probe").await?.node;
                let victim = (0..3)
                    .find(|machine| name(*machine) == leader)
                    .context("no leader")?;
                let (other, begun) = (site.operator(site.other(victim)?)?, Instant::now());
                site.inject(Fault::Kill, victim).await?;
                // One request: the node repeats it at the next leader.
                other.ask(durable("default/probe", "request", "x")).await?;
                times.push(begun.elapsed());
                site.heal()?;
            }
            site.until_healthy().await?;
            Ok((times, clients.check(&site.operator(0)?).await?))
        })
    })?;
    let mut times: Vec<Duration> = runs.iter().flat_map(|(times, _)| times).copied().collect();
    times.sort_unstable();
    let percentile = |percent: usize| {
        times
            .get(times.len() * percent / 100)
            .copied()
            .unwrap_or_default()
    };
    let acknowledged: usize = runs.iter().map(|(_, acknowledged)| acknowledged).sum();
    eprintln!(
        "{} kills: {acknowledged} messages acknowledged, 0 lost; first reply after {:.2?} p50, {:.2?} p99",
        times.len(),
        percentile(50),
        percentile(99)
    );
    Ok(())
}
