//! Writes and deletes the entries of this node's agents.

use std::{
    collections::HashSet,
    sync::{Arc, MutexGuard, PoisonError},
};

use caxton_actors::ports::{
    AgentRecord,
    remote::{AgentDirectory, DirectoryError},
};
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{AgentRow, Change, CommitError};
use futures_util::future::BoxFuture;
use tokio::time::timeout;

use super::{CATCH_UP, Directory, row_name};

/// Attempts to write an entry while others change it.
const ATTEMPTS_MAX: u32 = 5;

impl Directory {
    pub(super) fn deploying(&self) -> MutexGuard<'_, HashSet<AgentId>> {
        self.deploying
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the entry of an agent, unless another member runs an agent with this name. A removed agent is not entered.
    pub(super) async fn write(
        &self,
        address: &Address,
        row: &AgentRow,
    ) -> Result<(), DirectoryError> {
        let name = row_name(address);
        let bytes = row.encode();
        let mut last = CommitError::Unavailable;
        for _ in 0..ATTEMPTS_MAX {
            let mut revision = self.parts.control.revision();
            revision.mark_unchanged();
            let not_removed = self.not_removed(row.id);
            if self.is_removed(row.id) {
                return Ok(());
            }
            let present = self.parts.control.get(&name);
            if present
                .as_ref()
                .is_some_and(|present| *present.bytes == *bytes)
            {
                return Ok(());
            }
            let entry = present
                .as_ref()
                .and_then(|row| AgentRow::decode(&row.bytes).ok());
            if entry
                .as_ref()
                .is_some_and(|entry| entry.partition.is_some())
            {
                return Err(DirectoryError::Exists(address.clone()));
            }
            if let Some(entry) = entry
                && entry.node != row.node
                && self.members().contains(&entry.node)
                && let Ok(node) = entry.node.parse()
            {
                let agent = address.clone();
                return Err(DirectoryError::Taken { agent, node });
            }
            let condition = present.map_or(0, |present| present.revision);
            let change = Change {
                conditions: vec![(name.clone(), condition), not_removed],
                writes: vec![(name.clone(), Some(bytes.clone()))],
            };
            last = match self.parts.control.commit(change).await {
                Ok(_) => return Ok(()),
                // The copy of this node is a moment old, or the answer was lost.
                Err(error @ (CommitError::Conflict(_) | CommitError::Unknown)) => error,
                Err(error) => return Err(DirectoryError::Unavailable(error.to_string())),
            };
            let _late = timeout(CATCH_UP, revision.changed()).await;
        }
        Err(DirectoryError::Unavailable(last.to_string()))
    }

    /// Deletes the entry of an agent of this node, and records its removal if that is due.
    pub(super) async fn delete(
        &self,
        address: &Address,
        id: AgentId,
    ) -> Result<(), DirectoryError> {
        let name = row_name(address);
        let mut change = Change {
            conditions: Vec::new(),
            writes: self.removal_writes(id),
        };
        if let Some(present) = self.parts.control.get(&name)
            && let Ok(entry) = AgentRow::decode(&present.bytes)
            && entry.node == self.parts.own.as_str()
            && entry.id == id
        {
            change.conditions.push((name.clone(), present.revision));
            change.writes.push((name, None));
        }
        if !change.writes.is_empty() {
            match self.parts.control.commit(change).await {
                Ok(_) => {}
                // Another agent was deployed under this name since. The removal is recorded later.
                Err(CommitError::Conflict(_)) => {
                    self.failed.notify_one();
                    return Ok(());
                }
                Err(error) => return Err(DirectoryError::Unavailable(error.to_string())),
            }
        }
        self.removals.unrecorded().remove(&id);
        Ok(())
    }
}

/// Writes the entries of this node's agents.
#[derive(Clone, Debug)]
pub struct OwnEntries(pub Arc<Directory>);

impl AgentDirectory for OwnEntries {
    fn enter(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let (directory, address) = (Arc::clone(&self.0), agent.address.clone());
        let row = directory.row_of(agent);
        if agent.sequence == 0 {
            directory.deploying().insert(agent.id);
        }
        Box::pin(async move { directory.changed(directory.write(&address, &row)).await })
    }

    fn leave(&self, agent: &AgentRecord) -> BoxFuture<'static, Result<(), DirectoryError>> {
        let (directory, address, id) = (Arc::clone(&self.0), agent.address.clone(), agent.id);
        directory.deploying().remove(&id);
        // A failed deployment was never stored, so no backup contains it.
        if agent.sequence > 0 {
            directory.removals.note(id, address.clone());
        }
        Box::pin(async move { directory.changed(directory.delete(&address, id)).await })
    }

    fn removed(&self) -> Arc<HashSet<AgentId>> {
        self.0.removals.recorded()
    }
}
