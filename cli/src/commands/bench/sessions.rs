//! Sessions of remote agents. The devices are tasks of this process; the node, and a bare QUIC server beside it, are processes.

mod processes;

use std::{net::UdpSocket, sync::Arc, time::Duration};

use caxton_api::{
    paths,
    types::{EnrollmentToken, Incident, NewEnrollmentToken, Session},
};
use caxton_pki::{MlDsa87Key, SharedSigner, TrustBundle, pem};
use caxton_remote::{
    bare,
    device::{Applicant, Credentials, Link, SharedSocket},
    protocol::{CloseCode, EnrollToken, Hello, Posture, line},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::join, stream};
use reqwest::Method;
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use super::{cannot, deploy_and_ask, millis, quantile};
use crate::{
    client::{Client, Request},
    commands::child::Node,
    error::CliError,
    node::{Figure, Target},
    render::progress::Progress,
};
pub(crate) use processes::{BARE_SERVER, bare_server};
use processes::{Bare, Process};

const AT_ONCE: usize = 8;
/// Sessions on one socket of this process.
const PER_SOCKET: usize = 250;
const NODES: [&str; 3] = ["bench-1", "bench-2", "bench-3"];
const REVOCATIONS_MAX: usize = 100;
/// Measurements of one kind before the other has its turn.
const TURN: usize = 100;
/// Invalid packets in each millisecond of the flood.
const FLOOD_PER_MS: usize = 20;

fn failed(error: impl std::fmt::Display) -> CliError {
    cannot(
        "the measurement failed",
        &std::io::Error::other(error.to_string()),
    )
}

fn figure(name: &str, unit: &'static str, values: &mut [f64]) -> Figure {
    Figure {
        p99: Some(quantile(values, 0.99)),
        ..Figure::new(name, unit, quantile(values, 0.5))
    }
}

/// A figure whose target is a multiple of its limit.
fn within(figure: Figure, times: f64, name: &'static str, limit: f64) -> Figure {
    figure
        .beside(name, limit)
        .held_to(Target::AtMost(times * limit))
}

/// Enrols `count` devices at a node.
async fn enroll(node: &Node, count: usize) -> Result<Vec<Credentials>, CliError> {
    let new = NewEnrollmentToken {
        name: "bench".to_owned(),
        max_uses: Some(count as u64),
        ..NewEnrollmentToken::default()
    };
    let created: EnrollmentToken = node
        .client()?
        .call(Request::new(Method::POST, paths::ENROLLMENT_TOKENS).json(&new)?)
        .await?;
    let (token, gateways): (EnrollToken, _) = (
        created.token.unwrap_or_default().parse().map_err(failed)?,
        node.gateways(),
    );
    let (token, gateways, bundle) = (&token, &gateways, &std::sync::OnceLock::new());
    let enroll = |number: usize| async move {
        let (key, name) = (
            SharedSigner::new(MlDsa87Key::generate().map_err(failed)?),
            format!("device-{number}").parse().map_err(failed)?,
        );
        let granted = Applicant {
            key: &key,
            gateways,
        }
        .enroll(token, name)
        .await?;
        let bundle = bundle
            .get_or_init(|| TrustBundle::from_pem(&granted.trust).map(Arc::new))
            .as_ref()
            .map_err(failed)?;
        Ok::<_, CliError>(Credentials::new(
            pem::decode_certificates(&granted.chain).map_err(failed)?,
            key,
            Arc::clone(bundle),
        ))
    };
    stream::iter(0..count)
        .map(enroll)
        .buffered(AT_ONCE)
        .try_collect()
        .await
}

async fn connect(
    device: &Credentials,
    node: &Node,
    trust: Option<String>,
) -> Result<Link, CliError> {
    Ok(device
        .connect(
            &node.gateways(),
            Hello {
                trust,
                ..Hello::default()
            },
        )
        .await?)
}

pub(super) async fn measure(
    progress: &Progress,
    count: usize,
    time: Duration,
) -> Result<Vec<Figure>, CliError> {
    // The default, unless the run is to be short.
    let heartbeat = (time * 4)
        .clamp(Duration::from_secs(1), Duration::from_secs(10))
        .as_secs();
    let variables = [
        ("CAXTON_REMOTE_HEARTBEAT_INTERVAL", format!("{heartbeat}s")),
        ("CAXTON_REMOTE_CONNECTIONS_PER_S", "1000000".to_owned()),
        ("CAXTON_REMOTE_SESSIONS_MAX", (count + AT_ONCE).to_string()),
    ];
    progress.step(&format!("  enrolling {count} devices …"));
    let (node, bare) = (
        Node::start_with(&["bench"], &variables)
            .await?
            .pop()
            .ok_or_else(|| failed("no node"))?,
        Bare::start().await?,
    );
    let measured = async {
        let devices = enroll(&node, count).await?;
        progress.step("  measuring sessions …");
        let mut figures = many(&node, &bare, &devices, Duration::from_secs(heartbeat)).await?;
        if let Some(device) = devices.first() {
            figures.extend(
                one(
                    &node,
                    &bare,
                    device,
                    time.min(Duration::from_secs(heartbeat)),
                )
                .await?,
            );
        }
        Ok::<_, CliError>(figures)
    };
    let measured = measured.await;
    node.stop().await?;
    let mut figures = measured?;
    progress.step("  revoking on 3 nodes …");
    let mut nodes = Node::start_with(&NODES, &variables).await?;
    let revoked = revocations(&nodes, count.min(REVOCATIONS_MAX)).await;
    while let Some(node) = nodes.pop() {
        node.stop().await?;
    }
    figures.extend(revoked?);
    progress.done("✓ sessions");
    Ok(figures)
}

/// The time of each session's last heartbeat, from the challenge until it was verified.
async fn heartbeats(client: &Client, count: usize) -> Result<Vec<f64>, CliError> {
    let begun = Instant::now();
    let mut sessions: Vec<Session> = client.list(Request::get(paths::SESSIONS), count).await?;
    sessions.retain(|session| session.state == "active" && session.heartbeat_us.is_some());
    if sessions.len() < count {
        return Err(failed(format!(
            "only {} of {count} sessions are active",
            sessions.len()
        )));
    }
    // The list delays the heartbeats that are due meanwhile.
    let took = begun.elapsed().as_micros();
    let is_earlier = |session: &&Session| u128::from(session.heartbeat_age_us) > took;
    let is_any = sessions.iter().any(|session| is_earlier(&session));
    Ok(sessions
        .iter()
        .filter(|session| !is_any || is_earlier(session))
        .filter_map(|session| Some(session.heartbeat_us? as f64 / 1e3))
        .collect())
}

async fn many(
    node: &Node,
    bare: &Bare,
    devices: &[Credentials],
    heartbeat: Duration,
) -> Result<Vec<Figure>, CliError> {
    let (count, process, client) = (devices.len(), Process::of(node.pid()), node.client()?);
    let sockets = (0..count.div_ceil(PER_SOCKET))
        .map(|_| SharedSocket::bind())
        .collect::<Result<Vec<_>, _>>()
        .map_err(failed)?;
    let socket = |number: usize| sockets.get(number / PER_SOCKET).cloned();
    let (before, mut tasks, mut trust) = (process.memory_kib(), JoinSet::new(), None);
    // Evenly over one interval, as the heartbeats of real devices are.
    let mut pace = interval(heartbeat / u32::try_from(count).unwrap_or(u32::MAX));
    for (number, device) in devices.iter().enumerate() {
        pace.tick().await;
        let mut link = connect(&device.on(socket(number)), node, trust.take()).await?;
        trust = Some(link.welcome.update.trust_id.clone());
        tasks.spawn(async move { link.idle(&Posture::default()).await });
    }
    // Every session has had a heartbeat.
    sleep(heartbeat + heartbeat / 2).await;
    let (used, begun) = (process.cpu(), Instant::now());
    sleep(heartbeat).await;
    let cpu =
        100.0 * process.cpu().saturating_sub(used).as_secs_f64() / begun.elapsed().as_secs_f64();
    let memory = (process.memory_kib() - before).max(1.0) / count as f64;
    let mut idle = heartbeats(&client, count).await?;
    flood(&node.gateways().concat(), heartbeat + heartbeat / 4)
        .await
        .map_err(failed)?;
    let mut flooded = heartbeats(&client, count).await?;
    tasks.shutdown().await;

    let (before, mut clients) = (bare.process.memory_kib(), Vec::with_capacity(count));
    for number in 0..count {
        clients.push(
            bare::Client::connect(&bare.credentials.on(socket(number)), &bare.address).await?,
        );
    }
    let bare_memory = (bare.process.memory_kib() - before).max(1.0) / count as f64;
    let verification = bare::verification().map_err(failed)?;
    let verifying = 100.0 * count as f64 * verification.div_duration_f64(heartbeat);
    let idle_p99 = quantile(&mut idle, 0.99);
    let flooded = Figure::new(
        "  p99 of a heartbeat, 20,000 invalid packets/s",
        "ms",
        quantile(&mut flooded, 0.99),
    );
    Ok(vec![
        Figure::new(
            format!("{count} sessions: processor time of the node"),
            "% of a core",
            cpu,
        )
        .beside("verifying their signatures", verifying)
        .held_to(Target::AtMost(30.0)),
        within(
            Figure::new("  memory of a session", "KiB", memory),
            1.2,
            "a bare QUIC connection",
            bare_memory,
        ),
        figure("  heartbeat, until it is verified", "ms", &mut idle),
        Figure::new("  p99 of a heartbeat", "ms", idle_p99).held_to(Target::AtMost(50.0)),
        within(flooded, 2.0, "the same without them", idle_p99),
    ])
}

/// Sends packets of each kind that a stranger can make up: short, for unknown connections, of other versions, and false first ones.
async fn flood(gateway: &str, time: Duration) -> std::io::Result<()> {
    let (socket, until, mut pace) = (
        UdpSocket::bind("127.0.0.1:0")?,
        Instant::now() + time,
        interval(Duration::from_millis(1)),
    );
    socket.connect(gateway)?;
    // A header for version 1 with two ids of eight bytes, no token, and the length of the rest.
    let initial = [
        &[0xc3, 0, 0, 0, 1, 8][..],
        &[7; 8],
        &[8],
        &[9; 8],
        &[0, 0x44, 0x96],
        &[5; 1_174],
    ]
    .concat();
    let packets = [vec![0x40; 9], vec![0x41; 300], vec![0xc0; 1_200], initial];
    while pace.tick().await < until {
        for packet in packets.iter().cycle().take(FLOOD_PER_MS) {
            socket.send(packet)?;
        }
    }
    Ok(())
}

/// Connections and messages of one device, in turns with the bare server.
async fn one(
    node: &Node,
    bare: &Bare,
    device: &Credentials,
    time: Duration,
) -> Result<[Figure; 4], CliError> {
    deploy_and_ask(&node.client()?, "echo").await?;
    let socket = Some(SharedSocket::bind().map_err(failed)?);
    let (device, stranger, mut trust) =
        (device.on(socket.clone()), bare.credentials.on(socket), None);
    let [
        mut handshakes,
        mut sessions,
        mut connections,
        mut sends,
        mut asks,
        mut echoes,
    ] = [(); 6].map(|()| Vec::new());
    let until = Instant::now() + time;
    let (mut link, mut client) = loop {
        let begun = Instant::now();
        let client = bare::Client::connect(&stranger, &bare.address).await?;
        connections.push(millis(begun));
        let begun = Instant::now();
        bare::Client::greet_gateway(&device, &node.gateways()).await?;
        handshakes.push(millis(begun));
        let begun = Instant::now();
        let link = connect(&device, node, trust).await?;
        sessions.push(millis(begun));
        trust = Some(link.welcome.update.trust_id.clone());
        if Instant::now() > until {
            break (link, client);
        }
    };
    let request = |kind: &str, performative: &str| {
        let message =
            json!({ "to": "echo", "performative": performative, "content": "x".repeat(200) });
        line(&json!({ "type": kind, "message": message }))
    };
    // The agent does not answer a failure.
    let (send, ask) = (request("send", "failure"), request("ask", "request"));
    let until = Instant::now() + time;
    while asks.is_empty() || Instant::now() < until {
        for (request, expected, times) in [
            (&send, r#"{"type":"sent""#, &mut sends),
            (&ask, r#"{"type":"reply""#, &mut asks),
        ] {
            for _ in 0..TURN {
                let begun = Instant::now();
                let answer = link.exchange(request.clone()).await.map_err(failed)?;
                times.push(1e3 * millis(begun));
                if !answer.starts_with(expected.as_bytes()) {
                    return Err(failed(String::from_utf8_lossy(&answer)));
                }
            }
        }
        for _ in 0..TURN {
            let begun = Instant::now();
            client.echo(ask.clone()).await?;
            echoes.push(1e3 * millis(begun));
        }
    }
    link.close().await;
    Ok([
        within(
            figure(
                "connection, until the gateway's first answer",
                "ms",
                &mut handshakes,
            ),
            1.1,
            "the same with bare QUIC",
            quantile(&mut connections, 0.5),
        ),
        figure(
            "  until its session is stored and audited",
            "ms",
            &mut sessions,
        )
        .beside(
            "bare QUIC, which stores nothing",
            quantile(&mut connections, 0.5),
        ),
        within(
            figure("a device's message, until it is accepted", "µs", &mut sends),
            1.5,
            "a round trip of bare QUIC",
            quantile(&mut echoes, 0.5),
        ),
        within(
            figure("a device asks an agent, 200 B", "µs", &mut asks),
            1.5,
            "a round trip of bare QUIC",
            quantile(&mut echoes, 0.5),
        ),
    ])
}

/// Each device is connected to one node, and revoked at the next.
async fn revocations(nodes: &[Node], count: usize) -> Result<[Figure; 2], CliError> {
    let (devices, clients) = (
        enroll(nodes.first().ok_or_else(|| failed("no node"))?, count).await?,
        nodes
            .iter()
            .map(Node::client)
            .collect::<Result<Vec<_>, _>>()?,
    );
    let (mut closed, mut calls) = (Vec::new(), Vec::new());
    for ((device, node), client) in devices
        .iter()
        .zip(nodes.iter().cycle())
        .zip(clients.iter().cycle().skip(1))
    {
        let mut link = connect(device, node, None).await?;
        let request = Request::new(
            Method::POST,
            paths::fill(paths::AGENT_REVOKE, &[link.welcome.agent.agent.as_str()]),
        )
        .json(&Incident::default())?;
        let (begun, posture) = (Instant::now(), Posture::default());
        let end = async { (link.idle(&posture).await, millis(begun)) };
        let call = async {
            client
                .call_or_empty(request)
                .await
                .map(|_answer| millis(begun))
        };
        let (revoked, ended) = join(call, tokio::time::timeout(super::TIMEOUT, end)).await;
        calls.push(revoked?);
        let (end, took) = ended.map_err(failed)?;
        closed.push(
            (end.code == CloseCode::Revoked)
                .then_some(took)
                .ok_or_else(|| failed(end))?,
        );
    }
    let slow = Figure::new(
        "  p99 of a revocation, until it is closed",
        "ms",
        quantile(&mut closed, 0.99),
    )
    .held_to(Target::AtMost(1_000.0));
    let figure = figure(
        "revocation to closed connection, 3 nodes",
        "ms",
        &mut closed,
    )
    .beside(
        "its request, which all nodes confirm",
        quantile(&mut calls, 0.5),
    );
    Ok([figure, slow])
}
