//! Calls between agents, timers and topics.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, SystemTime},
};

use caxton_actors::{
    envelope::{Delivery, Performative},
    gateway::{AgentPort, Channel, Gateway},
    new_message::NewMessage,
    ports::unix_ms,
};
use caxton_capabilities::{Principal, Topic};
use caxton_config::Config;
use tokio::time::{Instant, sleep};

use super::{
    BenchError,
    durable::BareLog,
    figure::{Figure, Target, Times},
    rig::{Rig, address, content},
};

/// Requests between two measurements of the limit.
const TURN: usize = 100;
const PENDING: usize = 100_000;
/// Timers that one reaction sets, within its host calls.
const SET_AT_ONCE: usize = 5_000;
/// The delay of a timer whose lateness is measured: its reaction is committed long before.
const DELAY_MS: u64 = 20;
const SUBSCRIBERS: usize = 1_000;
/// How long the subscribers may take. A machine that needs longer is too busy for a measurement.
const HANDLED_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn measure(
    rig: &Rig,
    config: &Config,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let log = BareLog::open(config.node.data.as_ref()).await?;
    let script = address("bench", "script")?;
    let more_timers = |deployment: &mut caxton_actors::registry::Deployment| {
        deployment
            .limits
            .insert("timers".to_owned(), 2 * PENDING as u64);
    };
    rig.deploy_with(None, &script, "script", more_timers)
        .await?;
    let script = Principal::Agent(script);
    let mut figures = asks(rig, &log, time).await?;
    figures.push(lateness(rig, &script, &log, time).await?);
    figures.extend(publications(rig, &script, time).await?);
    Ok(figures)
}

/// A request to an agent that asks another one and replies.
async fn asks(rig: &Rig, log: &BareLog, time: Duration) -> Result<Vec<Figure>, BenchError> {
    let (relay, echo) = (address("bench", "relay")?, address("bench", "echo")?);
    rig.deploy(&echo, "echo").await?;
    rig.deploy(&relay, "relay").await?;
    let (relay, echo) = (Principal::Agent(relay), Principal::Agent(echo));
    let (client, content) = (rig.client(), content(200));
    let [mut asked, mut direct, mut durable, mut commits] = [(); 4].map(|()| Times::default());
    let until = Instant::now() + time;
    while Instant::now() < until {
        for (to, times) in [(&relay, &mut asked), (&echo, &mut direct)] {
            for _ in 0..TURN {
                times.add(client.ask(to, &content, Delivery::AtMostOnce).await?);
            }
        }
    }
    let until = Instant::now() + time;
    while Instant::now() < until {
        let begun = Instant::now();
        for _ in 0..TURN / 10 {
            durable.add(client.ask(&relay, &content, Delivery::AtLeastOnce).await?);
        }
        commits.append(log.run(1, begun.elapsed() / 4).await?.1);
    }
    Ok(vec![
        Figure::of_times("an agent asks another and replies, 200 B", &mut asked)
            .beside("two requests without a call", 2.0 * direct.quantile(0.5))
            .held_to(Target::AtMost(25.0)),
        // The request, the call, its reply, and the asking reaction.
        Figure::of_times("the same, durable", &mut durable)
            .beside("four flushes of a log", 4.0 * commits.quantile(0.5)),
    ])
}

/// The time from when a timer is due until its reaction is committed.
async fn lateness(
    rig: &Rig,
    script: &Principal,
    log: &BareLog,
    time: Duration,
) -> Result<Figure, BenchError> {
    let (app, client) = (&rig.node().app, rig.client());
    let run = async |text: String| {
        client
            .ask(script, &text.into_bytes().into(), Delivery::AtMostOnce)
            .await
    };
    for part in 0..PENDING / SET_AT_ONCE {
        run(format!("many {SET_AT_ONCE} 86400000 {part}- quiet")).await?;
    }
    let tenant = address("bench", "script")?.tenant;
    let mut fired = app
        .tree
        .gateway
        .listen(Channel::Topic(tenant, topic("fired")?));
    let [mut late, mut woken, mut commits] = [(); 3].map(|()| Times::default());
    let since = |ms| {
        let due = SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
        app.environment
            .now()
            .duration_since(due)
            .unwrap_or_default()
    };
    let until = Instant::now() + time;
    while Instant::now() < until {
        let due_ms = unix_ms(app.environment.now()) + DELAY_MS;
        run(format!("at {due_ms} probe publish fired now")).await?;
        let received = tokio::time::timeout(HANDLED_WITHIN, fired.recv()).await;
        received
            .map_err(|_elapsed| too_slow())?
            .map_err(|lagged| BenchError::Answer(lagged.to_string()))?;
        late.add(since(due_ms));
        let (begun, delay) = (Instant::now(), Duration::from_millis(DELAY_MS));
        sleep(delay).await;
        woken.add(begun.elapsed().saturating_sub(delay));
        commits.append(log.run(1, delay / 10).await?.1);
    }
    let limit = woken.quantile(0.5) + 2.0 * commits.quantile(0.5);
    Ok(
        Figure::of_times("lateness of a timer's reaction, 100,000 pending", &mut late)
            .beside("that of a sleep, and two flushes of a log", limit),
    )
}

/// The time from a request to the publisher until all subscribers have handled their copies.
async fn publications(
    rig: &Rig,
    script: &Principal,
    time: Duration,
) -> Result<Vec<Figure>, BenchError> {
    let (gateway, client, news) = (&rig.node().app.tree.gateway, rig.client(), topic("news")?);
    let mut ports = Vec::with_capacity(SUBSCRIBERS);
    for number in 0..SUBSCRIBERS {
        let agent = address("bench", &format!("reader-{number}"))?;
        rig.deploy_with(None, &agent, "script", |deployment| {
            deployment.triggers.topics.insert(news.clone());
        })
        .await?;
        ports.extend(gateway.routes().get(&agent));
    }
    // A script that has no effect.
    let content: Arc<[u8]> = format!("say {}", "x".repeat(196)).into_bytes().into();
    let command: Arc<[u8]> = [b"publish news ", &*content].concat().into();
    let (mut figures, mut rounds) = (Vec::new(), 0);
    for (name, delivery) in [
        (
            "a publication to 1,000 subscribers, 200 B",
            Delivery::AtMostOnce,
        ),
        ("the same publication, durable", Delivery::AtLeastOnce),
    ] {
        let (mut published, mut sent) = (Times::default(), Times::default());
        let message = NewMessage {
            delivery: Some(delivery),
            ..NewMessage::new(
                client.operator.clone(),
                Principal::Node,
                Performative::Inform,
                content.clone(),
            )
        };
        let until = Instant::now() + time;
        while Instant::now() < until {
            let begun = Instant::now();
            client.ask(script, &command, delivery).await?;
            published.add(handled(&ports, rounds + 1, begun).await?);
            let begun = Instant::now();
            send_to_each(gateway, &ports, &message).await?;
            sent.add(handled(&ports, rounds + 2, begun).await?);
            rounds += 2;
        }
        figures.push(
            Figure::of_times(name, &mut published)
                .beside("1,000 messages of an operator", sent.quantile(0.5)),
        );
    }
    Ok(figures)
}

async fn send_to_each(
    gateway: &Gateway,
    ports: &[Arc<AgentPort>],
    message: &NewMessage,
) -> Result<(), BenchError> {
    let sent = ports.iter().map(|port| {
        let receiver = Principal::Agent(port.address.clone());
        gateway.send(NewMessage {
            receiver,
            ..message.clone()
        })
    });
    let refusal = futures_util::future::join_all(sent)
        .await
        .into_iter()
        .find_map(Result::err);
    refusal.map_or(Ok(()), |refusal| {
        Err(BenchError::Answer(refusal.to_string()))
    })
}

/// The time from `begun` until each agent has handled `count` messages.
async fn handled(
    ports: &[Arc<AgentPort>],
    count: u64,
    begun: Instant,
) -> Result<Duration, BenchError> {
    for port in ports {
        while port.status.handled.load(Ordering::Relaxed) < count {
            if begun.elapsed() > HANDLED_WITHIN {
                return Err(too_slow());
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(begun.elapsed())
}

fn topic(name: &str) -> Result<Topic, BenchError> {
    name.parse::<Topic>()
        .map_err(|error| BenchError::Demo(error.to_string()))
}

fn too_slow() -> BenchError {
    BenchError::Answer("a message was not handled within a minute".to_owned())
}
