//! Moves running agents of this node into a partition. The protocol is in [`crate::transfer`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use caxton_actors::{
    blocking::spawn_blocking,
    gateway::Home,
    ports::{AgentRecord, Ledger as _, LedgerError, PartitionId, remote::OutboxId},
    registry::RegistryError,
};
use caxton_capabilities::Address;
use caxton_metadata::{AgentRow, InPartition};
use caxton_store::{AgentPart, StoredLedger};
use futures_util::future::{BoxFuture, join_all};
use tokio::{
    sync::{Mutex, oneshot},
    time::{Instant, sleep},
};

use crate::{
    agents::LedAgents,
    calls::{HostCall, PartitionError},
    imports::Arrival,
    locked,
    partitions::Partitions,
    placement::Placement,
    ports::Refusal,
    splits::Placed,
    transfer::{Destination, Import, Transfer, end_attempts},
};

/// How long `unpin` waits until the messages of its agent have left the outboxes.
pub(crate) const SENT_WITHIN: Duration = Duration::from_secs(10);

pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A ledger of this node, with its running agents.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) ledger: StoredLedger,
    pub(crate) home: Arc<Home>,
    /// Held while staged agents are settled, or compared with the directory, and while others are stopped for a move.
    pub(crate) staging: Arc<Mutex<()>>,
}

struct ToPartition<'a> {
    partitions: &'a Arc<Partitions>,
    partition: PartitionId,
    arrivals: BTreeMap<Address, Arrival>,
}

impl Destination for ToPartition<'_> {
    fn send(&self, parts: Vec<Import>) -> BoxFuture<'_, Result<(), PartitionError>> {
        let begins = (parts.iter()).filter(|one| matches!(one.part, AgentPart::Begin));
        let arrivals = begins.filter_map(|one| self.arrivals.get_key_value(&one.agent));
        let arrivals = arrivals.map(|(agent, arrival)| (agent.clone(), arrival.clone()));
        let (partition, arrivals) = (self.partition, arrivals.collect());
        Box::pin(async move {
            let call = HostCall::Import(partition, parts, arrivals);
            self.partitions
                .call_leader(partition, &call)
                .await
                .map(drop)
        })
    }
}

/// The senders of the messages in the outboxes of a ledger, and when they were read. Agents that stop together share the reading.
type Senders = Arc<Mutex<Option<(Instant, HashMap<Address, u64>)>>>;

/// The agents with messages in the outboxes of a ledger, each with the sequence of its oldest one.
pub(crate) async fn senders_of_unsent(
    ledger: &StoredLedger,
) -> Result<HashMap<Address, u64>, LedgerError> {
    let view = ledger.view()?;
    let read = spawn_blocking(move || view.senders_of_unsent()).await;
    read.unwrap_or(Err(LedgerError::Closed))
}

/// Waits until no outbox contains a message of a stopped agent.
async fn has_sent(
    ledger: StoredLedger,
    senders: Senders,
    agent: Address,
    within: Duration,
) -> bool {
    let deadline = Instant::now() + within;
    loop {
        let (asked, mut known) = (Instant::now(), senders.lock().await);
        if known.as_ref().is_none_or(|(read, _)| *read <= asked) {
            let now = Instant::now();
            *known = senders_of_unsent(&ledger).await.ok().map(|all| (now, all));
        }
        let has_sent = (known.as_ref()).is_some_and(|(_, all)| !all.contains_key(&agent));
        drop(known);
        if has_sent || Instant::now() >= deadline {
            return has_sent;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// While this exists, requests about the agents wait, and their entries stay.
pub(crate) struct Leaving<'a> {
    partitions: &'a Partitions,
    agents: Vec<Address>,
}

impl<'a> Leaving<'a> {
    /// `to` is where this node sends their messages meanwhile, if they are pinned.
    pub(crate) fn new(
        partitions: &'a Partitions,
        agents: Vec<Address>,
        to: Option<PartitionId>,
    ) -> Self {
        locked(&partitions.leaving).extend(agents.iter().cloned());
        for agent in agents.iter().filter(|_| to.is_some()) {
            partitions.directory.set_moving(agent, to);
        }
        Self { partitions, agents }
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        for agent in &self.agents {
            locked(&self.partitions.leaving).remove(agent);
            self.partitions.directory.set_moving(agent, None);
        }
    }
}

impl Partitions {
    pub(crate) fn led(&self, partition: PartitionId) -> Result<Arc<LedAgents>, Refusal> {
        let led = locked(&self.led)
            .get(&partition)
            .and_then(std::sync::Weak::upgrade);
        led.filter(|_| self.leads(partition))
            .ok_or(Refusal::NotLeader)
    }

    /// The ledger of the pinned agents.
    pub(crate) fn pinned(&self) -> Source {
        Source {
            ledger: StoredLedger::clone(&self.parts.store),
            home: Arc::clone(self.gateway.node_home()),
            staging: Arc::clone(&self.staging),
        }
    }

    /// Whether an agent is leaving a ledger of this node, or has arrived in one and does not run yet.
    pub fn is_moving(&self, agent: &Address) -> bool {
        let has_arrived = || {
            let entry = self.entry(agent).0?;
            let led = self.led(entry.partition?.id).ok()?;
            // In this order: it is staged, then a regular agent of the ledger, and only then loaded.
            let is_stored = led
                .ledger
                .staged()
                .ok()?
                .iter()
                .any(|one| one.id == entry.id)
                || led
                    .ledger
                    .agents()
                    .ok()?
                    .iter()
                    .any(|one| one.id == entry.id);
            is_stored.then_some(())
        };
        locked(&self.leaving).contains(&*agent.unit())
            || (self.gateway.routes().get(agent).is_none() && has_arrived().is_some())
    }

    /// Moves an agent that is pinned to this node into a partition, with its keys, waiting messages and dead letters.
    ///
    /// # Cancel safety
    /// The move goes on.
    pub async fn unpin(
        self: &Arc<Self>,
        agent: Address,
        placement: &Placement,
    ) -> Result<PartitionId, PartitionError> {
        let mut records = vec![self.registry.get(agent.clone()).await?];
        // From there they spread like the shards of a cluster that has grown.
        for shard in self.gateway.routes().shards_of(&agent) {
            if shard.home.partition().is_none() {
                records.push(self.registry.get(shard.address.clone()).await?);
            }
        }
        let (partition, placed) = (self.place(&agent, placement).await?, Placed::by(placement));
        let (partitions, (done, result)) = (Arc::clone(self), oneshot::channel());
        self.service.spawn(async move {
            let (from, to) = (partitions.pinned(), (partition, placed));
            let moved = partitions.move_agents(&from, records, to, SENT_WITHIN);
            drop(done.send(moved.await));
        });
        let stopping = || {
            PartitionError::Unavailable(
                "the node is stopping: it finishes or undoes the move at its next start".to_owned(),
            )
        };
        result.await.map_err(|_dropped| stopping())??;
        let promote = HostCall::Promote(partition, agent);
        self.call_leader(partition, &promote)
            .await
            .map(|_| partition)
    }

    /// Moves an agent or a shard out of a partition that this node leads, as the growth of the cluster does. It ignores placements.
    ///
    /// # Cancel safety
    /// Not safe: the agent can stay stopped until the leadership ends.
    pub async fn move_agent(
        self: &Arc<Self>,
        agent: Address,
        to: PartitionId,
    ) -> Result<(), PartitionError> {
        let record = self.registry.get(agent).await?;
        let from = (record.partition)
            .ok_or_else(|| PartitionError::Conflict("the agent is pinned".to_owned()))?;
        if from == to {
            return Err(PartitionError::Conflict(
                "the agent is in that partition".to_owned(),
            ));
        }
        let deposed = || PartitionError::from(RegistryError::NotLeader(from));
        let led = self.led(from).map_err(|_not_leader| deposed())?;
        let (home, _) = led.loaded.get().ok_or_else(deposed)?;
        let source = led.source(home);
        tokio::select! {
            biased;
            () = home.closed() => Err(deposed()),
            moved = self.move_agents(&source, vec![record], (to, Placed::Fixed), SENT_WITHIN) => moved,
        }
    }

    /// Moves agents into a partition. Those stay whose messages have not left the outboxes `sent_within` after they have stopped.
    /// Returns an error unless all have moved.
    ///
    /// # Cancel safety
    /// Safe if the leadership ends with it, or the node stops: then the next leader, or the next start, settles the move.
    pub(crate) async fn move_agents(
        self: &Arc<Self>,
        from: &Source,
        records: Vec<AgentRecord>,
        to: (PartitionId, Placed),
        sent_within: Duration,
    ) -> Result<(), PartitionError> {
        let moved = Box::pin(self.try_to_move(from, &records, to, sent_within)).await;
        if moved.is_err() {
            // The partition then deletes what it has received of those that stay; otherwise it does so after a day.
            let _unavailable = end_attempts(self.service.cluster(), &from.ledger, &records).await;
        }
        moved
    }

    async fn try_to_move(
        self: &Arc<Self>,
        from: &Source,
        records: &[AgentRecord],
        (partition, placed): (PartitionId, Placed),
        sent_within: Duration,
    ) -> Result<(), PartitionError> {
        self.distribute_all(partition, records).await?;
        let shards = records
            .iter()
            .filter(|record| record.address.shard.is_some());
        let _deferred: Vec<_> = shards
            .filter_map(|shard| Some(self.gateway.routes().get(&shard.address)?.defer_listing()))
            .collect();
        let arrivals = records.iter().map(|record| {
            let holder = Some(self.holder_secret(&from.ledger, &record.address)?);
            Ok((record.address.clone(), Arrival { placed, holder }))
        });
        let destination = ToPartition {
            partitions: self,
            partition,
            arrivals: arrivals.collect::<Result<_, LedgerError>>()?,
        };
        let cluster = self.service.cluster();
        let (mut transfer, departure) =
            Transfer::begin(cluster, &from.ledger, &destination, records).await?;

        let _staging = from.staging.lock().await;
        // The registry withdraws an agent from any ledger of this node, and only those of `from` would be loaded again.
        let has_left = |record: &AgentRecord| {
            let port = self.gateway.routes().get(&record.address);
            port.is_some_and(|port| !Arc::ptr_eq(&port.home, &from.home))
        };
        if records.iter().any(has_left) {
            return Err(PartitionError::Unavailable(
                "the agent has moved meanwhile".to_owned(),
            ));
        }
        let agents: Vec<_> = records.iter().map(|one| one.address.clone()).collect();
        let to = from.ledger.partition().is_none().then_some(partition);
        let _leaving = Leaving::new(self, agents.clone(), to);
        // A message that was admitted for the agent, and is stored when it is staged, goes into one of these.
        let outboxes = agents
            .iter()
            .flat_map(|one| [OutboxId::of(one), OutboxId::of_replies(one)]);
        let _writers: Vec<_> = outboxes.map(|one| from.home.write_outbox(one)).collect();
        let senders = Senders::default();
        let withdrawn = agents.iter().map(|agent| {
            let sent = has_sent(
                from.ledger.clone(),
                Arc::clone(&senders),
                agent.clone(),
                sent_within,
            );
            self.registry.withdraw(agent.clone(), sent)
        });
        let withdrawn = join_all(withdrawn).await;
        let refusal = withdrawn.iter().find_map(|one| one.as_ref().err().cloned());
        let stopped: Vec<_> = withdrawn.into_iter().flatten().collect();
        let moved = async {
            // One was deployed again, or removed and created again, since its programs were distributed.
            let is_same = |record: &AgentRecord| {
                (records.iter()).any(|one| (one.id, one.current) == (record.id, record.current))
            };
            if !stopped.iter().all(is_same) {
                return Err(PartitionError::Unavailable(
                    "the agent has changed meanwhile".to_owned(),
                ));
            }
            transfer.send_rest(departure, &stopped).await?;
            // A backup must find each agent running in one ledger only.
            let _running = self.gateway.outboxes_running().await;
            let entry = |agent: &Address, entry: &AgentRow| {
                let version = stopped.iter().find(|record| record.address == *agent);
                let version = version.and_then(AgentRecord::current_version);
                AgentRow {
                    node: String::new(),
                    partition: Some(InPartition {
                        id: partition,
                        holder: *from.home.holder_of(agent).as_bytes(),
                        memory_bytes: version.map_or(0, |version| self.memory_limit(version)),
                    }),
                    ..entry.clone()
                }
            };
            transfer.commit(entry).await
        };
        let moved = if stopped.is_empty() {
            Ok(())
        } else {
            moved.await
        };
        self.settle_all(from).await;
        let mut staying = from.ledger.agents()?;
        staying.retain(|record| stopped.iter().any(|one| one.id == record.id));
        if staying.is_empty() {
            return refusal.map_or(Ok(()), |error| Err(error.into()));
        }
        self.registry.load(&from.home, staying).await?;
        moved
    }

    pub(crate) async fn distribute_all(
        self: &Arc<Self>,
        partition: PartitionId,
        records: &[AgentRecord],
    ) -> Result<(), PartitionError> {
        let mut programs = BTreeMap::new();
        for record in records {
            for version in record.versions.iter().filter(|one| !one.is_remote()) {
                *programs.entry(version.program).or_default() |= version.number == record.current;
            }
        }
        for (program, is_needed) in programs {
            match self.distribute(partition, program).await {
                Err(error) if is_needed => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}
