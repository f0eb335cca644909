//! CPU time of a node without work, beside a bare timer that wakes as often.

use std::{collections::BTreeMap, ffi::OsString, fs, io, path::Path, time::Duration};

use caxton_api::{paths, types::ClusterStatus};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{cannot, quantile};
use crate::{
    client::Request,
    commands::child::Node,
    error::CliError,
    node::{self, Figure},
};

/// Intervals of the measurement. Their 99th percentile shows periodic work.
const INTERVALS: u32 = 12;
/// The target: percent of a core.
const PERCENT_MAX: f64 = 0.5;
const PARTITIONS_PERCENT_MAX: f64 = 1.5;
/// The partitions of agents without a constraint, and more agents than it takes to have one in each.
const PARTITIONS: u64 = 3;
const AGENTS_MAX: usize = 2_000;

/// Starts a node, lets it settle for half of `time`, and measures it for `time`. No figure if the kernel does not count the
/// CPU time of threads.
pub(super) async fn measure(time: Duration) -> Result<Option<Figure>, CliError> {
    figure(
        Node::start_cluster(&["bench"]).await?,
        time,
        "idle single node",
        PERCENT_MAX,
    )
    .await
}

/// The same for the first of three nodes with all partitions, which leads the control group too.
pub(super) async fn with_partitions(time: Duration) -> Result<Option<Figure>, CliError> {
    let nodes = Node::start_cluster(&["bench", "bench-2", "bench-3"]).await?;
    let Some(client) = nodes.first().map(Node::client).transpose()? else {
        return Ok(None);
    };
    // A partition is created with its first agent.
    for number in 0..AGENTS_MAX {
        super::deploy_and_ask(&client, &format!("echo-{number}")).await?;
        if client
            .call::<ClusterStatus>(Request::get(paths::CLUSTER))
            .await?
            .partitions
            == PARTITIONS
        {
            break;
        }
    }
    figure(nodes, time, "idle node of three", PARTITIONS_PERCENT_MAX).await
}

async fn figure(
    nodes: Vec<Node>,
    time: Duration,
    name: &str,
    percent_max: f64,
) -> Result<Option<Figure>, CliError> {
    let Some(node) = nodes.first() else {
        return Ok(None);
    };
    sleep(time / 2).await;
    let watched = watch(node, time).await;
    futures_util::future::try_join_all(nodes.into_iter().map(Node::stop)).await?;
    let Watched {
        percent,
        mut intervals,
        slices_per_second,
    } = watched.map_err(|error| cannot("the CPU time of the node cannot be read", &error))?;
    if percent <= 0.0 {
        return Ok(None);
    }
    let bare = timer(slices_per_second, time / 2).await?;
    let mut figure = Figure::new(name, "% of a core", percent)
        .beside("a bare timer that wakes as often", bare)
        .held_to(node::Target::AtMost(percent_max));
    figure.p99 = Some(quantile(&mut intervals, 0.99));
    Ok(Some(figure))
}

/// CPU time of a process, in percent of a core.
struct Watched {
    /// Over the whole time.
    percent: f64,
    /// In each interval.
    intervals: Vec<f64>,
    /// How often its threads ran.
    slices_per_second: f64,
}

async fn watch(node: &Node, time: Duration) -> io::Result<Watched> {
    let pid = node.pid().ok_or(io::ErrorKind::NotFound)?;
    let folder = format!("/proc/{}/task", pid.as_raw_nonzero());
    let folder = Path::new(&folder);
    let mut threads = Threads::default();
    let first = threads.read(folder)?;
    let begun = Instant::now();
    let (mut last, mut last_at, mut intervals) = (first, begun, Vec::new());
    for _ in 0..INTERVALS {
        sleep(time / INTERVALS).await;
        let now = threads.read(folder)?;
        intervals.push(percent(now.since(last).nanos, last_at.elapsed()));
        (last, last_at) = (now, Instant::now());
    }
    let (elapsed, used) = (begun.elapsed(), last.since(first));
    Ok(Watched {
        percent: percent(used.nanos, elapsed),
        intervals,
        slices_per_second: used.slices as f64 / elapsed.as_secs_f64(),
    })
}

fn percent(nanos: u64, of: Duration) -> f64 {
    nanos as f64 / of.as_secs_f64() / 1e7
}

/// The percentage of a core that a thread uses when it only wakes this often.
async fn timer(wakes_per_second: f64, time: Duration) -> Result<f64, CliError> {
    let pause = Duration::from_secs_f64(1.0 / wakes_per_second.max(1.0));
    let measuring = spawn_blocking(move || {
        crate::threads(false)?.block_on(async {
            // The kernel counts the time of a thread when it sleeps.
            sleep(pause).await;
            let (before, begun) = (own_usage(), Instant::now());
            while begun.elapsed() < time {
                sleep(pause).await;
            }
            let used = own_usage().since(before);
            Ok::<_, CliError>(percent(used.nanos, begun.elapsed()))
        })
    });
    let measured = measuring.await;
    measured.map_err(|error| cannot("the measurement failed", &error))?
}

fn own_usage() -> Used {
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Used::parse(&text).unwrap_or_default()
}

/// What a thread has used since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Used {
    nanos: u64,
    slices: u64,
}

impl Used {
    /// Parses a `schedstat`: time on a core, time in a queue, and the number of time slices.
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split_whitespace();
        let nanos = fields.next()?.parse().ok()?;
        let slices = fields.nth(1)?.parse().ok()?;
        Some(Self { nanos, slices })
    }

    /// Less than `before` if a new thread has got the id of an ended one; then nothing.
    fn since(self, before: Self) -> Self {
        Self {
            nanos: self.nanos.saturating_sub(before.nanos),
            slices: self.slices.saturating_sub(before.slices),
        }
    }
}

/// The threads of a process, with those that have ended since the first look.
#[derive(Default)]
struct Threads(BTreeMap<OsString, Used>);

impl Threads {
    /// Returns what all of them have used.
    fn read(&mut self, folder: &Path) -> io::Result<Used> {
        for thread in fs::read_dir(folder)? {
            let thread = thread?;
            // A thread may end at any moment.
            let text = fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
            if let Some(used) = Used::parse(&text) {
                self.0.insert(thread.file_name(), used);
            }
        }
        Ok(Used {
            nanos: self.0.values().map(|used| used.nanos).sum(),
            slices: self.0.values().map(|used| used.slices).sum(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_threads_are_still_counted() {
        let process = tempfile::tempdir().unwrap();
        let thread = |name: &str, text: &str| {
            let folder = process.path().join(name);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("schedstat"), text).unwrap();
        };
        thread("7", "500 9 2\n");
        thread("8", "100 9 1\n");
        let mut threads = Threads::default();
        let folder = process.path();
        let used = |nanos, slices| Used { nanos, slices };
        assert_eq!(threads.read(folder).unwrap(), used(600, 3));
        fs::remove_dir_all(folder.join("8")).unwrap();
        thread("7", "700 9 4\n");
        thread("9", "ended");
        assert_eq!(threads.read(folder).unwrap(), used(800, 5));
    }

    #[test]
    fn half_of_a_core_is_50_percent() {
        assert!((percent(1_000_000_000, Duration::from_secs(2)) - 50.0).abs() < 1e-9);
    }
}
