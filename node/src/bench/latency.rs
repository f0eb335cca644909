//! Latency of single requests through gateway, authorization and sandbox.
//!
//! *Busy*: the next request follows at once, so that no worker thread sleeps. *Waking*: the machine was idle for two
//! milliseconds. The timer has woken a worker when the measurement begins, and tokio runs client and agent there, like
//! both ends of a channel. So no other thread has to be woken, but code and data may have left the processor's caches.

use std::time::Duration;

use caxton_actors::envelope::Delivery;
use caxton_capabilities::Principal;
use caxton_sandbox::{Instance, Message};
use tokio::time::Instant;

use super::{
    BenchError,
    figure::{Figure, Target, Times},
    limits::{Channels, message},
    rig::{Rig, content},
};

/// Requests between two measurements of the limits.
const TURN: usize = 200;
/// Idle time before a waking request.
const ASLEEP: Duration = Duration::from_millis(2);
/// The target of a waking request, as a multiple of a channel's round trip after the same idle time.
const WAKING_RATIO_MAX: f64 = 6.0;
/// Sizes of the content, with their targets.
const SIZES: [(usize, &str, Option<Target>); 2] = [
    (200, "request and reply, 200 B", Some(Target::AtMost(15.0))),
    (4_096, "request and reply, 4 KiB", None),
];

pub(super) async fn measure(rig: &Rig, time: Duration) -> Result<Vec<Figure>, BenchError> {
    let echoes = rig.echoes("bench", 1).await?;
    let Some(echo) = echoes.first() else {
        return Ok(Vec::new());
    };
    let client = rig.client();
    let channels = Channels::start(1);
    let mut figures = Vec::new();
    for (bytes, name, target) in SIZES {
        let content = content(bytes);
        let mut bare = rig.bare("echo").await?;
        let asked = message(&content);
        let (mut whole, mut engine, mut channel) =
            (Times::default(), Times::default(), Times::default());
        for _ in 0..TURN {
            client.ask(echo, &content, Delivery::AtMostOnce).await?; // Warm-up.
        }
        let until = Instant::now() + time;
        while Instant::now() < until {
            for _ in 0..TURN {
                whole.add(client.ask(echo, &content, Delivery::AtMostOnce).await?);
            }
            for _ in 0..TURN {
                engine.add(call(&mut bare, &asked).await?);
            }
            for _ in 0..TURN {
                channel.add(round_trip(&channels).await);
            }
        }
        let (engine, channel) = (engine.quantile(0.5), channel.quantile(0.5));
        let mut figure = Figure::of_times(format!("{name}, busy"), &mut whole).beside(
            "a bare wasmtime call and a channel's round trip",
            engine + channel,
        );
        figure.target = target;
        figures.push(figure);
        figures.push(Figure::new(
            format!("  a bare wasmtime call, {bytes} B"),
            "µs",
            engine,
        ));
        figures.push(Figure::new("  a channel's round trip, busy", "µs", channel));
    }
    figures.extend(waking(rig, echo, &channels, time).await?);
    Ok(figures)
}

async fn waking(
    rig: &Rig,
    echo: &Principal,
    channels: &Channels,
    time: Duration,
) -> Result<[Figure; 3], BenchError> {
    let (client, content) = (rig.client(), content(200));
    let mut bare = rig.bare("echo").await?;
    let asked = message(&content);
    let (mut whole, mut engine, mut channel) =
        (Times::default(), Times::default(), Times::default());
    let until = Instant::now() + time;
    while Instant::now() < until {
        tokio::time::sleep(ASLEEP).await;
        whole.add(client.ask(echo, &content, Delivery::AtMostOnce).await?);
        tokio::time::sleep(ASLEEP).await;
        engine.add(call(&mut bare, &asked).await?);
        tokio::time::sleep(ASLEEP).await;
        channel.add(round_trip(channels).await);
    }
    let (engine, channel) = (engine.quantile(0.5), channel.quantile(0.5));
    Ok([
        Figure::of_times("request and reply, 200 B, waking", &mut whole)
            .beside(
                "a bare wasmtime call and a channel's round trip, waking",
                engine + channel,
            )
            .held_to(Target::AtMost(WAKING_RATIO_MAX * channel)),
        Figure::new("  a bare wasmtime call, 200 B, waking", "µs", engine),
        Figure::new("  a channel's round trip, waking", "µs", channel),
    ])
}

/// Calls the program without the rest of the node.
async fn call(bare: &mut Instance, message: &Message) -> Result<Duration, BenchError> {
    let begun = Instant::now();
    let called = bare.call_bare(message).await;
    called.map_err(|fault| BenchError::Demo(fault.to_string()))?;
    Ok(begun.elapsed())
}

async fn round_trip(channels: &Channels) -> Duration {
    let begun = Instant::now();
    channels.ask(0).await;
    begun.elapsed()
}
