//! Moves agents from one ledger into a partition. It knows only the ports.
//!
//! ```text
//!   directory    entry: here ──rewritten──▶ here, at revision N ───────────── if still at N ──▶ there
//!   this ledger  runs, and sends its requests ──▶ stopped and staged ──▶ sends the rest         discards it
//!   partition                 stages it as attempt N, and receives the parts                    runs it
//! ```
//!
//! INVARIANT: the entry decides which ledger keeps the agent, whichever node fails. Each side acts on it only when its revision is
//! above N, because then attempt N can no longer change it. So to undo a move, the entry is rewritten first.

use std::collections::BTreeMap;

use caxton_actors::{
    blocking::spawn_blocking,
    ports::{AgentRecord, LedgerError, PartitionId},
};
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{AgentRow, Change};
use caxton_store::{AgentPart, Departure, PartSink, StagedAgent, StoredLedger, UNNUMBERED};
use futures_util::future::{BoxFuture, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::{calls::PartitionError, entries::row_name, ports::Cluster};

/// A call ends with the part that makes it this large.
const CALL_BYTES: usize = 1 << 20;

/// A part of an agent, for the leader of the partition that receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Import {
    pub agent: Address,
    pub id: AgentId,
    pub attempt: u64,
    pub part: AgentPart,
}

/// The partition that receives agents.
pub trait Destination: Sync {
    /// Passes parts to [`import`] on its leader. They may be passed more than once.
    fn send(&self, parts: Vec<Import>) -> BoxFuture<'_, Result<(), PartitionError>>;
}

/// Writes parts into the ledger that receives them. They share a commit.
pub async fn import(ledger: &StoredLedger, parts: Vec<Import>) -> Result<(), LedgerError> {
    let (mut imported, mut has_begun) = (Vec::new(), false);
    for one in parts {
        let begins = matches!(one.part, AgentPart::Begin);
        if has_begun && !begins {
            try_join_all(imported.drain(..)).await?;
        }
        has_begun = begins;
        imported.push(ledger.import(one.id, one.attempt, one.part));
    }
    try_join_all(imported).await.map(drop)
}

/// The entry of an agent, and its revision; 0 without one.
pub fn entry(cluster: &dyn Cluster, agent: &Address) -> (Option<AgentRow>, u64) {
    let row = cluster.get(&row_name(agent));
    row.map_or((None, 0), |row| {
        (AgentRow::decode(&row.bytes).ok(), row.revision)
    })
}

fn is_in(entry: &AgentRow, agent: AgentId, ledger: Option<PartitionId>) -> bool {
    entry.id == agent && entry.partition.map(|partition| partition.id) == ledger
}

/// Writes entries if they still have these revisions.
async fn replace(
    cluster: &dyn Cluster,
    entries: Vec<(&Address, u64, AgentRow)>,
) -> Result<(), PartitionError> {
    let mut change = Change::default();
    for (agent, revision, entry) in entries {
        change.conditions.push((row_name(agent), revision));
        change.writes.push((row_name(agent), Some(entry.encode())));
    }
    let committed = cluster.commit(change).await;
    committed.map_err(|error| PartitionError::Unavailable(error.to_string()))
}

/// Rewrites the entries of those agents that the directory has in `ledger`, so that no attempt to move them can still succeed.
pub async fn end_attempts(
    cluster: &dyn Cluster,
    ledger: &StoredLedger,
    records: &[AgentRecord],
) -> Result<(), PartitionError> {
    let own = records.iter().filter_map(|record| {
        let (entry, revision) = entry(cluster, &record.address);
        let entry = entry.filter(|entry| is_in(entry, record.id, ledger.partition()))?;
        Some((&record.address, revision, entry))
    });
    replace(cluster, own.collect()).await
}

/// One attempt to move some agents of a ledger.
pub struct Transfer<'a> {
    cluster: &'a dyn Cluster,
    ledger: &'a StoredLedger,
    destination: &'a dyn Destination,
    /// Each agent with its entry, whose revision is the number of the attempt.
    agents: BTreeMap<AgentId, (Address, AgentRow, u64)>,
}

impl std::fmt::Debug for Transfer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Transfer").field(&self.agents).finish()
    }
}

impl<'a> Transfer<'a> {
    /// Sends what can be sent while the agents run. The [`Departure`] is for [`Self::send_rest`].
    pub async fn begin(
        cluster: &'a dyn Cluster,
        ledger: &'a StoredLedger,
        destination: &'a dyn Destination,
        records: &[AgentRecord],
    ) -> Result<(Self, Departure), PartitionError> {
        end_attempts(cluster, ledger, records).await?;
        let own = records.iter().map(|record| {
                let (entry, revision) = entry(cluster, &record.address);
                let entry = entry.filter(|entry| is_in(entry, record.id, ledger.partition()));
                let entry = entry.ok_or_else(|| PartitionError::Conflict(format!(
                    "the name `{}` belongs to another agent in the cluster's directory: deploy this one under a new name",
                    record.address
                )))?;
                Ok((record.id, (record.address.clone(), entry, revision)))
            });
        let transfer = Self {
            cluster,
            ledger,
            destination,
            agents: own.collect::<Result<_, PartitionError>>()?,
        };
        let begins = records.iter().map(|record| (record.id, AgentPart::Begin));
        let begins = begins.filter_map(|part| transfer.import_of(part));
        destination.send(begins.collect()).await?;
        let mut departure = Departure::of(records);
        // The second round has the requests that arrived during the first.
        for _ in 0..2 {
            let export = move |view: &StoredLedger, sink: PartSink<'_, LedgerError>| {
                departure.export_requests(view, sink).map(|()| departure)
            };
            departure = transfer.send(export).await?;
        }
        Ok((transfer, departure))
    }

    fn import_of(&self, (id, part): (AgentId, AgentPart)) -> Option<Import> {
        let (agent, _, attempt) = self.agents.get(&id)?;
        Some(Import {
            agent: agent.clone(),
            id,
            attempt: *attempt,
            part,
        })
    }

    /// Sends the parts that `export` reads from a new view.
    async fn send<T: Send + 'static>(
        &self,
        export: impl FnOnce(&StoredLedger, PartSink<'_, LedgerError>) -> Result<T, LedgerError>
        + Send
        + 'static,
    ) -> Result<T, PartitionError> {
        let (view, (calls, mut exported)) = (self.ledger.view()?, mpsc::channel(1));
        let export = spawn_blocking(move || {
            let (mut parts, mut bytes) = (Vec::new(), 0);
            let result = export(&view, &mut |agent, part| {
                bytes += part.bytes();
                parts.push((agent, part));
                if bytes >= CALL_BYTES {
                    bytes = 0;
                    let sent = calls.blocking_send(std::mem::take(&mut parts));
                    sent.map_err(|_given_up| LedgerError::Closed)?;
                }
                Ok(())
            });
            result.map(|result| (result, parts))
        });
        let send = async |parts: Vec<_>| {
            let parts = parts.into_iter().filter_map(|part| self.import_of(part));
            self.destination.send(parts.collect()).await
        };
        while let Some(parts) = exported.recv().await {
            send(parts).await?;
        }
        let (result, parts) = export.await.unwrap_or(Err(LedgerError::Closed))?;
        if !parts.is_empty() {
            send(parts).await?;
        }
        Ok(result)
    }

    /// Stages those of the agents that have `stopped`, and whose messages have left the outboxes. Then sends the rest of them. The
    /// others stay. [`settle`] MUST follow for each, also after an error.
    pub async fn send_rest(
        &mut self,
        departure: Departure,
        stopped: &[AgentRecord],
    ) -> Result<(), PartitionError> {
        (self.agents).retain(|id, _| stopped.iter().any(|record| record.id == *id));
        let staged =
            (self.agents.iter()).map(|(id, (.., attempt))| self.ledger.stage(*id, *attempt));
        try_join_all(staged.collect::<Vec<_>>()).await?;
        let stopped = stopped.to_vec();
        let export = move |view: &StoredLedger, sink: PartSink<'_, LedgerError>| {
            departure.export_rest(view, &stopped, sink)
        };
        let letters = self.send(export).await?.into_iter();
        let noted = letters.map(|(agent, letters)| self.ledger.stage_letters(agent, letters));
        try_join_all(noted.collect::<Vec<_>>()).await?;
        Ok(())
    }

    /// Gives the agents to the partition, with the entries that `moved` makes of the present ones.
    pub async fn commit(
        self,
        moved: impl Fn(&Address, &AgentRow) -> AgentRow,
    ) -> Result<(), PartitionError> {
        let entries = self.agents.values();
        let entries =
            entries.map(|(agent, entry, revision)| (agent, *revision, moved(agent, entry)));
        replace(self.cluster, entries.collect()).await
    }
}

/// Which ledger keeps a staged agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This one: promote the agent.
    Here,
    /// Another one, or none: discard it.
    Elsewhere,
    /// The attempt can still succeed, or this node has not caught up with the directory.
    Undecided,
}

/// Finds the owner of an agent that is staged in the ledger of `partition`, or of this node. If the agent was leaving, this ends the
/// attempt. `address_of` finds an entry by the agent's id.
pub async fn settle(
    cluster: &dyn Cluster,
    partition: Option<PartitionId>,
    staged: &StagedAgent,
    address_of: impl Fn(AgentId) -> Option<Address>,
) -> Result<Owner, PartitionError> {
    // In this order, so that a missing entry is not older than the attempt.
    let is_current = *cluster.revision().borrow() >= staged.attempt && cluster.has_caught_up();
    let agent = staged.record.as_ref().map(|record| record.address.clone());
    let agent = agent.or_else(|| address_of(staged.id));
    let (entry, revision) = (agent.as_ref()).map_or((None, 0), |agent| entry(cluster, agent));
    let is_numbered = staged.attempt != UNNUMBERED;
    let has_ended = is_current && (entry.is_none() || revision > staged.attempt);
    match agent.zip(entry.filter(|entry| is_in(entry, staged.id, partition))) {
        Some((agent, entry)) if staged.is_leaving => {
            replace(cluster, vec![(&agent, revision, entry)]).await?;
            Ok(Owner::Here)
        }
        Some(_) if staged.record.is_some() && revision > staged.attempt => Ok(Owner::Here),
        // A restore writes the entries last.
        None if has_ended && (is_numbered || staged.is_leaving) => Ok(Owner::Elsewhere),
        Some(_) | None => Ok(Owner::Undecided),
    }
}
