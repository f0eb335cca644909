//! Three node processes under the loads of `replicated`. Clients follow the hints of responses to the leaders, unless a row says
//! otherwise.

use std::{io, sync::Arc, time::Duration};

use caxton_api::{
    paths,
    types::{Deployment, MessageBatch, SendMessage, Sent},
};
use reqwest::Method;
use tokio::{task::JoinSet, time::Instant};

use super::{
    Answered, CONTENT_BYTES, Load, MANY, Measured, ONE_KEY, SINGLE, Window, gather, rate,
    resident_mib, until_all_answer,
};
use crate::{
    client::{Client, Request},
    commands::{
        address,
        bench::{TIMEOUT, api::Server, cannot},
        child::Node,
    },
    context::DEFAULT_TENANT,
    deployer,
    error::CliError,
    values,
};

/// Messages in a batch.
const BATCH: usize = 64;

/// The rates that etcd has no counterpart of, in requests a second.
pub(super) struct FurtherRates {
    pub(super) to_any_node: f64,
    pub(super) in_batches: f64,
}

/// How clients send.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    ToLeader,
    ToAnyNode,
    InBatches,
}

struct Cluster {
    servers: Vec<Server>,
    /// For each counter, the server that leads it.
    leaders: Vec<usize>,
    /// Increments that were answered.
    acknowledged: u64,
}

fn message(key: usize, performative: &str) -> SendMessage {
    SendMessage {
        to: format!("tally-{key}"),
        performative: Some(performative.to_owned()),
        // The agent trims the name of its counter.
        content: Some(format!("{:CONTENT_BYTES$}", "n")),
        delivery: Some("at-least-once".to_owned()),
        wait_ms: Some(values::millis(TIMEOUT)),
        ..SendMessage::default()
    }
}

/// Reads a counter.
async fn query(client: &Client, key: usize) -> Result<Sent, CliError> {
    let request = Request::new(Method::POST, paths::MESSAGES).json(&message(key, "query"))?;
    client.call(request.timeout(TIMEOUT)).await
}

fn wrong(what: String) -> CliError {
    cannot("the cluster answered wrongly", &io::Error::other(what))
}

pub(super) async fn measure(
    keys: usize,
    time: Duration,
) -> Result<(Measured, FurtherRates), CliError> {
    // The first connections wait until all have shaken hands.
    let patient = [("CAXTON_API_HEADER_TIMEOUT", "60s".to_owned())];
    let mut nodes = Node::start_with(&["bench", "bench-2", "bench-3"], &patient).await?;
    let clients = nodes.iter().map(Node::client);
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    let [first, second, _] = clients.as_slice() else {
        return Err(wrong("it does not have three nodes".to_owned()));
    };
    let mut cluster = Cluster::deploy(&nodes, first, keys).await?;
    let single = cluster.run(SINGLE, Way::ToLeader, time).await?.times;
    // Files and caches grow during the first seconds of load.
    cluster.run(MANY, Way::ToLeader, time).await?;
    let many = rate(&cluster.run(MANY, Way::ToLeader, time).await?, time);
    let pids = nodes.iter().filter_map(Node::pid);
    let mib = resident_mib(pids.map(|pid| pid.as_raw_nonzero().get().cast_unsigned()));
    let one_key = rate(&cluster.run(ONE_KEY, Way::ToLeader, time).await?, time);
    let further = FurtherRates {
        to_any_node: rate(&cluster.run(MANY, Way::ToAnyNode, time).await?, time),
        in_batches: rate(&cluster.run(MANY, Way::InBatches, time).await?, time),
    };
    let mut counted = 0;
    for key in 0..keys {
        let reply = query(first, key)
            .await?
            .answer
            .and_then(|reply| reply.content);
        let count = reply.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
        counted += count.unwrap_or(0);
    }
    if counted != cluster.acknowledged {
        let acknowledged = cluster.acknowledged;
        return Err(wrong(format!(
            "{acknowledged} requests were answered, and {counted} counted"
        )));
    }
    let victim = cluster.leaders.first().copied().unwrap_or(0);
    let survivor = Arc::new(if victim == 0 { second } else { first }.clone());
    nodes.remove(victim).kill().await?;
    let ask = |key| {
        let client = Arc::clone(&survivor);
        async move { query(&client, key).await.is_ok() }
    };
    let failover_s = until_all_answer(keys, ask).await?;
    for node in nodes {
        node.kill().await?;
    }
    let measured = Measured {
        many,
        one_key,
        single,
        mib,
        failover_s,
    };
    Ok((measured, further))
}

impl Cluster {
    async fn deploy(nodes: &[Node], client: &Client, keys: usize) -> Result<Self, CliError> {
        let deployment = Deployment {
            program: "demo:tally".to_owned(),
            // The cost of a journal is measured separately.
            limits: [("journal_bytes".to_owned(), 0)].into(),
            ..Deployment::default()
        };
        for key in 0..keys {
            let agent = address(DEFAULT_TENANT, &format!("tally-{key}"))?;
            deployer::deploy(client, &agent, &deployment, None, Some(TIMEOUT)).await?;
        }
        let servers = nodes.iter().map(|node| Server::new(&node.target()?));
        let servers: Vec<Server> = servers.collect::<Result<_, _>>()?;
        let mut leaders = Vec::with_capacity(keys);
        for key in 0..keys {
            let leader = query(client, key).await?.leader;
            let is_named = |server: &Server| {
                leader
                    .as_ref()
                    .is_some_and(|leader| leader.api == server.address())
            };
            leaders.push(servers.iter().position(is_named).unwrap_or(0));
        }
        Ok(Self {
            servers,
            leaders,
            acknowledged: 0,
        })
    }

    /// The requests that the clients of a server send in turn.
    fn requests(&self, at: usize, load: Load, way: Way) -> Result<Vec<Arc<[u8]>>, CliError> {
        let Some(server) = self.servers.get(at) else {
            return Ok(Vec::new());
        };
        let leaders = self.leaders.iter().enumerate();
        let keys: Vec<usize> = leaders
            .take(if load.is_one_key { 1 } else { usize::MAX })
            .filter(|(_, leader)| way == Way::ToAnyNode || **leader == at)
            .map(|(key, _)| key)
            .collect();
        let request = |(position, key): (usize, &usize)| {
            if way != Way::InBatches {
                return server.post(paths::MESSAGES, &message(*key, "request"));
            }
            let batched = keys.iter().cycle().skip(position * BATCH).take(BATCH);
            let messages = batched.map(|key| message(*key, "request")).collect();
            server.post(paths::MESSAGE_BATCHES, &MessageBatch { messages })
        };
        keys.iter().enumerate().map(request).collect()
    }

    async fn run(&mut self, load: Load, way: Way, time: Duration) -> Result<Answered, CliError> {
        let size = if way == Way::InBatches { BATCH } else { 1 };
        let mut served = Vec::new();
        for (at, server) in self.servers.iter().enumerate() {
            let requests: Arc<[_]> = self.requests(at, load, way)?.into();
            served.extend((!requests.is_empty()).then_some((server, requests)));
        }
        let mut connections = Vec::new();
        for (server, requests) in served.iter().cycle().take(load.in_flight / size) {
            connections.push((server.connect().await?, Arc::clone(requests)));
        }
        let (window, mut clients) = (Window::of(time), JoinSet::new());
        for (number, (mut connection, requests)) in connections.into_iter().enumerate() {
            clients.spawn(async move {
                let mut answered = Answered::default();
                for request in requests.iter().cycle().skip(number) {
                    if !window.goes_on(&answered) {
                        break;
                    }
                    let begun = Instant::now();
                    connection.ask(request).await?;
                    let replies = connection.count(r#""performative":"inform""#);
                    if replies != size {
                        return Err(wrong(format!("{replies} of {size} messages have a reply")));
                    }
                    window.note(&mut answered, begun, size);
                }
                Ok(answered)
            });
        }
        let answered = gather(clients).await?;
        self.acknowledged += answered.count;
        Ok(answered)
    }
}
