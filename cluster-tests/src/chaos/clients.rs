//! Agents that keep journals, and clients that record what they were told.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use caxton_api::{
    paths::{self, fill},
    types::{Deployment, EntitySettings, SendMessage, Sent, StoredKey, StoredValue},
};
use caxton_cli::client::Request;
use caxton_history::{History, Journal, Message, Outcome};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::site::Site;
use crate::{
    guest::recorder::{DIGITS, Next, recorder},
    network::Seed,
    operator::{Operator, durable, until},
};

/// Pairs of agents: `first-0` sends to `second-0`, `first-1` asks `second-1`, and `first-2` publishes to `second-2`.
pub const PAIRS: u32 = 3;

/// The pause between two messages of a client. Many clusters share a few cores.
const PAUSE: Duration = Duration::from_millis(40);

/// A client gives up on a node after this time.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// Deploys the agents, so that each node leads one of the first and one of the second.
///
/// # Errors
/// A deployment fails.
pub async fn deploy_recorders(operator: &Operator) -> Result<()> {
    let last = operator.upload(recorder(None)?).await?;
    for pair in 0..PAIRS {
        let second = format!("second-{}", (pair + 1) % PAIRS);
        operator
            .deploy(
                &second,
                &Deployment {
                    program: last.clone(),
                    topics: Some(vec![second.clone()]),
                    spread: true,
                    ..Deployment::default()
                },
            )
            .await?;
    }
    for pair in 0..PAIRS {
        let next = match pair {
            0 => Next::Send("default/second-0"),
            1 => Next::Ask("default/second-1"),
            _ => Next::Send("topic:second-2"),
        };
        let program = operator.upload(recorder(Some(next))?).await?;
        operator
            .deploy(
                &format!("first-{pair}"),
                &Deployment {
                    program,
                    spread: true,
                    ..Deployment::default()
                },
            )
            .await?;
    }
    Ok(())
}

/// The id of the entities that record. It must be escaped in a query.
const ENTITY: &str = "ann@example.com/a b&c";

/// Deploys the recorders again, with entities that leave memory whenever they are idle.
///
/// # Errors
/// A deployment fails.
pub async fn deploy_recording_entities(operator: &Operator) -> Result<()> {
    for pair in 0..PAIRS {
        let second = format!("default/second-{pair}/{ENTITY}");
        let next = if pair == 1 {
            Next::Ask(&second)
        } else {
            Next::Send(&second)
        };
        for (role, next) in [("second", None), ("first", Some(next))] {
            let deployment = Deployment {
                program: operator.upload(recorder(next)?).await?,
                entities: Some(EntitySettings {
                    idle_after_ms: Some(1),
                    ..EntitySettings::default()
                }),
                ..Deployment::default()
            };
            operator
                .deploy(&format!("{role}-{pair}"), &deployment)
                .await?;
        }
    }
    Ok(())
}

/// The state of a recorder, `AGENT` or `AGENT/ENTITY`. It may have changed while it was read.
///
/// # Errors
/// Its keys cannot be read.
pub async fn journal(operator: &Operator, agent: &str) -> Result<Journal> {
    let get = |path| match agent.split_once('/') {
        Some((agent, entity)) => {
            Request::get(fill(path, &["default", agent])).query("entity", entity)
        }
        None => Request::get(fill(path, &["default", agent])),
    };
    let keys: Vec<StoredKey> = operator
        .client
        .list(get(paths::AGENT_KEYS), usize::MAX)
        .await?;
    let mut journal = Journal::default();
    for StoredKey { key, .. } in keys {
        if key == "count" {
            let request = get(paths::AGENT_KEY).query("key", key);
            journal.count = operator
                .client
                .call::<StoredValue>(request)
                .await?
                .content
                .unwrap_or_default()
                .parse()?;
            continue;
        }
        let (count, message) = key.split_at_checked(DIGITS).context("a short key")?;
        let (conversation, number) = message.split_once(':').context("a foreign key")?;
        journal
            .entries
            .push((count.parse()?, (conversation.parse()?, number.parse()?)));
    }
    Ok(journal)
}

/// What clients were told.
type Records = BTreeMap<Message, Outcome>;

#[derive(Debug, Default)]
struct Shared {
    /// The nodes that clients use.
    nodes: Mutex<Vec<Operator>>,
    has_enough: AtomicBool,
    /// What follows the name of a recorder in its address.
    suffix: String,
}

/// Two clients for each pair of agents, on their own thread.
#[derive(Debug)]
pub struct Clients {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<Vec<Records>>>>,
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.has_enough.store(true, Ordering::Release);
    }
}

fn outcome(sent: Option<Result<Sent, caxton_cli::error::CliError>>) -> Outcome {
    match sent {
        Some(Ok(Sent {
            answer: Some(answer),
            ..
        })) => answer
            .content
            .and_then(|count| count.parse().ok())
            .map_or(Outcome::Acknowledged, Outcome::Replied),
        Some(Ok(sent)) if sent.durable => Outcome::Acknowledged,
        Some(Err(error)) if matches!(error.status, Some(400..=499 | 503)) => Outcome::Refused,
        Some(_) | None => Outcome::Unknown,
    }
}

/// Sends to random nodes. Every other message has an idempotency key, and is repeated until it is acknowledged.
async fn send_all(shared: &Shared, conversation: u32, mut seed: Seed) -> Records {
    let (mut sent, mut number, mut id) = (BTreeMap::new(), 0, None);
    while !shared.has_enough.load(Ordering::Acquire) {
        sleep(PAUSE).await;
        let node = {
            let nodes = shared.nodes.lock().unwrap_or_else(PoisonError::into_inner);
            nodes.get(seed.below(nodes.len())).cloned()
        };
        let Some(node) = node else { continue };
        let content = format!("{conversation}:{number}");
        let key = (number % 2 == 0).then_some(content.as_str());
        let message = SendMessage {
            conversation: id.clone(),
            wait_ms: (number % 3 > 0).then_some(3_000),
            ..durable(
                &format!("default/first-{}{}", conversation % PAIRS, shared.suffix),
                "request",
                &content,
            )
        };
        let answer = timeout(ANSWER_WITHIN, node.send(&message, key)).await.ok();
        if let Some(Ok(accepted)) = &answer {
            id.get_or_insert_with(|| accepted.conversation.clone());
        }
        let (now, known) = (
            outcome(answer),
            sent.entry((conversation, number))
                .or_insert(Outcome::Refused),
        );
        if now != Outcome::Refused {
            *known = now;
        }
        // Order is promised within a conversation, whose id comes with the first acknowledgement.
        let is_acknowledged = matches!(now, Outcome::Acknowledged | Outcome::Replied(_));
        number += u32::from(key.is_none() || is_acknowledged);
    }
    sent
}

impl Clients {
    /// Starts the clients. Call it on the machine of the clients, whose network their thread inherits.
    ///
    /// # Errors
    /// A node has never run.
    pub fn start(site: &Site, seed: u64) -> Result<Self> {
        Self::with_suffix(site, seed, String::new())
    }

    /// The same for the entities of [`deploy_recording_entities`].
    ///
    /// # Errors
    /// A node has never run.
    pub fn of_entities(site: &Site, seed: u64) -> Result<Self> {
        Self::with_suffix(site, seed, format!("/{ENTITY}"))
    }

    fn with_suffix(site: &Site, seed: u64, suffix: String) -> Result<Self> {
        let shared = Arc::new(Shared {
            suffix,
            ..Shared::default()
        });
        let own = Arc::clone(&shared);
        let thread = thread::spawn(move || {
            let clients = (0..2 * PAIRS).map(|conversation| {
                send_all(
                    &own,
                    conversation,
                    Seed::new(seed ^ u64::from(conversation) << 32),
                )
            });
            Ok(tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?
                .block_on(join_all(clients)))
        });
        let clients = Self {
            shared,
            thread: Some(thread),
        };
        clients.follow(site)?;
        Ok(clients)
    }

    /// Lets the clients use the current members.
    ///
    /// # Errors
    /// A node has never run.
    pub fn follow(&self, site: &Site) -> Result<()> {
        let nodes = site
            .members()
            .into_iter()
            .map(|machine| site.operator(machine))
            .collect::<Result<_>>()?;
        *self
            .shared
            .nodes
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = nodes;
        Ok(())
    }

    /// Stops the clients, and returns their records by pair.
    ///
    /// # Errors
    /// Their thread has failed.
    pub fn stop(mut self) -> Result<Vec<Records>> {
        self.shared.has_enough.store(true, Ordering::Release);
        let clients = self
            .thread
            .take()
            .context("stopped before")?
            .join()
            .map_err(|_panic| anyhow!("a client has panicked"))??;
        let of_pair = |pair| {
            clients
                .iter()
                .flatten()
                .filter(|(message, _)| message.0 % PAIRS == pair)
                .map(|(message, outcome)| (*message, *outcome))
                .collect()
        };
        Ok((0..PAIRS).map(of_pair).collect())
    }

    /// Stops the clients, and waits until the history is allowed: agents may still be handling messages. Returns how many were
    /// acknowledged.
    ///
    /// # Errors
    /// The history is not allowed after a minute.
    pub async fn check(self, operator: &Operator) -> Result<usize> {
        let (mut acknowledged, suffix) = (0, self.shared.suffix.clone());
        for (pair, sent) in self.stop()?.into_iter().enumerate() {
            let (mut history, mut found) = (
                History {
                    sent,
                    ..History::default()
                },
                String::new(),
            );
            let allowed = until("an allowed history", async || {
                match (
                    journal(operator, &format!("first-{pair}{suffix}")).await,
                    journal(operator, &format!("second-{pair}{suffix}")).await,
                ) {
                    (Ok(first), Ok(second)) => (history.first, history.second) = (first, second),
                    (Err(error), _) | (_, Err(error)) => {
                        found = format!("{error:#}");
                        return Ok(None);
                    }
                }
                let violations = history.violations();
                found = format!(
                    "{} violations: {:?}",
                    violations.len(),
                    violations.iter().take(20).collect::<Vec<_>>()
                );
                Ok(violations.is_empty().then_some(()))
            });
            if let Err(error) = allowed.await {
                let letters = operator.dead_letters().await;
                let agent = operator.agent(&format!("first-{pair}")).await;
                return Err(error.context(format!("pair {pair}: {found}; {letters:?}; {agent:?}")));
            }
            ensure!(
                history.acknowledged() > 0,
                "pair {pair} has acknowledged nothing"
            );
            acknowledged += history.acknowledged();
        }
        let letters = operator.dead_letters().await?;
        ensure!(letters.is_empty(), "dead letters: {letters:?}");
        Ok(acknowledged)
    }
}
