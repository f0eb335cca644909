//! The part `deployments`: creates many agents of one program on three node processes, through the API of the first.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use caxton_api::{paths, types::Deployment};
use tokio::{task::JoinSet, time::Instant};

use super::{api::Server, cannot};
use crate::{
    commands::child::Node,
    context::DEFAULT_TENANT,
    error::CliError,
    node::{Figure, Target},
};

const IN_FLIGHT: usize = 48;
/// The first and the last of this many shares of the agents are compared.
const SHARES: usize = 10;
/// The target, in deployments a second.
const RATE_MIN: f64 = 500.0;

pub(super) async fn measure(count: usize) -> Result<Vec<Figure>, CliError> {
    let settings = [
        (
            "CAXTON_SECURITY_REQUIRE_SIGNED_DEPLOYMENT",
            "false".to_owned(),
        ),
        // The first connections wait until all have shaken hands.
        ("CAXTON_API_HEADER_TIMEOUT", "60s".to_owned()),
    ];
    let nodes = Node::start_with(&["bench", "bench-2", "bench-3"], &settings).await?;
    let mut ended = Vec::new();
    if let Some(first) = nodes.first() {
        let server = Arc::new(Server::new(&first.target()?)?);
        // They create the partitions, and each node compiles the program.
        deploy(&server, "first", count.min(IN_FLIGHT), 1).await?;
        ended = deploy(&server, "echo", count, IN_FLIGHT).await?;
    }
    for node in nodes {
        node.kill().await?;
    }
    let until = |done: usize| ended.get(done.wrapping_sub(1)).copied().unwrap_or(0.0);
    let rate = |from: usize, to: usize| (to - from) as f64 / (until(to) - until(from));
    let share = count.div_ceil(SHARES);
    let name = format!("deploying {count} agents on three nodes, {IN_FLIGHT} in flight");
    Ok(vec![
        Figure::new(name, "s", until(count)).held_to(Target::AtMost(count as f64 / RATE_MIN)),
        Figure::new("  the last tenth", "agents/s", rate(count - share, count))
            .beside("the first tenth", rate(0, share)),
    ])
}

/// Creates `count` agents. Returns the seconds until each deployment had ended, in ascending order.
async fn deploy(
    server: &Arc<Server>,
    prefix: &'static str,
    count: usize,
    in_flight: usize,
) -> Result<Vec<f64>, CliError> {
    let mut connections = Vec::new();
    for _ in 0..in_flight.min(count) {
        connections.push(server.connect().await?);
    }
    let (begun, next, mut clients) = (
        Instant::now(),
        Arc::new(AtomicUsize::new(0)),
        JoinSet::new(),
    );
    for mut connection in connections {
        let (server, next) = (Arc::clone(server), Arc::clone(&next));
        clients.spawn(async move {
            let deployment = Deployment {
                program: "demo:echo".to_owned(),
                ..Deployment::default()
            };
            let mut ended = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok::<_, CliError>(ended);
                }
                let path = paths::fill(
                    paths::AGENT,
                    &[DEFAULT_TENANT, &format!("{prefix}-{number}")],
                );
                connection
                    .ask(&server.with_body("PUT", &path, &deployment)?)
                    .await?;
                ended.push(begun.elapsed().as_secs_f64());
            }
        });
    }
    let mut all = Vec::new();
    while let Some(ended) = clients.join_next().await {
        all.extend(ended.map_err(|error| cannot("the measurement failed", &error))??);
    }
    all.sort_by(f64::total_cmp);
    Ok(all)
}
