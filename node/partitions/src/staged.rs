//! Runs or discards the agents that a move has left in a ledger of this node, as the directory says.

use std::{collections::HashMap, sync::Arc, time::Duration};

use caxton_actors::ports::{
    AgentRecord, Ledger as _, LedgerError, PartitionId, remote::AgentDirectory as _, unix_ms,
};
use caxton_capabilities::{Address, AgentId};
use caxton_cluster::directory::OwnEntries;
use caxton_metadata::Change;
use caxton_store::{StagedAgent, UNNUMBERED};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    calls::PartitionError,
    entries::row_name,
    moves::{Leaving, Source},
    partitions::Partitions,
    splits::Placed,
    transfer::{Owner, settle},
};

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// An agent that has not arrived after a day is deleted: its move or restore has failed.
const STAGED_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

impl Partitions {
    /// Finishes or undoes all moves out of a ledger. The caller holds [`Source::staging`].
    pub(crate) async fn settle_all(self: &Arc<Self>, source: &Source) {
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
                    let adopted = self.gateway.adopt_token(&source.home, &mut record);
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
                let entries = OwnEntries(Arc::clone(&self.directory));
                // A staged record has no sequence, which would mean that it was never stored.
                let stored = AgentRecord {
                    sequence: 1,
                    ..record.clone()
                };
                let _recorded_later = entries.leave(&stored).await;
            }
        }
        // A backup must find each agent in some ledger.
        let _running = self.gateway.outboxes_running().await;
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
        let port = self.gateway.routes().get(agent);
        if port.is_some_and(|port| Arc::ptr_eq(&port.home, &source.home)) {
            self.registry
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
        (agents.iter()).for_each(|agent| self.directory.set_moving(agent, unknown));
        let (partitions, source) = (Arc::clone(self), self.pinned());
        self.service.spawn(async move {
            partitions.registry.loaded().await;
            let staging = source.staging.lock().await;
            let leaving = Leaving::new(&partitions, agents, unknown);
            partitions.settle_all(&source).await;
            drop((leaving, staging));
            partitions.discard_revived_pinned(&source).await;
        });
        Ok(())
    }

    async fn discard_revived_pinned(self: &Arc<Self>, source: &Source) {
        let (routes, mut revision) = (self.gateway.routes(), self.service.cluster().revision());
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
