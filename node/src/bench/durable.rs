//! Durable messages on one node, beside the entries that a log on the same disk commits with the same number in flight.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use caxton_actors::envelope::Delivery;
use caxton_store::log::{GroupId, Log, LogError, Record};
use tokio::{
    sync::oneshot,
    task::{JoinSet, spawn_blocking},
    time::Instant,
};

use super::{
    BenchError,
    figure::{Figure, Target, Times},
    rig::Rig,
    throughput::{Load, middle, per_second},
};

/// Requests in flight.
const IN_FLIGHT: [usize; 3] = [1, 64, MOST];
/// The load with a target: at least half of the log's rate.
const MOST: usize = 512;
/// Agents that share the requests. An agent handles one durable message at a time.
const AGENTS: usize = 256;
/// Alternations of messages and entries.
const TURNS: u32 = 3;
/// Size of an entry: about the rows that a durable message with 200 bytes of content writes.
const ENTRY_BYTES: usize = 620;

/// Measures each load for about `time`.
pub(super) async fn measure(rig: &Rig, time: Duration) -> Result<Vec<Figure>, BenchError> {
    let log = BareLog::open(&rig.node().app.config.node.data).await?;
    let load = Load::on(rig, "durable", AGENTS).await?;
    let mut figures = Vec::new();
    for in_flight in IN_FLIGHT {
        figures.extend(beside(&load, &log, in_flight, time).await?);
    }
    Ok(figures)
}

async fn beside(
    load: &Load,
    log: &BareLog,
    in_flight: usize,
    time: Duration,
) -> Result<[Figure; 2], BenchError> {
    let turn = time / (2 * TURNS);
    let (mut rates, mut limits) = (Vec::new(), Vec::new());
    let (mut answers, mut commits) = (Times::default(), Times::default());
    for _ in 0..TURNS {
        let (rate, times) = load.run(in_flight, Delivery::AtLeastOnce, turn).await?;
        rates.push(rate);
        answers.append(times);
        let (rate, times) = log.run(in_flight, turn).await?;
        limits.push(rate);
        commits.append(times);
    }
    let limit = middle(limits);
    let name = format!("durable messages on one node, {in_flight} in flight");
    let mut rate = Figure::new(name, "messages/s", middle(rates))
        .beside("entries that the log commits, as many in flight", limit);
    if in_flight == MOST {
        rate = rate.held_to(Target::AtLeast(limit / 2.0));
    }
    let name = format!("  a durable request and its reply, {in_flight} in flight");
    let latency = Figure::of_times(name, &mut answers).beside(
        "an entry of the log, as many in flight",
        commits.quantile(0.5),
    );
    Ok([rate, latency])
}

/// A log without a store, on the disk of the node.
pub(super) struct BareLog {
    log: Log,
    /// The next index. The lock keeps the entries in their order.
    next: Arc<Mutex<u64>>,
}

impl BareLog {
    pub(super) async fn open(data: &Path) -> Result<Self, BenchError> {
        let folder = data.join("bare-log");
        let log = spawn_blocking(move || Log::open(&folder)).await?;
        Ok(Self {
            log: log.map_err(failed)?,
            next: Arc::new(Mutex::new(1)),
        })
    }

    /// Committed entries per second, and their latencies. Each task waits for its last entry.
    pub(super) async fn run(
        &self,
        in_flight: usize,
        time: Duration,
    ) -> Result<(f64, Times), BenchError> {
        let begun = Instant::now();
        let until = begun + time;
        let mut tasks = JoinSet::new();
        for _ in 0..in_flight {
            let (log, next) = (self.log.clone(), Arc::clone(&self.next));
            tasks.spawn(async move {
                let mut times = Times::default();
                while Instant::now() < until {
                    let begun = Instant::now();
                    let committed = submit(&log, &next).await;
                    committed.map_err(failed)?.map_err(failed)?;
                    times.add(begun.elapsed());
                }
                Ok::<_, BenchError>(times)
            });
        }
        let mut all = Times::default();
        while let Some(times) = tasks.join_next().await {
            all.append(times??);
        }
        let rate = per_second(all.len(), begun.elapsed());
        let next = *self.next.lock().unwrap_or_else(PoisonError::into_inner);
        self.log.release(GroupId::LEDGER, next.saturating_sub(1));
        Ok((rate, all))
    }
}

/// Submits the next entry.
fn submit(log: &Log, next: &Mutex<u64>) -> oneshot::Receiver<Result<(), LogError>> {
    let (reply, committed) = oneshot::channel();
    let mut next = next.lock().unwrap_or_else(PoisonError::into_inner);
    let entry = Record::Entry {
        group: GroupId::LEDGER,
        index: *next,
        bytes: vec![7; ENTRY_BYTES],
    };
    *next += 1;
    log.submit(
        vec![entry],
        Box::new(move |result| drop(reply.send(result))),
    );
    committed
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> BenchError {
    BenchError::Limit(io::Error::other(error))
}
