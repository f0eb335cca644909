//! `kill -9` at random moments under load: acknowledged messages are in the store's export with their sequence numbers,
//! and are handled exactly once.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::Result;
use caxton_api::{
    paths,
    types::{SendMessage, Sent},
};
use caxton_cli::client::{Client, Request};
use caxton_cluster_tests::{Home, operator::Operator};
use caxton_testing::rounds;
use futures_util::future::{join_all, join3};
use serde_json::Value;
use tokio::sync::watch::Sender;

use crate::binary;

/// In every second round, the acknowledged messages and changes of an agent that the kill waits for. The other rounds can end
/// before the first acknowledgement, and on a busy machine all of them would.
const MESSAGES_MIN: u64 = 22;
const CHANGES_MIN: u64 = 3;
/// Concurrent senders.
const SENDERS: u32 = 8;

/// A small random generator, so that `CAXTON_SEED` repeats a run.
struct Seeded(u64);

impl Seeded {
    fn below(&mut self, bound: u64) -> u64 {
        // xorshift64* (Vigna, 2016).
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) % bound
    }
}

/// The acknowledged changes: ids of messages and addresses of agents, with their sequence numbers.
#[derive(Default)]
struct Acknowledged {
    /// Names of tallies.
    names: BTreeSet<String>,
    /// Messages and agents, with the last sequence number that was acknowledged for each.
    numbers: BTreeMap<String, u64>,
    /// All sequence numbers.
    all: BTreeSet<u64>,
    /// The highest sequence number of the earlier rounds.
    before: u64,
}

impl Acknowledged {
    fn record(&mut self, thing: String, number: u64) {
        assert!(
            number > self.before,
            "{thing}: sequence number {number} was used before the kill"
        );
        assert!(
            self.all.insert(number),
            "{thing}: sequence number {number} was used twice"
        );
        let last = self.numbers.entry(thing).or_default();
        *last = number.max(*last);
    }

    fn end_of_round(&mut self) {
        self.before = self.all.last().copied().unwrap_or_default();
    }

    /// Checks that the export has each message and agent, with the acknowledged sequence number or a later one.
    fn check(&self, export: &str) -> Result<()> {
        let rows: Vec<Value> = export
            .lines()
            .map(serde_json::from_str)
            .collect::<Result<_, _>>()?;
        let store = rows.first().unwrap();
        assert_eq!(store["kind"], "Store", "{store}");
        let next = store["next_sequence"].as_u64().unwrap();
        assert!(next > self.before, "{next} after {}", self.before);
        let of = |row: &Value| {
            let name = row
                .get("address")
                .unwrap_or(&row["id"])
                .as_str()?
                .to_owned();
            Some((name, row["sequence"].as_u64()?))
        };
        let found: BTreeMap<String, u64> = rows.iter().filter_map(of).collect();
        for (thing, acknowledged) in &self.numbers {
            let found = found.get(thing).copied();
            assert!(
                found.is_some_and(|found| (*acknowledged..next).contains(&found)),
                "{thing} was acknowledged as {acknowledged} and is {found:?}"
            );
        }
        Ok(())
    }
}

/// Stops and starts an agent until the node is gone; returns the acknowledged sequence numbers.
async fn changer(client: Client, progress: &Sender<u64>) -> Vec<(String, u64)> {
    let operator = Operator { client };
    let mut acknowledged = Vec::new();
    for path in [paths::AGENT_STOP, paths::AGENT_START].into_iter().cycle() {
        match operator.control(path, "bystander").await {
            Ok(agent) => {
                let number = agent.get("sequence").and_then(Value::as_u64).unwrap();
                acknowledged.push(("default/bystander".to_owned(), number));
                progress.send_modify(|count| *count += 1);
            }
            Err(_gone) => break,
        }
    }
    acknowledged
}

/// Sends tallies under unique names until the node is gone; returns the name, id and sequence number of each that was
/// acknowledged.
async fn sender(
    client: Client,
    round: u64,
    number: u32,
    progress: &Sender<u64>,
) -> Vec<(String, String, u64)> {
    let mut acknowledged = Vec::new();
    for count in 0_u32.. {
        let name = format!("r{round}-s{number}-{count}");
        let message = SendMessage {
            to: "tally".to_owned(),
            content: Some(name.clone()),
            ..SendMessage::default()
        };
        let request = Request::new("POST".parse().unwrap(), paths::MESSAGES)
            .header_if("idempotency-key", Some(name.clone()))
            .json(&message)
            .unwrap()
            .timeout(Duration::from_secs(10));
        match client.call::<Sent>(request).await {
            Ok(sent) => {
                let number = sent
                    .sequence
                    .expect("a durable message has a sequence number");
                acknowledged.push((name, sent.message, number));
                progress.send_modify(|count| *count += 1);
            }
            Err(_gone_or_busy) => return acknowledged,
        }
    }
    acknowledged
}

async fn until_acknowledged(progress: &Sender<u64>, count: u64) {
    let mut progress = progress.subscribe();
    let reached = progress.wait_for(|acknowledged| *acknowledged >= count);
    let reached = tokio::time::timeout(Duration::from_secs(60), reached).await;
    assert!(reached.is_ok(), "the node acknowledges too little");
}

/// No loss in n kills bounds the rate of losses below 3/n with 95 % confidence.
#[test]
fn acknowledged_messages_survive_kills_and_are_handled_once() -> Result<()> {
    let (seed, kills) = (rounds::seed().unwrap_or(20_261_121), rounds::kills());
    println!("CAXTON_SEED={seed}");
    let mut random = Seeded(seed);
    let home = Home::new(binary())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut acknowledged = Acknowledged::default();
    for round in 0..kills {
        let node = home.start_node(&[])?;
        if round == 0 {
            home.run(["agent", "deploy", "demo:tally"])?.expect(0)?;
            let bystander = ["agent", "deploy", "demo:echo", "--name", "bystander"];
            home.run(bystander)?.expect(0)?;
        }
        let after = Duration::from_millis(20 + random.below(250));
        let client = home.client()?;
        let (messages, changes) = (Sender::new(0), Sender::new(0));
        let sent = runtime.block_on(async {
            let senders =
                (0..SENDERS).map(|number| sender(client.clone(), round, number, &messages));
            let kill = async {
                if round % 2 == 0 {
                    until_acknowledged(&messages, MESSAGES_MIN).await;
                    until_acknowledged(&changes, CHANGES_MIN).await;
                }
                tokio::time::sleep(after).await;
                node.kill().unwrap();
            };
            join3(join_all(senders), changer(client.clone(), &changes), kill).await
        });
        let (sent, changed, ()) = sent;
        for (name, message, number) in sent.into_iter().flatten() {
            acknowledged.names.insert(name);
            acknowledged.record(message, number);
        }
        for (agent, number) in changed {
            acknowledged.record(agent, number);
        }
        acknowledged.end_of_round();
    }
    assert!(
        acknowledged.names.len() as u64 > 10 * kills,
        "only {} messages were acknowledged",
        acknowledged.names.len()
    );
    let changes = acknowledged.all.len() - acknowledged.names.len();
    assert!(changes as u64 > kills, "only {changes} changes of an agent");
    acknowledged.check(&home.run(["store", "export"])?.expect(0)?.text())?;
    let acknowledged = acknowledged.names;

    let _node = home.start_node(&[])?;
    let mut counted = BTreeMap::new();
    for round in 0..kills {
        // A durable query is handled after all messages that were accepted before it.
        let prefix = format!("r{round}-");
        let query = [
            "message",
            "send",
            "--to",
            "tally",
            "--performative",
            "query",
            "--content",
            prefix.as_str(),
            "--delivery",
            "at-least-once",
            "--wait",
            "--timeout",
            "60s",
        ];
        for line in home.run(query)?.expect(0)?.text().lines() {
            let (count, name) = line.split_once(' ').unwrap();
            counted.insert(name.to_owned(), count.to_owned());
        }
    }
    let lost: Vec<_> = acknowledged
        .iter()
        .filter(|name| !counted.contains_key(*name))
        .collect();
    assert!(
        lost.is_empty(),
        "{} of {} acknowledged messages were lost: {lost:?}",
        lost.len(),
        acknowledged.len()
    );
    let twice: Vec<_> = counted.iter().filter(|(_, count)| *count != "1").collect();
    assert!(twice.is_empty(), "handled more than once: {twice:?}");
    println!(
        "{} acknowledged, {} handled, {changes} changes of an agent, {kills} kills",
        acknowledged.len(),
        counted.len()
    );
    Ok(())
}
