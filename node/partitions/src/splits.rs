//! Lets the agents of a ledger follow the hash of their names while the cluster grows. Each node that joins adds a partition, and
//! every other one gives that its share. A single node gives all its agents to partitions when the cluster has three nodes.
//!
//! Only agents with a mark in their ledger move. So those stay that were pinned or placed on purpose, and those of Caxton 0.1. Shards
//! need no mark: they follow their agent into partitions.
//!
//! Decision: a split moves agents, a few at a time, and not a range of the ledger at once. Then each agent pauses only while its own
//! keys are sent, and unpinning is the same mechanism. The price is a row in the directory for each agent.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_actors::ports::{AgentRecord, Ledger as _, LedgerError, PartitionId, Version};
use caxton_capabilities::{Address, Shard};
use caxton_store::StoredLedger;
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    calls::PartitionError,
    moves::{SENT_WITHIN, Source, senders_of_unsent},
    partitions::Partitions,
    placement::Placement,
    planner::COPIES,
    service::Creation,
};

/// The names of the marks start with this.
const MARKS: &str = "placed/";

/// How long the number of nodes must be the same before agents move: more may be joining.
const STEADY_FOR: Duration = Duration::from_secs(2);

/// The pauses before agents that have stayed are tried again. They double.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));

/// Agents that pause together, and the bytes of their keys.
const BATCH: (usize, u64) = (64, 4 << 20);

/// An agent with more bytes of keys, or more waiting messages, stays in its partition: its requests would not wait for so long.
const MOVABLE_MAX: (u64, u64) = (32 << 20, 4_096);

/// An agent stays for now if a reaction takes longer than this, or one of its messages waits that long in an outbox.
const BUSY_AFTER: Duration = Duration::from_millis(250);

/// How an agent has come to its ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placed {
    /// On purpose. It has no mark.
    Fixed,
    /// By default. It moves to where a new agent of its name would be.
    Hashed,
    /// By the number of the partition, to be beside its agents. None of them moves.
    Beside,
}

impl Placed {
    pub fn by(placement: &Placement) -> Self {
        if placement.spread || !placement.constraint.is_empty() {
            Self::Fixed
        } else {
            Self::Hashed
        }
    }

    /// Marks an agent. Later writes of the ledger follow this one.
    pub fn write(
        self,
        ledger: &StoredLedger,
        agent: &Address,
    ) -> BoxFuture<'static, Result<(), LedgerError>> {
        let name = format!("{MARKS}{agent}");
        match self {
            Self::Fixed if matches!(ledger.meta_get(&name), Ok(None)) => Box::pin(async { Ok(()) }),
            Self::Fixed => ledger.meta_remove(&name),
            Self::Hashed => ledger.meta_put(&name, vec![0]),
            Self::Beside => ledger.meta_put(&name, vec![1]),
        }
    }

    fn of(ledger: &StoredLedger, agent: &Address) -> Result<Self, LedgerError> {
        Ok(
            match ledger.meta_get(&format!("{MARKS}{agent}"))?.as_deref() {
                Some([0]) => Self::Hashed,
                Some([1]) => Self::Beside,
                Some(_) | None => Self::Fixed,
            },
        )
    }
}

impl Partitions {
    /// The agents of a ledger that belong into another partition, by that partition.
    fn misplaced(
        &self,
        ledger: &StoredLedger,
    ) -> Result<BTreeMap<PartitionId, Vec<AgentRecord>>, LedgerError> {
        let mut misplaced = BTreeMap::<_, Vec<_>>::new();
        if ledger.meta_names(MARKS)?.is_empty() && self.movable_shards(ledger.partition()) == 0 {
            return Ok(misplaced);
        }
        let (partitions, mut keeps_agents) = (self.for_any_agent(), false);
        let mut spreads = BTreeMap::new();
        for record in ledger.agents()? {
            let home = match Placed::of(ledger, &record.address)? {
                _ if record.address.shard.is_some() => {
                    let spread = spreads.entry(record.agent_id()).or_insert_with(|| {
                        crate::placement::balanced(&record.address, &partitions)
                    });
                    match self.home_of_shard(&record, ledger.partition(), spread) {
                        Some(home) => home,
                        None => continue,
                    }
                }
                Placed::Beside => {
                    keeps_agents = true;
                    continue;
                }
                Placed::Hashed if !is_remote(&record) => {
                    crate::placement::hashed(&record.address, &partitions)
                }
                Placed::Hashed | Placed::Fixed => continue,
            };
            if Some(home) != ledger.partition() {
                misplaced.entry(home).or_default().push(record);
            }
        }
        misplaced.retain(|_, records| {
            records.retain(|record| !keeps_agents || record.address.shard.is_some());
            !records.is_empty()
        });
        Ok(misplaced)
    }

    /// The partition for a shard that is in `ledger`; `None` if its agent is pinned.
    fn home_of_shard(
        &self,
        record: &AgentRecord,
        ledger: Option<PartitionId>,
        spread: &BTreeMap<Shard, PartitionId>,
    ) -> Option<PartitionId> {
        let shard = &record.address;
        let (layout, of_agent) = (
            self.service.layout(),
            self.entry(&shard.without_entity()).0?.partition?.id,
        );
        if is_remote(record) {
            return Some(of_agent);
        }
        let constraint = |id| layout.partitions.get(&id).map(|row| &row.constraint);
        if constraint(of_agent)?.is_empty() {
            return spread.get(&shard.shard?).copied();
        }
        // SECURITY: labels keep entities on trusted nodes, too.
        ledger
            .filter(|own| constraint(*own) == constraint(of_agent))
            .or(Some(of_agent))
    }

    /// The number of shards in a ledger whose agents are in partitions.
    pub(crate) fn movable_shards(&self, ledger: Option<PartitionId>) -> usize {
        let ports = self.gateway.routes().units();
        let shards = ports
            .iter()
            .filter(|port| port.address.shard.is_some() && port.home.partition() == ledger);
        shards
            .filter(|port| {
                self.entry(&port.address.without_entity())
                    .0
                    .is_some_and(|entry| entry.partition.is_some())
            })
            .count()
    }

    /// Moves the marked agents of a ledger whenever the cluster has grown. Never returns.
    pub(crate) async fn follow_hash(self: &Arc<Self>, source: &Source) {
        let cluster = self.service.cluster();
        // What the agents were last found to fit. New pinned agents can appear until there are partitions.
        let (mut fitted, mut pause, mut due) = (None, RETRY_AFTER.0, Instant::now());
        let state = || {
            let is_grown = cluster.has_caught_up() && self.ready_nodes() >= COPIES;
            is_grown.then(|| {
                (
                    self.for_any_agent().len(),
                    self.movable_shards(source.ledger.partition()),
                )
            })
        };
        let mut before = None;
        loop {
            sleep(STEADY_FOR).await;
            let now = state();
            if std::mem::replace(&mut before, now) != now || now.is_none() {
                (fitted, pause, due) = (None, RETRY_AFTER.0, Instant::now());
            } else if fitted != now && Instant::now() >= due {
                match self.split(source).await {
                    Ok(()) => fitted = now,
                    Err(error) => {
                        let partition = source.ledger.partition().map(|id| id.0);
                        tracing::info!(partition, %error, "some agents have not moved to their new partition yet");
                        (due, pause) = (Instant::now() + pause, RETRY_AFTER.1.min(pause * 2));
                    }
                }
            }
        }
    }

    /// Moves all misplaced agents that can move now.
    async fn split(self: &Arc<Self>, source: &Source) -> Result<(), PartitionError> {
        let mut result = Ok(());
        for (partition, mut waiting) in self.misplaced(&source.ledger)? {
            let created = self.service.partition(Creation::Hashed(partition, None));
            created.await.map_err(PartitionError::Unavailable)?;
            while !waiting.is_empty() {
                let batch = next_batch(&source.ledger, &mut waiting)?;
                result = result.and(self.move_batch(source, batch, partition).await);
            }
        }
        result
    }

    async fn move_batch(
        self: &Arc<Self>,
        source: &Source,
        batch: Vec<AgentRecord>,
        partition: PartitionId,
    ) -> Result<(), PartitionError> {
        let count = batch.len();
        let mut batch = self.without_busy(source, batch).await?;
        let busy = count - batch.len();
        // Earlier batches have taken a while, in which these may have been changed.
        let mut misplaced = self.misplaced(&source.ledger)?;
        let mut current = misplaced.remove(&partition).unwrap_or_default();
        current.retain(|record| batch.iter().any(|one| one.id == record.id));
        batch = current;
        if !batch.is_empty() {
            let (agents, from) = (batch.len(), source.ledger.partition().map(|id| id.0));
            let within = from.map_or(SENT_WITHIN, |_| 4 * BUSY_AFTER);
            Box::pin(self.move_agents(source, batch, (partition, Placed::Hashed), within)).await?;
            tracing::info!(
                agents,
                from,
                to = partition.0,
                "the cluster has grown: agents have moved into another partition"
            );
        }
        match busy {
            0 => Ok(()),
            _ => Err(PartitionError::Unavailable(format!(
                "{busy} are busy or too large"
            ))),
        }
    }

    /// The agents that a move would not interrupt, and whose requests would not wait for long.
    async fn without_busy(
        &self,
        source: &Source,
        batch: Vec<AgentRecord>,
    ) -> Result<Vec<AgentRecord>, LedgerError> {
        let (ledger, before) = (&source.ledger, senders_of_unsent(&source.ledger).await?);
        let idle = batch.iter().map(async |record| {
            let port = self.gateway.routes().get(&record.address)?;
            let actors = port.active_entity_ports().into_iter().chain([port]);
            let paused = actors.map(|actor| async move { drop(actor.between_reactions().await) });
            timeout(BUSY_AFTER, join_all(paused)).await.ok().map(drop)
        });
        let idle = join_all(idle).await;
        let mut after = before.clone();
        if batch
            .iter()
            .any(|record| before.contains_key(&record.address))
        {
            sleep(BUSY_AFTER).await;
            after = senders_of_unsent(ledger).await?;
        }
        let mut movable = Vec::new();
        for (record, idle) in batch.into_iter().zip(idle) {
            let oldest = after.get(&record.address);
            let is_blocked = oldest.is_some() && oldest == before.get(&record.address);
            // Replicas are worth a longer pause, and so is the device that a shard reaches only from its agent's partition.
            let is_small = ledger.partition().is_none()
                || is_remote(&record)
                || (ledger.kept_bytes(record.id)? <= MOVABLE_MAX.0
                    && ledger.waiting_count(record.id)? <= MOVABLE_MAX.1);
            if idle.is_some() && !is_blocked && is_small {
                movable.push(record);
            }
        }
        Ok(movable)
    }
}

fn is_remote(record: &AgentRecord) -> bool {
    record.current_version().is_some_and(Version::is_remote)
}

/// Takes agents that pause together, at least one.
fn next_batch(
    ledger: &StoredLedger,
    waiting: &mut Vec<AgentRecord>,
) -> Result<Vec<AgentRecord>, LedgerError> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(next) = waiting.last() {
        bytes += ledger.kept_bytes(next.id)?;
        if !batch.is_empty() && (batch.len() >= BATCH.0 || bytes > BATCH.1) {
            break;
        }
        batch.extend(waiting.pop());
    }
    Ok(batch)
}
