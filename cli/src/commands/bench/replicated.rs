//! Durable requests to three node processes, beside writes to three etcd processes.
//!
//! A request increments the counter of a `demo:tally` agent, and waits for the reply. A write to etcd runs no program, and has
//! neither TLS, authorization nor an audit log. Both carry 200 bytes, and are acknowledged when two of three disks have them.

mod etcd;
mod nodes;

use std::{path::Path, time::Duration};

use tokio::{task::JoinSet, time::Instant};

use super::{cannot, quantile};
use crate::{
    error::CliError,
    node::{Figure, Target},
};

/// The most counters.
pub(super) const KEYS: usize = 256;
const CONTENT_BYTES: usize = 200;
/// Counters that must answer after a kill.
const ASKED_AFTER_KILL: usize = 16;
const ASK_AGAIN: Duration = Duration::from_millis(100);
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);

/// What a closed loop of clients sends.
#[derive(Clone, Copy)]
struct Load {
    in_flight: usize,
    /// Whether all requests are for one counter.
    is_one_key: bool,
}

const MANY: Load = Load {
    in_flight: 512,
    is_one_key: false,
};
const ONE_KEY: Load = Load {
    in_flight: 64,
    is_one_key: true,
};
const SINGLE: Load = Load {
    in_flight: 1,
    is_one_key: false,
};

/// The requests of one client, or of all.
#[derive(Default)]
struct Answered {
    /// All of them, also those before the measured time.
    count: u64,
    /// The times of those that ended in the measured time, in microseconds.
    times: Vec<f64>,
}

/// The measured part of a run, after a warm-up.
#[derive(Clone, Copy)]
struct Window {
    from: Instant,
    until: Instant,
}

impl Window {
    fn of(time: Duration) -> Self {
        let from = Instant::now() + time / 4;
        let until = from + time;
        Self { from, until }
    }

    /// Whether a client sends a further request. Each has one measured, however slow the peer is.
    fn goes_on(self, answered: &Answered) -> bool {
        Instant::now() < self.until || answered.times.is_empty()
    }

    fn note(self, answered: &mut Answered, begun: Instant, requests: usize) {
        let now = Instant::now();
        answered.count += requests as u64;
        if now >= self.from && (now <= self.until || answered.times.is_empty()) {
            let time = (now - begun).as_secs_f64() * 1e6;
            answered.times.extend(std::iter::repeat_n(time, requests));
        }
    }
}

/// Waits for all clients.
async fn gather(mut clients: JoinSet<Result<Answered, CliError>>) -> Result<Answered, CliError> {
    let mut all = Answered::default();
    while let Some(ended) = clients.join_next().await {
        let mut one = ended.map_err(|error| cannot("the measurement failed", &error))??;
        all.count += one.count;
        all.times.append(&mut one.times);
    }
    Ok(all)
}

/// The time until each of the first counters has answered. Each is asked again while earlier attempts still wait.
async fn until_all_answer<F>(keys: usize, ask: impl Fn(usize) -> F) -> Result<f64, CliError>
where
    F: Future<Output = bool> + Send + 'static,
{
    let (begun, mut attempts) = (Instant::now(), JoinSet::new());
    let mut waiting: Vec<usize> = (0..keys.min(ASKED_AFTER_KILL)).collect();
    let mut ticks = tokio::time::interval(ASK_AGAIN);
    while !waiting.is_empty() {
        if begun.elapsed() > RECOVERED_WITHIN {
            let late = std::io::Error::from(std::io::ErrorKind::TimedOut);
            return Err(cannot("the cluster did not answer", &late));
        }
        tokio::select! {
            _ = ticks.tick() => for &key in &waiting {
                let attempt = ask(key);
                attempts.spawn(async move { attempt.await.then_some(key) });
            },
            Some(Ok(Some(key))) = attempts.join_next() => waiting.retain(|one| *one != key),
        }
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// The resident memory of processes in MiB.
fn resident_mib(pids: impl Iterator<Item = u32>) -> f64 {
    let kib = |pid| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))?;
        line.split_whitespace().next()?.parse::<f64>().ok()
    };
    pids.filter_map(kib).sum::<f64>() / 1024.0
}

/// The figures that both peers have.
struct Measured {
    /// Requests a second.
    many: f64,
    one_key: f64,
    /// The times of single requests, in microseconds.
    single: Vec<f64>,
    /// After the load of [`MANY`].
    mib: f64,
    /// From a kill of the leader until requests are answered again.
    failover_s: f64,
}

fn rate(answered: &Answered, time: Duration) -> f64 {
    answered.times.len() as f64 / time.as_secs_f64()
}

/// Measures `keys` agents for `time` in each row, and etcd if its program is given.
pub(super) async fn measure(
    keys: usize,
    etcd: Option<&Path>,
    time: Duration,
) -> Result<Vec<Figure>, CliError> {
    let (mut own, more) = nodes::measure(keys, time).await?;
    let mut peer = match etcd {
        Some(program) => Some(etcd::measure(program, keys, time).await?),
        None => None,
    };
    let mut single = Figure::new(
        "a durable request, three copies",
        "µs",
        quantile(&mut own.single, 0.5),
    );
    single.p99 = Some(quantile(&mut own.single, 0.99));
    let single_of_peer = peer.as_mut().map(|peer| quantile(&mut peer.single, 0.5));
    let of_peer = |figure: fn(&Measured) -> f64| peer.as_ref().map(figure);
    let requests = |name, rate| Figure::new(name, "requests/s", rate);
    let (many, one_key) = (of_peer(|peer| peer.many), of_peer(|peer| peer.one_key));
    let memory = Figure::new("memory of three nodes under load", "MiB", own.mib);
    let failover = Figure::new(
        "kill -9 of a leader to the first replies",
        "s",
        own.failover_s,
    );
    Ok(vec![
        beside(
            requests("durable requests, three copies, 512 in flight", own.many),
            many,
            Some(Target::AtLeast(0.45)),
        ),
        beside(requests("  sent to any node", more.to_any_node), many, None),
        beside(
            requests("  in batches of 64", more.in_batches),
            many,
            Some(Target::AtLeast(0.9)),
        ),
        beside(
            requests("  to one agent, 64 in flight", own.one_key),
            one_key,
            Some(Target::AtLeast(0.8)),
        ),
        beside(single, single_of_peer, Some(Target::AtMost(1.5))),
        beside(memory, of_peer(|peer| peer.mib), Some(Target::AtMost(1.5))),
        beside(
            failover,
            of_peer(|peer| peer.failover_s),
            Some(Target::AtMost(1.5)),
        ),
    ])
}

/// Adds the figure of etcd, and a target that is a multiple of it.
fn beside(figure: Figure, peer: Option<f64>, multiple: Option<Target>) -> Figure {
    let Some(peer) = peer else { return figure };
    let figure = figure.beside("etcd", peer);
    match multiple {
        Some(Target::AtLeast(least)) => figure.held_to(Target::AtLeast(least * peer)),
        Some(Target::AtMost(most)) => figure.held_to(Target::AtMost(most * peer)),
        None => figure,
    }
}
