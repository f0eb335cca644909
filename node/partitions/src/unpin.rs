//! Moves a pinned agent into a partition, and receives agents there.
//!
//! The agent is staged in both ledgers while it moves. Its entry in the directory decides which of them keeps it, also after a
//! crash of either node, and after the node was restored from a copy in which the agent is still pinned.

use std::{cell::Cell, sync::Arc, time::Duration};

use caxton_actors::ports::{
    AgentRecord, Ledger as _, LedgerError, PartitionId, remote::AgentDirectory as _,
};
use caxton_capabilities::{Address, AgentId, Name};
use caxton_control::{
    directory::OwnEntries,
    replicated::{AgentRow, Change},
};
use caxton_store::{AgentPart, StoredLedger};
use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{
    agents::LedAgents,
    calls::{HostCall, LEADER_WITHIN, PartitionError},
    entries::row_name,
    locked,
    partitions::Partitions,
    placement::Placement,
    ports::Refusal,
};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Whether no outbox of a ledger contains a message of `agent`.
fn has_sent(ledger: &StoredLedger, agent: &Address) -> bool {
    let is_waiting = Cell::new(false);
    let note = |message: &caxton_actors::envelope::Envelope| {
        is_waiting.set(is_waiting.get() || message.sender.as_agent() == Some(agent));
        Ok::<_, LedgerError>(None)
    };
    ledger
        .view()
        .and_then(|view| view.export_outboxes(&note, &mut |_, _| Ok(())))
        .is_ok()
        && !is_waiting.get()
}

fn refusal(error: LedgerError) -> Refusal {
    match error {
        LedgerError::Deposed | LedgerError::Busy => Refusal::NotLeader,
        other => Refusal::Other(other.to_string()),
    }
}

impl Partitions {
    fn led(&self, partition: PartitionId) -> Result<Arc<LedAgents>, Refusal> {
        let led = locked(&self.led)
            .get(&partition)
            .and_then(std::sync::Weak::upgrade);
        led.filter(|_| self.leads(partition))
            .ok_or(Refusal::NotLeader)
    }

    /// Imports a part of an agent into a partition that this node leads. After the last one, returns the agent's entry.
    pub(crate) async fn import(
        &self,
        from: &Name,
        partition: PartitionId,
        agent: &Address,
        id: AgentId,
        part: AgentPart,
    ) -> Result<Vec<u8>, Refusal> {
        // SECURITY: a member can only move its own agents. The leader of the control group restores backups.
        let is_own = self
            .entry(agent)
            .0
            .is_some_and(|entry| entry.id == id && entry.node == from.as_str());
        if !is_own && self.service.cluster().leader().as_ref() != Some(from) {
            return Err(format!("agent `{agent}` is not pinned to node `{from}`").into());
        }
        let (led, is_last) = (self.led(partition)?, matches!(part, AgentPart::Record(_)));
        led.ledger.import(id, part).await.map_err(refusal)?;
        let Some((_, entries)) = led.loaded.get().filter(|_| is_last) else {
            return Ok(Vec::new());
        };
        let staged = led
            .ledger
            .staged()
            .map_err(refusal)?
            .into_iter()
            .filter_map(|staged| staged.record);
        let record = { staged }.find(|record| record.id == id && record.address == *agent);
        Ok(entries
            .row_of(&record.ok_or("the record belongs to another agent")?)
            .encode())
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
            if port.is_some_and(|port| port.home.partition() == Some(partition)) {
                return Ok(());
            }
            if let Some((home, entries)) = led.loaded.get() {
                entries.compare_now();
                // It was not loaded while this node had a restored copy of it.
                if self.parts.gateway.routes().get(agent).is_none() {
                    let mut records = led.ledger.agents().map_err(refusal)?;
                    records.retain(|record| record.address == *agent);
                    let _tried_again = led.start(home, records).await;
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(Refusal::NotLeader)
    }

    /// Moves an agent that is pinned to this node into a partition, with its keys and waiting messages.
    ///
    /// # Cancel safety
    /// The move goes on.
    pub async fn unpin(
        self: &Arc<Self>,
        agent: Address,
        placement: &Placement,
    ) -> Result<PartitionId, PartitionError> {
        let record = self.parts.registry.get(agent.clone()).await?;
        if !self
            .entry(&agent)
            .0
            .is_some_and(|entry| entry.id == record.id && entry.partition.is_none())
        {
            return Err(PartitionError::Conflict(format!(
                "the name `{agent}` belongs to another agent in the cluster's directory: deploy this one under a new name"
            )));
        }
        let partition = self.place(&agent, placement).await?;
        for version in record
            .versions
            .iter()
            .filter(|version| !version.is_remote())
        {
            let distributed = self.distribute(partition, version.program).await;
            if version.number == record.current {
                distributed?;
            }
        }
        let (partitions, (done, result)) = (Arc::clone(self), oneshot::channel());
        self.service
            .spawn(async move { drop(done.send(partitions.relocate(agent, partition).await)) });
        let stopping = || {
            PartitionError::Unavailable(
                "the node is stopping: it finishes or undoes the move at its next start".to_owned(),
            )
        };
        result
            .await
            .map_err(|_dropped| stopping())?
            .map(|()| partition)
    }

    async fn relocate(
        self: &Arc<Self>,
        agent: Address,
        partition: PartitionId,
    ) -> Result<(), PartitionError> {
        let (parts, ledger, sender) = (
            &self.parts,
            StoredLedger::clone(&self.parts.store),
            agent.clone(),
        );
        if parts.gateway.partition_of(&agent).is_some() {
            return Err(PartitionError::Conflict(format!(
                "agent `{agent}` is moving already"
            )));
        }
        // From now on messages that do not find the agent here wait for it in the partition.
        parts.directory.set_moving(&agent, Some(partition));
        let withdrawn = parts
            .registry
            .withdraw(agent.clone(), move || has_sent(&ledger, &sender))
            .await;
        let record = withdrawn.inspect_err(|_| parts.directory.set_moving(&agent, None))?;
        let moved = self.send_agent(&record, partition).await;
        if self.settle(&record).await {
            Ok(())
        } else {
            moved
        }
    }

    /// Stages the agent here and in the partition, and then changes its entry.
    async fn send_agent(
        self: &Arc<Self>,
        record: &AgentRecord,
        partition: PartitionId,
    ) -> Result<(), PartitionError> {
        self.parts.store.stage(record.id).await?;
        let (view, own, (parts, mut exported)) =
            (self.parts.store.view()?, record.clone(), mpsc::channel(1));
        let export = spawn_blocking(move || {
            let mut sink = |_, part| {
                parts
                    .blocking_send(part)
                    .map_err(|_given_up| LedgerError::Closed)
            };
            view.export_agents(std::slice::from_ref(&own), &mut sink)?;
            sink(own.id, view.arrivals()?)?;
            sink(own.id, view.next_sequence()?)?;
            sink(own.id, AgentPart::record(&own)?)
        });
        let mut entry = Vec::new();
        while let Some(part) = exported.recv().await {
            entry = self
                .call_leader(
                    partition,
                    &HostCall::Import(partition, record.address.clone(), record.id, part),
                )
                .await?;
        }
        export.await.unwrap_or(Err(LedgerError::Closed))?;
        let (name, (_, revision)) = (row_name(&record.address), self.entry(&record.address));
        let change = Change {
            conditions: vec![(name.clone(), revision)],
            writes: vec![(name, Some(entry))],
        };
        let committed = self.service.cluster().commit(change).await;
        committed.map_err(|error| {
            PartitionError::Unavailable(format!("the agent stays pinned: {error}"))
        })
    }

    /// Finishes or undoes the move of an agent, as its entry says. Returns whether it has moved.
    async fn settle(self: &Arc<Self>, record: &AgentRecord) -> bool {
        loop {
            match self.try_to_settle(record).await {
                Ok(has_moved) => {
                    self.parts.directory.set_moving(&record.address, None);
                    return has_moved;
                }
                Err(error) => {
                    tracing::debug!(agent = %record.address, %error, "the move of an agent is not settled yet")
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn try_to_settle(self: &Arc<Self>, record: &AgentRecord) -> Result<bool, PartitionError> {
        let (store, agent, name) = (
            &self.parts.store,
            &record.address,
            row_name(&record.address),
        );
        let is_staged = store.staged()?.iter().any(|staged| staged.id == record.id);
        let (entry, revision) = self.entry(agent);
        let is_pinned = |entry: &AgentRow| entry.id == record.id && entry.partition.is_none();
        if let Some(pinned) = entry.clone().filter(is_pinned) {
            if is_staged {
                // After this write, an earlier one whose outcome is unknown can no longer be committed.
                let change = Change {
                    conditions: vec![(name.clone(), revision)],
                    writes: vec![(name, Some(pinned.encode()))],
                };
                self.service
                    .cluster()
                    .commit(change)
                    .await
                    .map_err(|error| PartitionError::Unavailable(error.to_string()))?;
                store.promote(record).await?;
            }
            let records = store
                .agents()?
                .into_iter()
                .filter(|stored| stored.id == record.id);
            self.parts
                .registry
                .load(self.parts.gateway.node_home(), records.collect())
                .await?;
            return Ok(false);
        }
        if !self.service.cluster().has_caught_up() {
            return Err(PartitionError::Unavailable(
                "this node has not caught up with its cluster".to_owned(),
            ));
        }
        // Without an entry the agent has moved, and was removed there.
        if let Some(partition) = entry
            .filter(|entry| entry.id == record.id)
            .and_then(|entry| entry.partition)
        {
            self.call_leader(
                partition.id,
                &HostCall::Promote(partition.id, agent.clone()),
            )
            .await?;
        }
        // So that a restored disk does not revive the agent after its removal from the partition.
        let entries = OwnEntries(Arc::clone(&self.parts.directory));
        let _recorded_later = entries.leave(record).await;
        if is_staged {
            store.discard(record.id).await?;
        }
        Ok(true)
    }

    /// Discards the pinned agents that have moved into a partition: a restored disk has brought them back. Never returns.
    pub(crate) async fn discard_moved(self: Arc<Self>) {
        let (gateway, mut revision) = (&self.parts.gateway, self.service.cluster().revision());
        self.parts.registry.loaded().await;
        loop {
            revision.mark_unchanged();
            let mut pinned = gateway.routes().in_home(gateway.node_home());
            pinned.retain(|port| {
                let (entry, _) = self.entry(&port.address);
                entry.is_some_and(|entry| entry.id == port.id && entry.partition.is_some())
            });
            for port in &pinned {
                if let Err(error) = self.discard_pinned(&port.address).await {
                    tracing::debug!(agent = %port.address, %error, "an outdated copy of an agent is not discarded yet");
                }
            }
            sleep(RETRY_AFTER).await;
            if pinned.is_empty() && revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn discard_pinned(self: &Arc<Self>, agent: &Address) -> Result<(), PartitionError> {
        let registry = &self.parts.registry;
        let record = registry.withdraw(agent.clone(), || true).await?;
        tracing::warn!(%agent, "this node discards its copy of an agent, which is from a backup: the agent was unpinned since, and runs in its partition");
        let staged = self.parts.store.stage(record.id).await;
        // In a task, because it waits for a leader of the partition.
        let partitions = Arc::clone(self);
        self.service.spawn(async move {
            partitions.settle(&record).await;
        });
        Ok(staged?)
    }

    /// Settles the moves that a stop of this node has interrupted.
    pub(crate) fn resume_moves(self: &Arc<Self>) -> Result<(), LedgerError> {
        for staged in self.parts.store.staged()? {
            let partitions = Arc::clone(self);
            if let Some(record) = &staged.record {
                // The partition is not known, and does not matter: this only keeps the agent's entry.
                self.parts
                    .directory
                    .set_moving(&record.address, Some(PartitionId(0)));
            }
            self.service.spawn(async move {
                match staged.record {
                    Some(record) => drop(partitions.settle(&record).await),
                    None => drop(partitions.parts.store.discard(staged.id).await),
                }
            });
        }
        Ok(())
    }
}
