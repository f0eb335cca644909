//! Measures the performance of a node on this machine: `caxton bench`. A separate node runs in this process. Each
//! figure is measured alternately with a physical limit, so that other load on the machine affects both.
//!
//! ```text
//! figure ....... a measurement with its limit and target        rig ... the node under test
//! latency ...... request and reply, busy and waking             limits  the same work with nothing around it
//! authority .... the cost of access decisions
//! throughput ... 64 requests in flight; durable messages
//! agents ....... many agents: start, memory, latency then
//! cluster ...... durable messages, and messages between two nodes
//! calls ........ calls between agents, timers, topics
//! runs ......... the cost of a journal, and of runs that wait
//! durable ...... durable messages beside the entries of a log
//! partitions ... durable requests with three copies, and handovers
//! entities ..... creating and activating entities, and the cost of idle ones
//! isolation .... the cost of process isolation and of encryption
//! neighbour .... a tenant beside another one that uses all the CPU time it gets
//! ```
//!
//! The command line measures the node as a process: start, idle memory, deployment through REST.

mod access;
mod agents;
mod authority;
mod calls;
mod cluster;
mod durable;
mod entities;
mod fetch;
mod figure;
mod isolation;
mod latency;
mod limits;
mod neighbour;
mod partitions;
mod rig;
mod runs;
mod throughput;

use std::{io, time::Duration};

use caxton_actors::{gateway::RequestError, registry::RegistryError};
use futures_util::future::BoxFuture;
use tokio::{sync::mpsc, task::JoinSet};

pub use self::figure::{Figure, Limit, Target};
use self::rig::Rig;
use crate::parts::StartNodeError;
use caxton_config::Config;
use caxton_runtime::programs::ResolveError;

/// A part of the measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// Request and reply, one at a time.
    Latency,
    /// Access decisions, and requests with and without them.
    Authority,
    /// Messages that are not durable, 64 in flight.
    Throughput,
    /// Durable messages, which are on the disk before they are acknowledged.
    Durable,
    /// This number of agents.
    Agents(usize),
    /// A tenant beside one that overloads the node.
    Neighbour,
    /// Durable messages beside the log, and messages between two nodes.
    Cluster,
    /// Durable requests to agents with three copies, and the delay of a handover.
    Partitions,
    /// A node with process isolation and one with encryption, beside one without.
    Isolation,
    /// Calls between agents, timers and topics.
    Calls,
    /// HTTP requests of agents.
    Fetch,
    /// Runs with a journal, and this number of waiting ones.
    Runs(usize),
    /// Changes of access with this number of tenants.
    Access(usize),
    /// This number of entities on three nodes.
    Entities {
        /// Their number.
        count: usize,
        /// Whether JavaScript and Python are measured too. A quick build would need minutes to compile them.
        all_languages: bool,
    },
}

/// A measurement could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartNodeError),
    /// A sample agent cannot be started.
    #[error("cannot use a sample agent: {0}")]
    Demo(String),
    /// A sample agent cannot be deployed.
    #[error(transparent)]
    Deploy(#[from] RegistryError),
    /// A message got no answer.
    #[error(transparent)]
    Request(Box<RequestError>),
    /// An agent refused a message.
    #[error("an agent refused: {0}")]
    Answer(String),
    /// The physical limit could not be measured.
    #[error("cannot measure the limit of the disk")]
    Limit(#[source] io::Error),
    /// The server of a measurement cannot be used.
    #[error("cannot use a socket on loopback")]
    Socket(#[source] io::Error),
    /// The process of a node cannot be started, killed or inspected.
    #[error("cannot control the process of a node")]
    Process(#[source] io::Error),
    /// A task of the measurement panicked.
    #[error("the measurement failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl From<RequestError> for BenchError {
    fn from(error: RequestError) -> Self {
        Self::Request(Box::new(error))
    }
}

impl From<ResolveError> for BenchError {
    fn from(error: ResolveError) -> Self {
        Self::Demo(error.to_string())
    }
}

/// Runs a part of the measurement for about `time`, with a node that keeps its data in `config.node.data`. The caller
/// creates that folder. A part that takes minutes sends figures to `progress` as they come.
///
/// # Errors
/// The node did not start, or a message got no answer.
pub fn bench(
    config: Config,
    part: Part,
    time: Duration,
    progress: mpsc::Sender<Figure>,
) -> BoxFuture<'static, Result<Vec<Figure>, BenchError>> {
    // Boxed for the same reason as `caxton_node::run`.
    Box::pin(on_a_worker(config, part, time, progress))
}

async fn on_a_worker(
    config: Config,
    part: Part,
    time: Duration,
    progress: mpsc::Sender<Figure>,
) -> Result<Vec<Figure>, BenchError> {
    // On a worker thread of the runtime, like requests of the management API.
    let mut task = JoinSet::new();
    task.spawn(measure(config, part, time, progress));
    match task.join_next().await {
        Some(measured) => measured?,
        None => Ok(Vec::new()),
    }
}

async fn measure(
    mut config: Config,
    part: Part,
    time: Duration,
    progress: mpsc::Sender<Figure>,
) -> Result<Vec<Figure>, BenchError> {
    config.egress.allow_private = Vec::from_iter("127.0.0.1@*".parse().ok());
    if matches!(part, Part::Neighbour) {
        // As on a production node.
        config.agents.long_reaction_priority = caxton_config::LongReactionPriority::Idle;
    }
    if matches!(part, Part::Entities { .. }) {
        config.agents.max = caxton_config::AgentsMax::Count(entities::AGENTS_MAX);
    }
    let rig = Rig::start(config.clone()).await?;
    let figures = match part {
        Part::Latency => latency::measure(&rig, time).await,
        Part::Authority => authority::measure(&rig, time).await,
        Part::Throughput => throughput::measure(&rig, time).await,
        Part::Durable => throughput::durable(&rig, time).await,
        Part::Neighbour => neighbour::measure(&rig, time).await,
        Part::Cluster => cluster::measure(&rig, &config, time).await,
        Part::Partitions => partitions::measure(&rig, &config).await,
        Part::Isolation => isolation::measure(&rig, &config, time).await,
        Part::Calls => calls::measure(&rig, &config, time).await,
        Part::Entities {
            count,
            all_languages,
        } => entities::measure(&rig, &config, count, all_languages, progress).await,
        Part::Fetch => fetch::measure(&rig, time).await,
        Part::Runs(waiting) => runs::measure(&rig, waiting, time).await,
        Part::Access(tenants) => access::measure(&rig, &config, tenants, time).await,
        Part::Agents(count) => return agents::measure(rig, &config, count, time).await,
    };
    rig.stop().await;
    figures
}
