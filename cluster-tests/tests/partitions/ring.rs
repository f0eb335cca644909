//! Many nodes join at once, while each agent sends durable messages to the next. Agents then move between partitions that have no
//! node in common, and the copies of both change meanwhile.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::{Context as _, Result, ensure};
use caxton_api::{codes, types::SendMessage};
use caxton_cluster_tests::{
    Home,
    operator::{Operator, durable, until},
};
use caxton_testing::rounds::few_or_all;
use futures_util::future::try_join_all;

use crate::binary;

const CLIENTS: usize = 4;

fn agent(place: usize) -> String {
    format!("s-{place}")
}

/// Repeats a request until it has a reply, as a client does while nodes are overloaded.
async fn ask(operator: &Operator, place: usize, script: &str, key: &str) -> Result<String> {
    let request = SendMessage {
        wait_ms: Some(60_000),
        ..durable(&agent(place), "request", script)
    };
    let reply = async || match operator.send(&request, Some(key)).await {
        Ok(sent) => Ok(sent.answer),
        Err(error) if error.code == codes::NOT_READY.code => Ok(None),
        Err(error) => Err(error.into()),
    };
    let reply = until("a reply", reply).await?;
    ensure!(reply.performative == "inform", "{reply:?}");
    Ok(reply.content.unwrap_or_default())
}

/// Lets each of its agents send the number of the round to the next one, and ends a round after `enough`. Returns the rounds.
async fn client(
    operator: &Operator,
    (own, agents): (usize, usize),
    enough: &AtomicBool,
) -> Result<usize> {
    let (mut round, mut is_last) = (0, false);
    while !is_last {
        (round, is_last) = (round + 1, enough.load(Ordering::Acquire));
        for place in (own..agents).step_by(CLIENTS) {
            let next = agent((place + 1) % agents);
            let script = format!("add n\nsend {next} append log {round}");
            let count = ask(operator, place, &script, &format!("{place}-{round}")).await?;
            ensure!(count.trim() == round.to_string(), "{place}: {count}");
        }
    }
    Ok(round)
}

#[tokio::test]
async fn messages_of_agents_arrive_while_many_nodes_join() -> Result<()> {
    let (size, agents) = few_or_all((5, 24), (8, 64));
    let home = Home::new(binary())?;
    let first = home.start_node(&[])?;
    let seed = first.mesh_address()?;
    let join = |count| (0..count).map(|_| home.start_node(&["--join", &seed]));
    let _others = join(2).collect::<Result<Vec<_>>>()?;
    home.run(["cluster", "status", "--wait", "healthy"])?
        .expect(0)?;
    let operator = Operator {
        client: home.client_of(Some("dev"))?,
    };
    for place in 0..agents {
        operator.run(&agent(place), "demo:script").await?;
    }

    let _joined = join(size - 3).collect::<Result<Vec<_>>>()?;
    // The starts block this runtime, and a node closes a connection that has answered no ping for 30 s.
    let operator = Operator {
        client: home.client_of(Some("dev"))?,
    };
    let enough = AtomicBool::new(false);
    let clients = (0..CLIENTS).map(|own| client(&operator, (own, agents), &enough));
    let is_spread = async || {
        let mut partitions = BTreeSet::new();
        for place in 0..agents {
            partitions.insert(operator.agent(&agent(place)).await?.partition);
        }
        Ok((partitions.len() == size).then_some(()))
    };
    let moves = async {
        until("agents in each partition", is_spread).await?;
        enough.store(true, Ordering::Release);
        Ok(())
    };
    let (rounds, ()) = tokio::try_join!(try_join_all(clients), moves)?;

    for place in 0..agents {
        let rounds = rounds.get(place % CLIENTS).context("no client")?;
        let sent: Vec<_> = (1..=*rounds).map(|round| round.to_string()).collect();
        let (next, mut attempt) = ((place + 1) % agents, 0);
        let complete = async || {
            attempt += 1;
            let log = ask(&operator, next, "get log", &format!("log-{next}-{attempt}")).await?;
            Ok((log.matches(',').count() >= sent.len()).then_some(log))
        };
        let log = until(&format!("the messages of {}", agent(place)), complete).await?;
        assert_eq!(log, sent.join(",") + ",");
    }
    assert_eq!(operator.dead_letters().await?.len(), 0);
    Ok(())
}
