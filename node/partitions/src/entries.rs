//! The entries of a partition's agents in the cluster's directory. They are in another group than the agents, so each leader
//! compares both: a deployment or removal may have ended between its two commits.
//!
//! An imported agent is the exception: its entry is written last, and makes it an agent of the partition.

mod index;
mod schedule;

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use caxton_actors::ports::{
    AgentRecord, Ledger as _, PartitionId, TokenAuthority, Version,
    remote::{AgentDirectory, DirectoryError, TenantUsage},
};
use caxton_capabilities::{Address, AgentId, TenantId};
use caxton_metadata::{AGENTS, AgentRow, Change, CommitError, InPartition};
use futures_util::future::BoxFuture;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::index::EntryIndex;
use self::{
    index::Listed,
    schedule::{Due, LastComparison},
};
use crate::{
    agents::LedAgents, calls::PartitionError, locked, moves::Source, partitions::Partitions,
};

/// Attempts to write an entry while others change it.
const ATTEMPTS_MAX: u32 = 5;

/// How long a writer waits for the change that its own conflicts with.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The shortest time between two comparisons, unless one is requested.
const COMPARE_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn row_name(agent: &Address) -> String {
    format!("{AGENTS}{}", agent.unit())
}

impl Partitions {
    /// The entries whose names start with `prefix`.
    pub(crate) fn entries(
        &self,
        prefix: &str,
    ) -> impl Iterator<Item = (Address, AgentRow, u64)> + use<> {
        let rows = self
            .parts
            .control
            .list(&format!("{AGENTS}{prefix}"))
            .into_iter();
        rows.filter_map(|(name, row)| {
            Some((
                Address::parse_unit(name.strip_prefix(AGENTS)?).ok()?,
                AgentRow::decode(&row.bytes).ok()?,
                row.revision,
            ))
        })
    }

    /// The agents in partitions, of one tenant or of all.
    pub fn agents_of(&self, tenant: Option<&TenantId>) -> Vec<Address> {
        let entries = self.entries(
            &tenant
                .map(|tenant| format!("{tenant}/"))
                .unwrap_or_default(),
        );
        entries
            .filter_map(|(agent, row, _)| {
                row.partition
                    .filter(|_| agent.shard.is_none())
                    .map(|_| agent)
            })
            .collect()
    }

    /// All agents in partitions.
    #[must_use]
    pub fn agents(&self) -> Vec<(AgentId, Address)> {
        let all = self.entries("");
        all.filter_map(|(agent, row, _)| {
            row.partition
                .filter(|_| agent.shard.is_none())
                .map(|_| (row.id, agent))
        })
        .collect()
    }

    /// The entry of an agent, and its revision; 0 without one.
    pub(crate) fn entry(&self, agent: &Address) -> (Option<AgentRow>, u64) {
        crate::transfer::entry(self.service.cluster(), agent)
    }

    fn current_index(&self) -> MutexGuard<'_, EntryIndex> {
        let mut index = locked(&self.index);
        let changes = self.parts.control.changes(AGENTS, index.cursor);
        index.apply(changes);
        index
    }

    pub(crate) fn listed(&self, partition: PartitionId) -> Arc<Listed> {
        self.current_index().listed(partition)
    }

    /// Refuses the name of an agent that exists outside `partition`. That of a removed node's pinned agent is free.
    pub(crate) fn refuse_taken(
        &self,
        agent: &Address,
        entry: Option<&AgentRow>,
        partition: Option<PartitionId>,
    ) -> Result<(), DirectoryError> {
        let Some(entry) = entry else { return Ok(()) };
        match (entry.partition, entry.node.parse()) {
            (Some(own), _) if Some(own.id) != partition => {
                Err(DirectoryError::Exists(agent.clone()))
            }
            (None, Ok(node)) if self.service.cluster().members().contains_key(&node) => {
                Err(DirectoryError::Taken {
                    agent: agent.clone(),
                    node,
                })
            }
            _ => Ok(()),
        }
    }

    /// What the quota of a tenant counts in the whole cluster, without an agent that is `replaced`.
    pub fn usage(&self, tenant: &TenantId, replaced: Option<&Address>) -> TenantUsage {
        let members = self.service.cluster().members();
        self.current_index()
            .usage(tenant, replaced, |pinned, node| {
                let port = self.gateway.routes().get(pinned);
                let bytes = port.map_or(0, |port| self.memory_limit(&port.version()));
                members.contains_key(node).then_some(bytes)
            })
    }

    pub(crate) fn memory_limit(&self, version: &Version) -> u64 {
        self.parts.runtime.memory_limit(version)
    }
}

struct Shared {
    partitions: Arc<Partitions>,
    partition: PartitionId,
    authority: Arc<dyn TokenAuthority>,
    /// New agents that may have an entry, and that no comparison has found in the ledger yet.
    deploying: Mutex<HashSet<AgentId>>,
    /// Requests a comparison.
    due: Notify,
}

/// Writes the entries of one partition.
#[derive(Clone)]
pub(crate) struct Entries(Arc<Shared>);

impl Entries {
    pub(crate) fn new(
        partitions: &Arc<Partitions>,
        partition: PartitionId,
        authority: Arc<dyn TokenAuthority>,
    ) -> Self {
        let partitions = Arc::clone(partitions);
        Self(Arc::new(Shared {
            partitions,
            partition,
            authority,
            deploying: Mutex::default(),
            due: Notify::new(),
        }))
    }

    pub(crate) fn compare_now(&self) {
        self.0.due.notify_one();
    }

    /// The entry that an agent should have.
    pub(crate) fn row_of(&self, agent: &AgentRecord) -> AgentRow {
        let version = agent.current_version();
        AgentRow {
            id: agent.id,
            node: String::new(),
            services: agent.listed_services(),
            created_ms: agent.created_ms,
            partition: Some(InPartition {
                id: self.0.partition,
                holder: *self.0.authority.key(&agent.address).public().as_bytes(),
                memory_bytes: version.map_or(0, |version| self.0.partitions.memory_limit(version)),
            }),
        }
    }

    /// Writes the entry of the agent `id`, or deletes it.
    async fn write(
        &self,
        agent: &Address,
        id: AgentId,
        row: Option<AgentRow>,
    ) -> Result<(), DirectoryError> {
        let (partitions, name) = (&self.0.partitions, row_name(agent));
        let (control, mut last) = (&partitions.parts.control, CommitError::Unavailable);
        for _ in 0..ATTEMPTS_MAX {
            let mut revision = control.revision();
            revision.mark_unchanged();
            let (entry, condition) = partitions.entry(agent);
            let is_own = |entry: &AgentRow| {
                entry.id == id
                    && entry
                        .partition
                        .is_some_and(|own| own.id == self.0.partition)
            };
            if entry == row || (row.is_none() && !entry.as_ref().is_some_and(is_own)) {
                return Ok(());
            }
            // It has no record meanwhile, and a deployment would take it for a new one.
            if entry.as_ref().is_some_and(|entry| entry.id != id) && partitions.is_moving(agent) {
                return Err(DirectoryError::Unavailable(format!(
                    "agent `{agent}` is moving"
                )));
            }
            partitions.refuse_taken(agent, entry.as_ref(), Some(self.0.partition))?;
            let change = Change {
                conditions: vec![(name.clone(), condition)],
                writes: vec![(name.clone(), row.as_ref().map(AgentRow::encode))],
            };
            last = match control.commit(change).await {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            // The rows of this node are a moment old, or the answer was lost.
            if !matches!(last, CommitError::Conflict(_) | CommitError::Unknown) {
                break;
            }
            let _late = timeout(CATCH_UP, revision.changed()).await;
        }
        self.compare_now();
        Err(DirectoryError::Unavailable(last.to_string()))
    }
}

impl AgentDirectory for Entries {
    fn enter(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let (entries, address, row) = (self.clone(), agent.address.clone(), self.row_of(agent));
        if agent.sequence == 0 {
            locked(&self.0.deploying).insert(agent.id);
        }
        Box::pin(async move { entries.write(&address, row.id, Some(row)).await })
    }

    fn leave(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let (entries, address, id) = (self.clone(), agent.address.clone(), agent.id);
        locked(&self.0.deploying).remove(&id);
        Box::pin(async move { entries.write(&address, id, None).await })
    }

    fn usage_besides(&self, agent: &Address) -> TenantUsage {
        self.0.partitions.usage(&agent.tenant, Some(agent))
    }
}

enum Compared {
    All,
    /// Some agents are still on their way.
    ForNow,
}

impl LedAgents {
    /// Keeps entries and tokens valid. Never returns.
    pub(crate) async fn keep_entries(&self, source: &Source, entries: &Entries) {
        let (service, mut issuers) = (&self.partitions.service, None);
        let mut compared: Option<LastComparison<Arc<Listed>>> = None;
        let mut revision = service.cluster().revision();
        loop {
            revision.mark_unchanged();
            let copies = service.layout().revisions.get(&self.partition).copied();
            let now = Some((
                copies,
                service.cluster().members().into_keys().collect::<Vec<_>>(),
            ));
            if issuers != now {
                self.partitions.registry.renew_tokens().await;
                issuers = now;
            }
            let listed = self.partitions.listed(self.partition);
            let has_staged = || !self.ledger.staged().is_ok_and(|staged| staged.is_empty());
            let due = (compared.as_ref()).map_or(Due::Now, |last| {
                last.due(&listed, Instant::now(), has_staged)
            });
            if due == Due::Now {
                let agents = listed.len();
                let last = LastComparison::new(listed, agents, Instant::now());
                let done = self.compare(source, entries).await;
                if let Err(error) = &done {
                    tracing::debug!(partition = self.partition.0, %error, "the directory is not compared with a partition yet");
                }
                compared = matches!(done, Ok(Compared::All)).then_some(last);
            }
            let is_done = compared.is_some();
            let changed = async {
                if !is_done {
                    // An agent that has arrived must run as soon as its entry says so.
                    let _changed_or_due = timeout(COMPARE_EVERY, revision.changed()).await;
                    return sleep(COMPARE_EVERY / 200).await;
                }
                sleep(COMPARE_EVERY).await;
                if due != Due::Later && revision.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = entries.0.due.notified() => compared = None,
                () = changed => {}
            }
        }
    }

    async fn compare(
        &self,
        source: &Source,
        entries: &Entries,
    ) -> Result<Compared, PartitionError> {
        let _staging = source.staging.lock().await;
        // INVARIANT: before the ledger is read, so that no entry is newer than the agents.
        let listed = self.partitions.listed(self.partition);
        let (partitions, mut known) = (&self.partitions, locked(&entries.0.deploying).clone());
        let parts = &partitions.parts;
        known.extend(self.ledger.staged()?.iter().map(|staged| staged.id));
        let has_staged = partitions.settle_staged(source).await?;
        let agents = self.ledger.agents()?;
        // INVARIANT: a deposed leader does not know the agents of its successor, and must not delete their entries.
        self.ledger.flush().await?;
        known.extend(agents.iter().map(|agent| agent.id));
        let stored: HashSet<AgentId> = agents.iter().map(|agent| agent.id).collect();
        locked(&entries.0.deploying).retain(|id| !stored.contains(id));

        let mut change = Change::default();
        for (agent, (_, revision)) in listed
            .iter()
            .filter(|(_, (row, _))| !known.contains(&row.id))
        {
            change.conditions.push((row_name(agent), *revision));
            change.writes.push((row_name(agent), None));
        }
        if !change.writes.is_empty() {
            let deleted = parts.control.commit(change).await;
            deleted.map_err(|error| PartitionError::Unavailable(error.to_string()))?;
        }
        for agent in agents {
            if partitions.has_left(&agent.address, agent.id, Some(self.partition)) {
                (partitions.discard_revived(source, &agent.address, agent.id)).await?;
                continue;
            }
            // Nodes can have different default limits.
            let is_same = |(listed, _): &(AgentRow, u64)| {
                // A restored shard gets the key of its agent.
                let holder = |row: &AgentRow| row.partition.map(|own| own.holder);
                listed.id == agent.id
                    && listed.services == agent.listed_services()
                    && (agent.address.shard.is_none()
                        || holder(listed) == holder(&entries.row_of(&agent)))
            };
            if !listed.get(&agent.address).is_some_and(is_same) {
                entries
                    .write(&agent.address, agent.id, Some(entries.row_of(&agent)))
                    .await
                    .map_err(|error| PartitionError::Unavailable(error.to_string()))?;
            }
        }
        Ok(if has_staged {
            Compared::ForNow
        } else {
            Compared::All
        })
    }
}
