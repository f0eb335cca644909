//! Moves running agents of this node into a partition, and receives agents there. The protocol is in [`crate::transfer`].

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use caxton_actors::{
    gateway::Home,
    ports::{
        AgentRecord, Ledger as _, LedgerError, PartitionId,
        remote::{AgentDirectory as _, OutboxId},
        unix_ms,
    },
};
use caxton_capabilities::{Address, AgentId, Name};
use caxton_control::{
    directory::OwnEntries,
    replicated::{AgentRow, Change, InPartition},
};
use caxton_store::{AgentPart, StagedAgent, StoredLedger, UNNUMBERED};
use futures_util::future::{BoxFuture, join_all, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Mutex, oneshot},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{
    agents::LedAgents,
    calls::{HostCall, LEADER_WITHIN, PartitionError},
    entries::row_name,
    keys::{HolderSecret, keep_holder},
    locked,
    partitions::Partitions,
    placement::Placement,
    ports::Refusal,
    service::wire::encode,
    splits::Placed,
    transfer::{Destination, Import, Owner, Transfer, end_attempts, import, settle},
};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How long `unpin` waits until the messages of its agent have left the outboxes.
pub(crate) const SENT_WITHIN: Duration = Duration::from_secs(10);

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// An agent that has not arrived after a day is deleted: its move or restore has failed.
const STAGED_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// A ledger of this node, with its running agents.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) ledger: StoredLedger,
    pub(crate) home: Arc<Home>,
    /// Held while staged agents are settled, or compared with the directory, and while others are stopped for a move.
    pub(crate) staging: Arc<Mutex<()>>,
}

/// What a partition keeps beside an agent that it receives.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) placed: Placed,
    /// The key that holds its tokens. Authority that was delegated to the agent is useless with another one.
    pub(crate) holder: Option<HolderSecret>,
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
struct Leaving<'a> {
    partitions: &'a Partitions,
    agents: Vec<Address>,
}

impl<'a> Leaving<'a> {
    /// `to` is where this node sends their messages meanwhile, if they are pinned.
    fn new(partitions: &'a Partitions, agents: Vec<Address>, to: Option<PartitionId>) -> Self {
        locked(&partitions.leaving).extend(agents.iter().cloned());
        for agent in agents.iter().filter(|_| to.is_some()) {
            partitions.parts.directory.set_moving(agent, to);
        }
        Self { partitions, agents }
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        for agent in &self.agents {
            locked(&self.partitions.leaving).remove(agent);
            self.partitions.parts.directory.set_moving(agent, None);
        }
    }
}

fn refusal(error: LedgerError) -> Refusal {
    match error {
        LedgerError::Deposed | LedgerError::Busy => Refusal::NotLeader,
        other => Refusal::Other(other.to_string()),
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
            home: Arc::clone(self.parts.gateway.node_home()),
            staging: Arc::clone(&self.staging),
        }
    }

    /// Whether an agent is leaving a ledger of this node, or has arrived in one and does not run yet.
    pub fn is_moving(&self, agent: &Address) -> bool {
        let is_staged = || {
            let entry = self.entry(agent).0?;
            let staged = self.led(entry.partition?.id).ok()?.ledger.staged().ok()?;
            staged.iter().find(|one| one.id == entry.id).map(drop)
        };
        locked(&self.leaving).contains(agent)
            || (self.parts.gateway.routes().get(agent).is_none() && is_staged().is_some())
    }

    /// Imports parts into a partition that this node leads. Returns the entry of each restored agent that is complete.
    pub(crate) async fn import(
        &self,
        from: &Name,
        partition: PartitionId,
        parts: Vec<Import>,
        arrivals: Vec<(Address, Arrival)>,
    ) -> Result<Vec<u8>, Refusal> {
        // SECURITY: a member can move only agents that it can run. The leader of the control group restores backups.
        let layout = self.service.layout();
        let may_send = |one: &Import| {
            let entry = self.entry(&one.agent).0.filter(|entry| entry.id == one.id);
            entry.is_some_and(|entry| match entry.partition {
                Some(own) => own.id != partition && layout.has_copy(own.id, from),
                None => entry.node == from.as_str(),
            })
        };
        let is_restore = |one: &Import| {
            one.attempt == UNNUMBERED && self.service.cluster().leader().as_ref() == Some(from)
        };
        if let Some(one) = parts.iter().find(|one| !may_send(one) && !is_restore(one)) {
            // This node can be behind the directory.
            if self.entry(&one.agent).1 < one.attempt {
                return Err(Refusal::NotLeader);
            }
            return Err(format!("node `{from}` does not run agent `{}`", one.agent).into());
        }
        let led = self.led(partition)?;
        let arrivals = arrivals.into_iter();
        let arrivals: Vec<_> = arrivals
            .filter(|(agent, _)| parts.iter().any(|one| one.agent == *agent))
            .collect();
        let complete = parts
            .iter()
            .filter(|one| matches!(one.part, AgentPart::Record(_)));
        let complete: BTreeMap<_, _> = complete.map(|one| (one.id, one.agent.clone())).collect();
        import(&led.ledger, parts).await.map_err(refusal)?;
        let kept = arrivals.iter().flat_map(|(agent, arrival)| {
            let holder = arrival.holder.as_ref();
            let holder = holder.map(|holder| keep_holder(&led.ledger, agent, holder));
            holder
                .into_iter()
                .chain([arrival.placed.write(&led.ledger, agent)])
        });
        try_join_all(kept.collect::<Vec<_>>())
            .await
            .map_err(refusal)?;
        let Some((_, entries)) = led.loaded.get() else {
            return Err(Refusal::NotLeader);
        };
        entries.compare_now();
        let mut answer = Vec::new();
        if !complete.is_empty() {
            let staged = led.ledger.staged().map_err(refusal)?.into_iter();
            let records: BTreeMap<_, _> = staged.map(|one| (one.id, one.record)).collect();
            for (id, agent) in complete {
                let record = records.get(&id).and_then(Option::as_ref);
                let record = record.filter(|record| record.address == agent);
                let record = record.ok_or("the record belongs to another agent")?;
                answer.extend(encode(&(agent, entries.row_of(record).encode()), &[]));
            }
        }
        Ok(answer)
    }

    /// Returns when an imported agent is loaded, and with it all that have an entry.
    pub(crate) async fn promote(
        &self,
        partition: PartitionId,
        agent: &Address,
    ) -> Result<(), Refusal> {
        let deadline = Instant::now() + LEADER_WITHIN / 2;
        while Instant::now() < deadline {
            let led = self.led(partition)?;
            let port = self.parts.gateway.open_port(agent);
            if port
                .is_some_and(|port| port.home.partition() == Some(partition) && !port.is_moving())
            {
                return Ok(());
            }
            if let Some((_, entries)) = led.loaded.get() {
                entries.compare_now();
            }
            sleep(LOOK_EVERY).await;
        }
        Err(Refusal::NotLeader)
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
        let record = self.parts.registry.get(agent.clone()).await?;
        let (partition, placed) = (self.place(&agent, placement).await?, Placed::by(placement));
        let (partitions, (done, result)) = (Arc::clone(self), oneshot::channel());
        self.service.spawn(async move {
            let (from, to) = (partitions.pinned(), (partition, placed));
            let moved = partitions.move_agents(&from, vec![record], to, SENT_WITHIN);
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
        let agents: Vec<_> = records.iter().map(|one| one.address.clone()).collect();
        let to = Some(partition).filter(|_| from.ledger.partition().is_none());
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
            self.parts.registry.withdraw(agent.clone(), sent)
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
            let _running = self.parts.gateway.outboxes_running().await;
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
        self.parts.registry.load(&from.home, staying).await?;
        moved
    }

    async fn distribute_all(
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

    /// Finishes or undoes all moves out of a ledger. The caller holds [`Source::staging`].
    async fn settle_all(self: &Arc<Self>, source: &Source) {
        loop {
            let settled = self.settle_staged(source).await;
            let staged = source.ledger.staged();
            if settled.is_ok() && staged.is_ok_and(|all| all.iter().all(|one| !one.is_leaving)) {
                return;
            }
            let error = settled.err().map(|error| error.to_string());
            tracing::debug!(error, "the move of an agent is not settled yet");
            sleep(RETRY_AFTER).await;
        }
    }

    /// Runs the staged agents that the directory has in this ledger, and discards those that it has elsewhere. Returns whether any is
    /// left. The caller holds [`Source::staging`].
    pub(crate) async fn settle_staged(
        self: &Arc<Self>,
        source: &Source,
    ) -> Result<bool, PartitionError> {
        let (staged, partition) = (source.ledger.staged()?, source.ledger.partition());
        let mut addresses = HashMap::<AgentId, Address>::new();
        if staged.iter().any(|one| one.record.is_none()) {
            addresses.extend(self.entries("").map(|(agent, entry, _)| (entry.id, agent)));
        }
        let (now_ms, addresses) = (unix_ms(self.parts.environment.now()), &addresses);
        let settled = staged.into_iter().map(async |staged| {
            let address_of = |id| addresses.get(&id).cloned();
            let owner = settle(self.service.cluster(), partition, &staged, address_of).await?;
            let is_left_over = partition.is_none() && staged.record.is_none()
                || (!staged.is_leaving && now_ms.saturating_sub(staged.since_ms) > STAGED_MS_MAX);
            match (owner, staged.record.clone()) {
                (Owner::Here, Some(mut record)) => {
                    let adopted = self.parts.gateway.adopt_token(&source.home, &mut record);
                    adopted.map_err(PartitionError::Conflict)?;
                    record.sequence = source.ledger.promote(&record).await?;
                    Ok((Some(record), false))
                }
                (Owner::Undecided, _) if !is_left_over => Ok((None, true)),
                _ => self.discard(source, &staged).await.map(|()| (None, false)),
            }
        });
        let settled: Vec<Result<_, PartitionError>> = join_all(settled).await;
        let promoted = settled
            .iter()
            .flatten()
            .filter_map(|(record, _)| record.clone());
        let promoted: Vec<_> = promoted.collect();
        if !promoted.is_empty() {
            self.start_agents(&source.home, promoted).await?;
        }
        (settled.into_iter()).try_fold(false, |is_left, one| Ok(one?.1 || is_left))
    }

    async fn discard(
        self: &Arc<Self>,
        source: &Source,
        staged: &StagedAgent,
    ) -> Result<(), PartitionError> {
        if let Some(record) = staged.record.as_ref().filter(|_| staged.is_leaving) {
            Placed::Fixed.write(&source.ledger, &record.address).await?;
            if source.ledger.partition().is_none() {
                // So that a restored disk does not revive the agent after its removal from the partition.
                let entries = OwnEntries(Arc::clone(&self.parts.directory));
                // A staged record has no sequence, which would mean that it was never stored.
                let stored = AgentRecord {
                    sequence: 1,
                    ..record.clone()
                };
                let _recorded_later = entries.leave(&stored).await;
            }
        }
        // A backup must find each agent in some ledger.
        let _running = self.parts.gateway.outboxes_running().await;
        Ok(source.ledger.discard(staged.id, staged.attempt).await?)
    }

    /// Whether the directory has this agent in another partition than `ledger`.
    pub(crate) fn has_left(
        &self,
        agent: &Address,
        id: AgentId,
        ledger: Option<PartitionId>,
    ) -> bool {
        let entry = self.entry(agent).0.filter(|entry| entry.id == id);
        let listed = entry.and_then(|entry| entry.partition);
        listed.is_some_and(|listed| Some(listed.id) != ledger)
    }

    /// Discards an agent that [has left](Self::has_left) a ledger, and that a restored disk or a recovery has brought back. The caller
    /// holds [`Source::staging`].
    pub(crate) async fn discard_revived(
        self: &Arc<Self>,
        source: &Source,
        agent: &Address,
        id: AgentId,
    ) -> Result<(), PartitionError> {
        let revision = self.entry(agent).1;
        if !self.has_left(agent, id, source.ledger.partition()) {
            return Ok(());
        }
        // The agent may have come back, which a node that is behind the directory does not know. None comes back to a node.
        if source.ledger.partition().is_some() {
            let unchanged = Change {
                conditions: vec![(row_name(agent), revision)],
                writes: Vec::new(),
            };
            let confirmed = self.service.cluster().commit(unchanged).await;
            confirmed.map_err(|error| PartitionError::Unavailable(error.to_string()))?;
        }
        let port = self.parts.gateway.routes().get(agent);
        if port.is_some_and(|port| Arc::ptr_eq(&port.home, &source.home)) {
            self.parts
                .registry
                .withdraw(agent.clone(), async { true })
                .await?;
        }
        tracing::warn!(%agent, "this node discards an outdated copy of an agent, which has moved into a partition since");
        source.ledger.stage(id, UNNUMBERED).await?;
        self.settle_staged(source).await?;
        // If this node leads the agent's partition, it has not loaded the agent beside that copy.
        let led = self
            .partition_of(agent)
            .and_then(|partition| self.led(partition).ok());
        if let Some(led) = led
            && let Some((home, _)) = led.loaded.get()
        {
            let mut records = led.ledger.agents()?;
            records.retain(|record| record.id == id);
            self.start_agents(home, records).await?;
        }
        Ok(())
    }

    /// Settles the moves that a stop of this node has interrupted. Then discards revived agents, for as long as the node runs.
    pub(crate) fn resume_moves(self: &Arc<Self>) -> Result<(), LedgerError> {
        let staged = self.parts.store.staged()?.into_iter();
        let agents: Vec<_> = staged.filter_map(|one| Some(one.record?.address)).collect();
        // The partition is not known, and does not matter: this only keeps the entries.
        let unknown = Some(PartitionId(0));
        (agents.iter()).for_each(|agent| self.parts.directory.set_moving(agent, unknown));
        let (partitions, source) = (Arc::clone(self), self.pinned());
        self.service.spawn(async move {
            partitions.parts.registry.loaded().await;
            let staging = source.staging.lock().await;
            let leaving = Leaving::new(&partitions, agents, unknown);
            partitions.settle_all(&source).await;
            drop((leaving, staging));
            partitions.discard_revived_pinned(&source).await;
        });
        Ok(())
    }

    async fn discard_revived_pinned(self: &Arc<Self>, source: &Source) {
        let (routes, mut revision) = (
            self.parts.gateway.routes(),
            self.service.cluster().revision(),
        );
        loop {
            revision.mark_unchanged();
            let mut pinned = routes.in_home(&source.home);
            pinned.retain(|port| self.has_left(&port.address, port.id, None));
            for port in &pinned {
                let _staging = source.staging.lock().await;
                match self.discard_revived(source, &port.address, port.id).await {
                    Ok(()) => self.settle_all(source).await,
                    Err(error) => {
                        tracing::debug!(agent = %port.address, %error, "an outdated copy of an agent is not discarded yet");
                    }
                }
            }
            sleep(RETRY_AFTER).await;
            if pinned.is_empty() && revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
