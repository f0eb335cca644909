//! The cost of process isolation and of encryption at rest: a node with each, in turns with a node that has neither.

use std::{fs, io, path::Path, time::Duration};

use caxton_actors::envelope::Delivery;
use caxton_capabilities::hex::hex;
use caxton_config::{AgentsMax, Config, Isolation};
use caxton_files::durable;
use tokio::time::Instant;

use super::{
    BenchError,
    figure::{Figure, Target, Times},
    rig::{Rig, content},
    throughput::{Load, middle},
};

/// Alternations of the two nodes.
const TURNS: u32 = 3;
/// Tenants whose first agent is started.
const TENANTS: usize = 16;
/// What isolation may add to a request and its reply to be the default in production, in µs.
const COST_MAX: f64 = 25.0;
/// The peer of every figure.
const WITHOUT: &str = "the same on a node without it";

/// Requests in flight, and the agents that share them.
#[derive(Clone, Copy)]
struct Traffic {
    in_flight: usize,
    agents: usize,
    delivery: Delivery,
}

const SINGLE: Traffic = Traffic {
    in_flight: 1,
    agents: 1,
    delivery: Delivery::AtMostOnce,
};
const MANY: Traffic = Traffic {
    in_flight: 64,
    agents: 16,
    delivery: Delivery::AtMostOnce,
};
const DURABLE: Traffic = Traffic {
    in_flight: 512,
    agents: 256,
    delivery: Delivery::AtLeastOnce,
};

pub(super) async fn measure(
    plain: &Rig,
    config: &Config,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let mut figures = Vec::new();
    let mut isolated = beside(config, "isolated");
    isolated.isolation = Isolation::Process;
    let mut encrypted = beside(config, "encrypted");
    let key = config.node.data.join("bench.key");
    let secret: [u8; 32] = plain.node().app.environment.bytes();
    durable::write(&key, hex(&secret).as_bytes(), 0o600)
        .map_err(|error| BenchError::Limit(error.source))?;
    encrypted.encryption.key_file = Some(key);
    for (mode, config) in [("process isolation", isolated), ("encryption", encrypted)] {
        let rig = Rig::start(config).await?;
        let measured = Pair {
            mode,
            plain,
            rig: &rig,
        }
        .measure(time)
        .await;
        rig.stop().await;
        figures.extend(measured?);
    }
    Ok(figures)
}

/// The configuration of another node.
fn beside(config: &Config, name: &str) -> Config {
    let mut config = config.clone();
    config.node.data.push(name);
    // The address space of one process has no room for three nodes of the default size.
    config.agents.max = AgentsMax::Count(1_000);
    config
}

/// A node with a protection, and the node without.
struct Pair<'a> {
    mode: &'static str,
    rig: &'a Rig,
    plain: &'a Rig,
}

impl Pair<'_> {
    async fn measure(&self, time: Duration) -> Result<Vec<Figure>, BenchError> {
        let mode = self.mode;
        let [(_, mut with), (_, mut without)] = self.run(SINGLE, time).await?;
        let mut request = Figure::of_times(format!("{mode}: request and reply, 200 B"), &mut with)
            .beside(WITHOUT, without.quantile(0.5));
        let is_isolated = self.rig.node().app.config.isolation == Isolation::Process;
        request.target = is_isolated.then(|| Target::AtMost(without.quantile(0.5) + COST_MAX));
        let [(many, _), (many_without, _)] = self.run(MANY, time).await?;
        let [(durable, _), (durable_without, _)] = self.run(DURABLE, time).await?;
        let mut figures = vec![
            request,
            Figure::new(
                format!("{mode}: messages, 64 in flight"),
                "messages/s",
                2.0 * many,
            )
            .beside(WITHOUT, 2.0 * many_without),
            Figure::new(
                format!("{mode}: durable messages, 512 in flight"),
                "messages/s",
                durable,
            )
            .beside(WITHOUT, durable_without),
        ];
        let (mut starts, memory) = self.tenants(self.rig).await?;
        let (mut starts_without, memory_without) = self.tenants(self.plain).await?;
        let name = format!("{mode}: a tenant's first agent, to its reply");
        figures.push(
            Figure::of_times(name, &mut starts).beside(WITHOUT, starts_without.quantile(0.5)),
        );
        if is_isolated {
            let name = format!("{mode}: memory of a tenant with one agent");
            figures.push(Figure::new(name, "KiB", memory).beside(WITHOUT, memory_without));
        }
        Ok(figures)
    }

    /// Requests per second and their latencies, with the protection and without.
    async fn run(&self, traffic: Traffic, time: Duration) -> Result<[(f64, Times); 2], BenchError> {
        let tenant = format!("{}-{}", self.prefix(), traffic.in_flight);
        let with = Load::on(self.rig, &tenant, traffic.agents).await?;
        let without = Load::on(self.plain, &tenant, traffic.agents).await?;
        let mut results = [(); 2].map(|()| (Vec::new(), Times::default()));
        for _ in 0..TURNS {
            for (load, (rates, all)) in [&with, &without].into_iter().zip(&mut results) {
                let (rate, times) = load
                    .run(traffic.in_flight, traffic.delivery, time / (2 * TURNS))
                    .await?;
                rates.push(rate);
                all.append(times);
            }
        }
        Ok(results.map(|(rates, times)| (middle(rates), times)))
    }

    /// Keeps the tenants of two pairs apart on the node that they share.
    fn prefix(&self) -> String {
        self.mode.replace(' ', "-")
    }

    /// The times from a deployment in a new tenant to its first reply, and the private memory of such a tenant in KiB.
    async fn tenants(&self, rig: &Rig) -> Result<(Times, f64), BenchError> {
        let (mut times, mut workers) = (Times::default(), 0.0);
        let before = private_kib(std::process::id())?;
        for number in 0..TENANTS {
            let (tenant, begun) = (format!("{}-new-{number}", self.prefix()), Instant::now());
            for echo in rig.echoes(&tenant, 1).await? {
                rig.client()
                    .ask(&echo, &content(200), Delivery::AtMostOnce)
                    .await?;
            }
            times.add(begun.elapsed());
            workers += rig
                .node()
                .app
                .wasm
                .worker(&tenant)
                .map_or(Ok(0.0), private_kib)?;
        }
        let node = (private_kib(std::process::id())? - before).max(0.0);
        Ok((times, (node + workers) / TENANTS as f64))
    }
}

/// The resident memory of a process without that of files, which all processes of this binary share.
fn private_kib(process: u32) -> Result<f64, BenchError> {
    let path = Path::new("/proc").join(process.to_string()).join("status");
    let status = fs::read_to_string(path).map_err(BenchError::Limit)?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    kib.ok_or_else(|| BenchError::Limit(io::Error::other("the system reports no resident memory")))
}
