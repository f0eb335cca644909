//! `caxton bench`: benchmarks nodes on this machine. This file and its modules measure node processes from
//! outside; the other parts are measured by the code of the node.

mod api;
mod deployments;
mod idle;
mod replicated;
mod revocation;
mod sessions;

use std::time::Duration;

use caxton_api::{
    paths,
    types::{Deployed, Deployment, Node, SendMessage, Sent, Whoami},
};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use tokio::{
    process::Command,
    task::{JoinSet, spawn_blocking},
    time::Instant,
};

use super::{App, address, child};
use crate::{
    args::{Bench, BenchPart},
    client::{Client, Request},
    context::DEFAULT_TENANT,
    deployer,
    error::CliError,
    exit::Exit,
    explain,
    node::{self, Figure, Part, Target},
    render::{progress::Progress, shapes},
    values,
};
pub(crate) use sessions::{BARE_SERVER, bare_server};

/// All parts, in the order of the output.
const ALL: [BenchPart; 18] = [
    BenchPart::Node,
    BenchPart::Api,
    BenchPart::Latency,
    BenchPart::Authority,
    BenchPart::Throughput,
    BenchPart::Durable,
    BenchPart::Calls,
    BenchPart::Fetch,
    BenchPart::Runs,
    BenchPart::Agents,
    BenchPart::Neighbour,
    BenchPart::Cluster,
    BenchPart::Access,
    BenchPart::Entities,
    BenchPart::Deployments,
    BenchPart::Partitions,
    BenchPart::Isolation,
    BenchPart::Sessions,
];
/// Number of node starts measured.
const STARTS: usize = 7;
/// Number of deployments measured.
const DEPLOYMENTS: usize = 50;
/// How many times longer revocations and an idle node are measured: they are rare events.
const PROCESS_TIMES: u32 = 3;
/// Figures of a running part that wait to be shown.
const UNSHOWN_MAX: usize = 32;
/// The context that a measured node writes.
const CONTEXT: &str = "bench";
/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A row of the output.
#[derive(Debug, Serialize, Deserialize)]
struct Row {
    name: String,
    unit: String,
    p50: f64,
    p99: Option<f64>,
    limit: Option<f64>,
    limit_of: Option<String>,
    ratio: Option<f64>,
    target: Option<String>,
    verdict: Option<String>,
}

impl From<Figure> for Row {
    fn from(figure: Figure) -> Self {
        let target = figure.target.map(|target| match target {
            Target::AtMost(most) => format!("≤ {}", values::number(most)),
            Target::AtLeast(least) => format!("≥ {}", values::number(least)),
        });
        let met = figure.target.map(|target| target.is_met_by(figure.p50));
        let verdict = met.map(|met| if met { "met" } else { "missed" });
        Self {
            name: figure.name,
            unit: figure.unit.to_owned(),
            p50: figure.p50,
            p99: figure.p99,
            limit: figure.limit.as_ref().map(|limit| limit.p50),
            limit_of: figure.limit.map(|limit| limit.name.to_owned()),
            ratio: figure.ratio,
            target,
            verdict: if is_quick_build() {
                Some("quick build")
            } else {
                verdict
            }
            .map(str::to_owned),
        }
    }
}

/// Whether this binary was built without `--release`.
fn is_quick_build() -> bool {
    env!("CAXTON_PROFILE") != "release"
}

pub(super) async fn run(app: &App, args: Bench) -> Result<Exit, CliError> {
    if is_quick_build() && !args.allow_quick_build {
        let what = "this binary is a quick build, which is many times slower than a release";
        let refusal = CliError::new(&explain::USAGE, Exit::Usage, what)
            .command("cargo run --release -- bench")
            .fix_first("--allow-quick-build only tests that the benchmarks run");
        return Err(refusal);
    }
    let progress = app.terminal.progress();
    let parts = if args.parts.is_empty() {
        ALL.to_vec()
    } else {
        args.parts.clone()
    };
    let most = args.agents.iter().copied().max().unwrap_or_default();
    let mut rows = Vec::new();
    for part in parts {
        let mut figures = Vec::new();
        match part {
            BenchPart::Node => figures.extend(process(&progress).await?),
            BenchPart::Api => figures.extend(messages(&progress, args.time).await?),
            BenchPart::Latency => figures.extend(inside(&args, &progress, Part::Latency).await?),
            BenchPart::Authority => {
                figures.extend(inside(&args, &progress, Part::Authority).await?);
            }
            BenchPart::Throughput => {
                figures.extend(inside(&args, &progress, Part::Throughput).await?);
            }
            BenchPart::Durable => figures.extend(inside(&args, &progress, Part::Durable).await?),
            BenchPart::Fetch => figures.extend(inside(&args, &progress, Part::Fetch).await?),
            BenchPart::Runs => {
                figures.extend(inside(&args, &progress, Part::Runs(args.count.get())).await?)
            }
            BenchPart::Calls => figures.extend(inside(&args, &progress, Part::Calls).await?),
            BenchPart::Neighbour => {
                figures.extend(inside(&args, &progress, Part::Neighbour).await?);
            }
            BenchPart::Cluster => figures.extend(cluster(&args, &progress).await?),
            BenchPart::Access => {
                figures.extend(inside(&args, &progress, Part::Access(most)).await?)
            }
            BenchPart::Entities => {
                let part = Part::Entities {
                    count: most.max(2),
                    all_languages: !is_quick_build(),
                };
                figures.extend(inside(&args, &progress, part).await?);
            }
            BenchPart::Deployments => {
                progress.step("  deploying on three nodes …");
                figures.extend(deployments::measure(most.max(1)).await?);
                progress.done("✓ deployments");
            }
            BenchPart::Partitions => {
                progress.step("  measuring three nodes …");
                let keys = args
                    .agents
                    .iter()
                    .fold(replicated::KEYS, |most, one| most.min(*one));
                let measured = replicated::measure(keys.max(1), args.etcd.as_deref(), args.time);
                figures.extend(Box::pin(measured).await?);
                figures.extend(inside(&args, &progress, Part::Partitions).await?);
                progress.step("  watching an idle node with partitions …");
                figures.extend(idle::with_partitions(PROCESS_TIMES * args.time).await?);
            }
            BenchPart::Isolation => {
                figures.extend(inside(&args, &progress, Part::Isolation).await?)
            }
            BenchPart::Sessions => {
                figures.extend(sessions::measure(&progress, args.count.get(), args.time).await?)
            }
            BenchPart::Agents => {
                for count in &args.agents {
                    if args.parts == [BenchPart::Agents] && args.agents.len() == 1 {
                        figures.extend(inside(&args, &progress, Part::Agents(*count)).await?);
                    } else {
                        rows.extend(agents_apart(&args, &progress, *count).await?);
                    }
                }
            }
        }
        rows.extend(figures.into_iter().map(Row::from));
    }
    drop(progress);
    app.terminal.list(&shapes::FIGURE, &rows)?;
    Ok(Exit::Ok)
}

/// Measures a part with the code of the node, in a temporary folder.
async fn inside(args: &Bench, progress: &Progress, part: Part) -> Result<Vec<Figure>, CliError> {
    progress.step(&format!("  measuring {} …", word(part)));
    let mut builder = tempfile::Builder::new();
    let builder = builder.prefix("caxton-bench-");
    let folder = match &args.data {
        Some(data) => builder.tempdir_in(data),
        None => builder.tempdir(),
    };
    let folder = folder.map_err(|error| cannot("no temporary folder can be created", &error))?;
    let (sender, mut early) = tokio::sync::mpsc::channel::<Figure>(UNSHOWN_MAX);
    let show = async {
        while let Some(figure) = early.recv().await {
            let (value, unit) = (values::number(figure.p50), figure.unit);
            let ratio = figure.ratio.map(|ratio| format!(", ratio {ratio:.2}"));
            let ratio = ratio.unwrap_or_default();
            progress.done(&format!("    {}: {value} {unit}{ratio}", figure.name));
        }
    };
    let (measured, ()) = tokio::join!(node::bench(folder.path(), part, args.time, sender), show);
    let figures =
        measured.map_err(|error| error.about(format!("the benchmark of {} failed", word(part))))?;
    progress.done(&format!("✓ {}", word(part)));
    Ok(figures)
}

/// Measures agents in a new process. In this one they would reuse the memory that other parts have freed, and seem smaller.
async fn agents_apart(
    args: &Bench,
    progress: &Progress,
    count: usize,
) -> Result<Vec<Row>, CliError> {
    #[derive(Deserialize)]
    struct Output {
        items: Vec<Row>,
    }
    const FAILED: &str = "the measurement of agents failed";
    progress.step(&format!("  measuring {count} agents …"));
    let mut command =
        Command::new(std::env::current_exe().map_err(|error| cannot(FAILED, &error))?);
    command.args(["bench", "agents", "--allow-quick-build", "--output=json"]);
    command.args([
        format!("--agents={count}"),
        format!("--time={}ms", args.time.as_millis()),
    ]);
    if let Some(data) = &args.data {
        command.arg("--data").arg(data);
    }
    let ended = command
        .kill_on_drop(true)
        .output()
        .await
        .map_err(|error| cannot(FAILED, &error))?;
    let output: Output = serde_json::from_slice(&ended.stdout).map_err(|error| {
        cannot(FAILED, &error).why(String::from_utf8_lossy(&ended.stderr).into_owned())
    })?;
    progress.done(&format!("✓ {count} agents"));
    Ok(output.items)
}

/// Measures what nodes do together, and what a single one costs when it does nothing.
async fn cluster(args: &Bench, progress: &Progress) -> Result<Vec<Figure>, CliError> {
    let mut figures = inside(args, progress, Part::Cluster).await?;
    progress.step("  revoking on 5 nodes …");
    figures.extend(revocation::measure(PROCESS_TIMES * args.time).await?);
    progress.done("✓ revocations");
    progress.step("  watching an idle node …");
    figures.extend(idle::measure(PROCESS_TIMES * args.time).await?);
    progress.done("✓ idle node");
    Ok(figures)
}

fn word(part: Part) -> String {
    match part {
        Part::Latency => "latency".to_owned(),
        Part::Authority => "authority".to_owned(),
        Part::Throughput => "throughput".to_owned(),
        Part::Durable => "durable messages".to_owned(),
        Part::Fetch => "HTTP requests of agents".to_owned(),
        Part::Runs(_) => "runs with a journal".to_owned(),
        Part::Entities { count, .. } => format!("{count} entities"),
        Part::Access(_) => "changes of access".to_owned(),
        Part::Calls => "calls, timers and topics".to_owned(),
        Part::Neighbour => "neighbours".to_owned(),
        Part::Cluster => "cluster".to_owned(),
        Part::Partitions => "partitions".to_owned(),
        Part::Isolation => "isolation and encryption".to_owned(),
        Part::Agents(count) => format!("{count} agents"),
    }
}

fn cannot(what: &str, error: &dyn std::error::Error) -> CliError {
    CliError::new(&explain::NODE_START, Exit::Failed, what).because(error)
}

/// Measures a node process from outside.
async fn process(progress: &Progress) -> Result<Vec<Figure>, CliError> {
    progress.step("  starting nodes …");
    let (mut starts, mut bare) = (Vec::new(), Vec::new());
    for _ in 0..STARTS {
        bare.push(version().await?);
        let node = child::Node::start(CONTEXT, false).await?;
        starts.push(node.took_us() as f64 / 1e3);
        node.stop().await?;
    }
    let node = child::Node::start(CONTEXT, false).await?;
    let target = node.target()?;
    // On one thread, like any other command. With several, a response would first wake one of them and then another.
    let measuring = spawn_blocking(move || {
        crate::threads(false)?.block_on(async { deployments(&Client::new(target)?).await })
    });
    let measured = measuring.await;
    node.stop().await?;
    let measured = measured.map_err(|error| cannot("the measurement failed", &error))?;
    let Deployments {
        at_rest,
        mut replies,
        mut on_node,
        mut calls,
    } = measured?;
    progress.done("✓ node process");
    let (reply, slow) = (quantile(&mut replies, 0.5), quantile(&mut replies, 0.99));
    let mut deployed = Figure::new("deploy to first reply, program cached", "ms", reply)
        .beside(
            "two REST calls without work",
            2.0 * quantile(&mut calls, 0.5),
        )
        .held_to(Target::AtMost(5.0));
    deployed.p99 = Some(slow);
    let name = "  the node's part of the deployment";
    let mut handled = Figure::new(name, "ms", quantile(&mut on_node, 0.5));
    handled.p99 = Some(quantile(&mut on_node, 0.99));
    Ok(vec![
        Figure::new(
            "start of the process to ready",
            "ms",
            quantile(&mut starts, 0.5),
        )
        .beside(
            "a process of this program without work",
            quantile(&mut bare, 0.5),
        )
        .held_to(Target::AtMost(1_000.0)),
        Figure::new("memory of a node at rest", "MiB", at_rest).held_to(Target::AtMost(80.0)),
        deployed,
        handled,
    ])
}

/// Measures messages through the API of a node process. A development node has no rate limits.
async fn messages(progress: &Progress, time: Duration) -> Result<Vec<Figure>, CliError> {
    progress.step("  measuring the API …");
    let node = child::Node::start(CONTEXT, false).await?;
    let measured = async {
        deploy_and_ask(&node.client()?, "echo").await?;
        let agent = format!("{DEFAULT_TENANT}/echo");
        // On a worker thread of the runtime: the main thread would have to be woken for each response.
        let mut task = JoinSet::new();
        task.spawn(api::measure(node.target()?, agent, time));
        match task.join_next().await {
            Some(ended) => ended.map_err(|error| cannot("the measurement failed", &error))?,
            None => Ok(Vec::new()),
        }
    };
    let measured = measured.await;
    node.stop().await?;
    progress.done("✓ API");
    measured
}

/// Time to start this program without any work, in milliseconds.
async fn version() -> Result<f64, CliError> {
    let failed = |error: std::io::Error| cannot("this program cannot be started", &error);
    let program = std::env::current_exe().map_err(failed)?;
    let begun = Instant::now();
    let mut command = Command::new(program);
    command.arg("--version").stdout(std::process::Stdio::null());
    command.status().await.map_err(failed)?;
    Ok(millis(begun))
}

/// Measurements of a node process; durations in milliseconds.
struct Deployments {
    /// Idle memory in MiB.
    at_rest: f64,
    /// From the request to the agent's first reply.
    replies: Vec<f64>,
    /// From the authenticated request to the end of the deployment, as measured by the node.
    on_node: Vec<f64>,
    /// Calls without work.
    calls: Vec<f64>,
}

async fn deployments(client: &Client) -> Result<Deployments, CliError> {
    let who: Whoami = client.call(Request::get(paths::WHOAMI)).await?;
    let node = paths::fill(paths::NODE, &[&who.node]);
    let node: Node = client.call(Request::get(node)).await?;
    let at_rest = node.memory_bytes;
    let (mut replies, mut on_node, mut calls) = (Vec::new(), Vec::new(), Vec::new());
    deploy_and_ask(client, "echo-warm").await?; // Compiles the program.
    for number in 0..DEPLOYMENTS {
        let begun = Instant::now();
        let deployed = deploy_and_ask(client, &format!("echo-{number}")).await?;
        replies.push(millis(begun));
        on_node.push(deployed.took_us as f64 / 1e3);
        let begun = Instant::now();
        let _who: Whoami = client.call(Request::get(paths::WHOAMI)).await?;
        calls.push(millis(begun));
    }
    Ok(Deployments {
        at_rest: at_rest as f64 / f64::from(1 << 20),
        replies,
        on_node,
        calls,
    })
}

async fn deploy_and_ask(client: &Client, name: &str) -> Result<Deployed, CliError> {
    let deployment = Deployment {
        program: "demo:echo".to_owned(),
        // The cost of a journal is measured separately.
        limits: [("journal_bytes".to_owned(), 0)].into(),
        ..Deployment::default()
    };
    let agent = address(DEFAULT_TENANT, name)?;
    let deployed = deployer::deploy(client, &agent, &deployment, None, Some(TIMEOUT)).await?;
    let message = SendMessage {
        to: format!("{DEFAULT_TENANT}/{name}"),
        performative: Some("request".into()),
        content: Some("hello".into()),
        wait_ms: Some(values::millis(TIMEOUT)),
        ..SendMessage::default()
    };
    let request = Request::new(Method::POST, paths::MESSAGES).json(&message)?;
    let _sent: Sent = client.call(request.timeout(TIMEOUT)).await?;
    Ok(deployed)
}

fn millis(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

fn quantile(values: &mut [f64], share: f64) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a fraction of a length is a valid index"
    )]
    let place = (share * values.len().saturating_sub(1) as f64).round() as usize;
    values.get(place).copied().unwrap_or_default()
}
