//! Exports traces, metrics and logs by OTLP, with one task for each signal that has an endpoint.

mod collector;
mod logs;
mod metrics;
mod settings;
mod spans;
mod wire;

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use caxton_actors::{ports::unix_ms, tree::Tree};
use caxton_capabilities::AgentId;
use caxton_config::OtelVariables;
use caxton_egress::Client;
use caxton_environment::{Environment, jobs::Job};
use caxton_store::history::{
    logs::Logs,
    traces::{Cursor, TraceRing},
};
use tokio::{
    sync::{broadcast::error::RecvError, mpsc},
    task::spawn_blocking,
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    collector::Collector,
    settings::{Settings, Signal},
    spans::{Spans, is_sampled},
    wire::{Message, Value},
};
pub use self::{logs::NodeLog, settings::TlsFiles};

/// How long a stopping node waits for its last export.
const FLUSH: Duration = Duration::from_secs(2);
/// Log records that wait for the next export: usually 2 MiB.
const RECORDS_MAX: usize = 8_192;
/// Hops that are copied from one part of the ring at once, which is all of the default ring.
const HOPS_MAX: usize = 4_096;

/// Returns the node's metrics as OpenMetrics text.
type Scrape = Arc<dyn Fn() -> Option<String> + Send + Sync>;
/// Creates a client with these files. Its error names the variable.
type Connect<'a> = &'a dyn Fn(&TlsFiles) -> Result<Client, String>;

/// The parts of a node that the export reads.
pub struct ExportParts<'a> {
    /// The variables of OpenTelemetry.
    pub variables: &'a OtelVariables,
    /// The name of the node.
    pub node: &'a str,
    /// The name of its cluster, or nothing.
    pub cluster: &'a str,
    /// When it started.
    pub started: SystemTime,
    /// The hops of messages.
    pub traces: &'a Arc<TraceRing>,
    /// The logs of agents.
    pub logs: &'a Logs,
    /// The agents, for their names.
    pub tree: &'a Tree,
    /// The source of metrics.
    pub scrape: Scrape,
    /// The source of clients.
    pub connect: Connect<'a>,
    /// The clock.
    pub environment: &'a Arc<Environment>,
    /// The owner of the tasks.
    pub tasks: &'a TaskTracker,
    /// Ends them after a last export.
    pub stop: &'a CancellationToken,
}

impl fmt::Debug for ExportParts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExportParts")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// The running export.
#[derive(Debug, Default)]
pub struct Export {
    dropped: Vec<(&'static str, Arc<AtomicU64>)>,
    /// Signals that cannot be exported, which their jobs keep reporting.
    unstarted: Vec<Job>,
}

impl Export {
    /// Starts the tasks of the configured signals, and logs what is wrong with the variables.
    #[must_use]
    pub fn start(parts: &ExportParts<'_>) -> Self {
        let mut settings = Settings::read(parts.variables);
        let resource = resource(&mut settings, parts);
        let mut export = Self::default();
        for target in settings.targets {
            let signal = target.signal;
            let job = parts.environment.job(match signal {
                Signal::Traces => "otlp-traces",
                Signal::Metrics => "otlp-metrics",
                Signal::Logs => "otlp-logs",
            });
            let client = match (parts.connect)(&target.tls) {
                Ok(client) => client,
                Err(why) => {
                    let word = signal.word();
                    settings
                        .warnings
                        .push(format!("{word} are not exported: {why}"));
                    job.fail("its TLS files could not be used when the node started", 0);
                    export.unstarted.push(job);
                    continue;
                }
            };
            tracing::info!(signal = signal.word(), to = %target.to.origin(), "exporting by OTLP");
            let dropped = Arc::<AtomicU64>::default();
            export.dropped.push((signal.word(), Arc::clone(&dropped)));
            let source = match signal {
                Signal::Traces => of_traces(parts, settings.ratio, Arc::clone(&dropped)),
                Signal::Metrics => of_metrics(parts),
                Signal::Logs => of_logs(parts, Arc::clone(&dropped)),
            };
            let collector = Collector {
                target,
                client,
                resource: resource.clone(),
                dropped,
                job,
                is_rejecting: false,
            };
            parts
                .tasks
                .spawn(run(collector, source, parts.stop.clone()));
        }
        for problem in settings.warnings {
            tracing::warn!(problem, "a variable of OpenTelemetry is not used");
        }
        export
    }

    /// The items that were not exported, for each exported signal.
    pub fn dropped(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.dropped
            .iter()
            .map(|(signal, count)| (*signal, count.load(Ordering::Relaxed)))
    }
}

fn resource(settings: &mut Settings, parts: &ExportParts<'_>) -> Message {
    let defaults = [
        ("service.name", "caxton"),
        ("service.version", env!("CARGO_PKG_VERSION")),
        ("service.instance.id", parts.node),
        ("caxton.cluster", parts.cluster),
    ];
    for (key, value) in defaults {
        settings
            .resource
            .entry(key.to_owned())
            .or_insert_with(|| value.to_owned());
    }
    let mut resource = Message::default();
    for (key, value) in &settings.resource {
        resource.attribute(1, key, Value::Text(value));
    }
    resource
}

/// Returns the items since its last call. It may block.
type Source = Box<dyn FnMut() -> Vec<Message> + Send>;

async fn run(mut collector: Collector, mut source: Source, stop: CancellationToken) {
    loop {
        let is_last = stop
            .run_until_cancelled(sleep(collector.target.interval))
            .await
            .is_none();
        let Ok((items, kept)) = spawn_blocking(move || (source(), source)).await else {
            return;
        };
        source = kept;
        let late = async {
            stop.cancelled().await;
            sleep(FLUSH).await;
        };
        tokio::select! {
            () = collector.export(&items) => {}
            () = late => return,
        }
        if is_last {
            return;
        }
    }
}

fn of_traces(parts: &ExportParts<'_>, ratio: f64, dropped: Arc<AtomicU64>) -> Source {
    let (ring, mut cursor, mut spans) = (
        Arc::clone(parts.traces),
        Cursor::default(),
        Spans::default(),
    );
    // An earlier process has exported the hops that were restored.
    ring.since(&mut cursor, 0);
    Box::new(move || {
        let (hops, skipped) = ring.since(&mut cursor, HOPS_MAX);
        // Most messages have three hops.
        dropped.fetch_add(skipped.div_ceil(3), Ordering::Relaxed);
        spans.add(hops.into_iter().filter(|hop| is_sampled(hop.trace, ratio)))
    })
}

fn of_metrics(parts: &ExportParts<'_>) -> Source {
    let (scrape, environment) = (Arc::clone(&parts.scrape), Arc::clone(parts.environment));
    let nanos = |time| unix_ms(time).saturating_mul(1_000_000);
    let start_ns = nanos(parts.started);
    Box::new(move || {
        let period = metrics::Period {
            start_ns,
            now_ns: nanos(environment.now()),
        };
        metrics::convert(&scrape().unwrap_or_default(), period)
    })
}

fn of_logs(parts: &ExportParts<'_>, dropped: Arc<AtomicU64>) -> Source {
    let (sender, mut waiting) = mpsc::channel(RECORDS_MAX);
    let (mut own, mut of_agents) = (
        NodeLog::subscribe(parts.environment),
        parts.logs.follow_all(),
    );
    let (tree, mut names) = (parts.tree.clone(), HashMap::<AgentId, String>::new());
    let gather = async move {
        loop {
            let record = tokio::select! {
                record = own.recv() => record,
                line = of_agents.recv() => line.map(|(agent, line)| {
                    if !names.contains_key(&agent) {
                        let ports = tree.gateway.routes().one_per_agent();
                        names = ports.iter().map(|port| (port.agent_id(), port.address.without_entity().to_string())).collect();
                    }
                    logs::of_agent(names.entry(agent).or_insert_with(|| agent.to_string()), &line)
                }),
            };
            let lost = match record {
                Ok(record) => u64::from(sender.try_send(record).is_err()),
                Err(RecvError::Lagged(lost)) => lost,
                Err(RecvError::Closed) => return,
            };
            dropped.fetch_add(lost, Ordering::Relaxed);
        }
    };
    parts
        .tasks
        .spawn(parts.stop.clone().run_until_cancelled_owned(gather));
    Box::new(move || {
        std::iter::from_fn(|| waiting.try_recv().ok())
            .take(RECORDS_MAX)
            .collect()
    })
}
