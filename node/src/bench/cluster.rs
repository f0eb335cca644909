//! Messages on one node and between two, which run in this process and use real certificates over loopback. Each figure has
//! the same work without agents beside it: entries of a bare log, or calls and messages of the bare mesh.

use std::{sync::Arc, time::Duration};

use caxton_actors::envelope::Delivery;
use caxton_capabilities::{Name, Principal};
use caxton_cluster::{member_service::TIME, start::Cluster};
use caxton_config::{AgentsMax, Config};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    BenchError, durable,
    figure::{Figure, Target, Times},
    rig::{Client, Rig, content},
    throughput::{Load, middle, per_second},
};

/// Requests between two measurements of the others.
const TURN: usize = 100;
/// Bytes of a message.
const BYTES: usize = 200;
/// Requests in flight, and the agents that share them.
const IN_FLIGHT: (usize, usize) = (256, 16);
/// The most agents on the second node.
const AGENTS_MAX: usize = 300;
/// A kind of lane that no node serves: the other node refuses its messages at once.
const UNSERVED: u16 = 0;
/// Alternations of messages between the nodes, on a bare lane and on one node.
const TURNS: u32 = 3;
/// The targets of a request to another node: its latency in microseconds, and as a multiple of a bare call.
const MICROS_MAX: f64 = 150.0;
const RATIO_MAX: f64 = 2.0;
/// How long the first node may take to learn of the agents of the second one.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
/// Timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Measures durable messages on the node of `first`, and then requests to agents on a second one, which joins it.
pub(super) async fn measure(
    first: &Rig,
    config: &Config,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let Some(cluster) = first.node().app.cluster.clone() else {
        return Err(BenchError::Demo("the node has no cluster".to_owned()));
    };
    let mut figures = durable::measure(first, time).await?;
    let second = Rig::start(joining(config, &cluster, "node-2")?).await?;
    let measured = between(first, &second, &cluster, time).await;
    second.stop().await;
    figures.extend(measured?);
    Ok(figures)
}

/// The configuration of a node that joins the first one.
pub(super) fn joining(
    config: &Config,
    cluster: &Cluster,
    name: &str,
) -> Result<Config, BenchError> {
    let mut config = config.clone();
    config.node.name = name
        .parse::<Name>()
        .map_err(|error| BenchError::Demo(format!("{name}: {error}")))?;
    config.node.data.push(name);
    // The address space of one process has no room for two nodes with 10,000 agents.
    config.agents.max = AgentsMax::Count(AGENTS_MAX);
    config.mesh.join.0 = vec![cluster.mesh.advertised().to_string()];
    Ok(config)
}

async fn between(
    first: &Rig,
    second: &Rig,
    cluster: &Cluster,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let (client, content) = (first.client(), content(BYTES));
    let near = first.echoes("near", 1).await?;
    let far = second.echoes("far", 1).await?;
    let (Some(near), Some(far)) = (near.first(), far.first()) else {
        return Ok(Vec::new());
    };
    found(&client, far, &content).await?;
    let peer: Arc<str> = second.node().app.about.name.as_str().into();
    let lane = cluster.mesh.lane(&peer, UNSERVED);
    let lane = lane.map_err(|error| BenchError::Demo(error.to_string()))?;
    let [mut calls, mut lanes, mut remote, mut local] = [(); 4].map(|()| Times::default());
    let until = Instant::now() + time;
    while Instant::now() < until {
        for _ in 0..TURN {
            let begun = Instant::now();
            let _time = cluster.mesh.call(&peer, TIME, (), CALL_TIMEOUT).await;
            calls.add(begun.elapsed());
        }
        for _ in 0..TURN {
            let begun = Instant::now();
            let _refused = lane.send(content.to_vec()).await;
            lanes.add(begun.elapsed());
        }
        for _ in 0..TURN {
            remote.add(client.ask(far, &content, Delivery::AtMostOnce).await?);
        }
        for _ in 0..TURN {
            local.add(client.ask(near, &content, Delivery::AtMostOnce).await?);
        }
    }
    let call = calls.quantile(0.5);
    let mut figures = vec![
        Figure::of_times("request and reply to another node, 200 B", &mut remote)
            .beside("a call of the bare mesh", call)
            .held_to(Target::AtMost(MICROS_MAX.min(RATIO_MAX * call))),
        Figure::of_times("  a call of the bare mesh, 200 B", &mut calls),
        Figure::of_times("  a message on a lane and its answer, 200 B", &mut lanes),
        Figure::of_times("  request and reply on one node, 200 B", &mut local),
    ];
    figures.extend(rates(first, second, cluster, time).await?);
    Ok(figures)
}

/// Waits until an agent of the second node can be reached.
pub(super) async fn found(
    client: &Client,
    agent: &Principal,
    content: &Arc<[u8]>,
) -> Result<(), BenchError> {
    let deadline = Instant::now() + FOUND_WITHIN;
    loop {
        match client.ask(agent, content, Delivery::AtMostOnce).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_not_yet) => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Messages per second between the nodes, on a bare lane between them and on one of them.
async fn rates(
    first: &Rig,
    second: &Rig,
    cluster: &Cluster,
    time: Duration,
) -> Result<[Figure; 4], BenchError> {
    let (in_flight, agents) = IN_FLIGHT;
    let far = Load {
        client: first.client(),
        echoes: second.echoes("far-many", agents).await?,
        content: content(BYTES),
    };
    for echo in &far.echoes {
        found(&far.client, echo, &far.content).await?;
    }
    let near = Load::on(first, "near-many", agents).await?;
    let peer: Arc<str> = second.node().app.about.name.as_str().into();
    let [mut remote, mut bare, mut local] = [(); 3].map(|()| Vec::new());
    let mut times = Times::default();
    let turn = time / TURNS;
    for _ in 0..TURNS {
        let (rate, answered) = far.run(in_flight, Delivery::AtMostOnce, turn).await?;
        remote.push(2.0 * rate); // A request and its reply.
        times.append(answered);
        bare.push(lane_rate(cluster, &peer, turn).await?);
        let (rate, _) = near.run(in_flight, Delivery::AtMostOnce, turn).await?;
        local.push(2.0 * rate);
    }
    let (remote, bare, local) = (middle(remote), middle(bare), middle(local));
    let unit = "messages/s";
    Ok([
        Figure::new("messages between two nodes, 256 in flight", unit, remote)
            .beside("messages on a bare lane, 256 in flight", bare)
            .held_to(Target::AtLeast(100_000.0)),
        Figure::of_times(
            "  request and reply to another node, 256 in flight",
            &mut times,
        ),
        Figure::new("  messages on a bare lane, 256 in flight", unit, bare),
        Figure::new("  messages on one node, 256 in flight", unit, local),
    ])
}

/// Answered messages per second on a lane that carries no agents' messages.
async fn lane_rate(cluster: &Cluster, peer: &Arc<str>, time: Duration) -> Result<f64, BenchError> {
    let lane = cluster.mesh.lane(peer, UNSERVED);
    let lane = Arc::new(lane.map_err(|error| BenchError::Demo(error.to_string()))?);
    let begun = Instant::now();
    let until = begun + time;
    let mut senders = JoinSet::new();
    for _ in 0..IN_FLIGHT.0 {
        let (lane, content) = (Arc::clone(&lane), content(BYTES));
        senders.spawn(async move {
            let mut count = 0;
            while Instant::now() < until {
                let _refused = lane.send(content.to_vec()).await;
                count += 1;
            }
            count
        });
    }
    let mut all = 0_usize;
    while let Some(count) = senders.join_next().await {
        all += count?;
    }
    let rate = per_second(all, begun.elapsed());
    // A lane that ended answers at once.
    match lane.ended() {
        Some(end) => Err(BenchError::Demo(end.to_string())),
        None => Ok(rate),
    }
}
