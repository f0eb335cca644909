//! Records the agents that were removed from this node, so that a restored disk does not revive them.
//!
//! A missing entry proves no removal: agents of an upgraded node have none, and a restored control group loses some. So each
//! removal leaves a row `agents/~removed/NODE/ID`. It has the format of an entry, and so the same permission: it names the
//! node that wrote it. Its name is not an address, so no lookup finds it.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arc_swap::ArcSwap;
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{AGENTS, AgentRow, Row};

use super::Directory;

/// The rows of removals start with this.
pub(super) const REMOVED: &str = "agents/~removed/";
/// Recorded removals of one node, at about 100 bytes each. The oldest ones are forgotten.
const REMOVALS_MAX: usize = 4_096;

/// The removals of this node.
#[derive(Default)]
pub(super) struct Removals {
    recorded: ArcSwap<HashSet<AgentId>>,
    unrecorded: Mutex<HashMap<AgentId, Address>>,
}

impl Removals {
    pub(super) fn recorded(&self) -> Arc<HashSet<AgentId>> {
        self.recorded.load_full()
    }

    /// The removals that the cluster has not agreed on yet.
    pub(super) fn unrecorded(&self) -> MutexGuard<'_, HashMap<AgentId, Address>> {
        self.unrecorded
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a removal that must be recorded.
    pub(super) fn note(&self, id: AgentId, address: Address) {
        let mut unrecorded = self.unrecorded();
        if unrecorded.len() < REMOVALS_MAX {
            unrecorded.insert(id, address);
        }
    }
}

impl Directory {
    fn removals_prefix(&self) -> String {
        format!("{REMOVED}{}/", self.parts.own)
    }

    fn removal_name(&self, id: AgentId) -> String {
        format!("{}{}", self.removals_prefix(), id.uuid())
    }

    /// The agent in a row that this node wrote.
    ///
    /// SECURITY: another member can create a row of any name, but only with its own name in it.
    pub(super) fn own_id(&self, row: &Row) -> Option<AgentId> {
        let entry = AgentRow::decode(&row.bytes).ok()?;
        (entry.node == self.parts.own.as_str()).then_some(entry.id)
    }

    /// The names and agents of this node's entries and removals.
    pub(super) fn own_rows(&self) -> Vec<(String, AgentId)> {
        let rows = self.parts.control.list(AGENTS).into_iter();
        rows.filter_map(|(name, row)| Some((name, self.own_id(&row)?)))
            .collect()
    }

    pub(super) fn read_removals(&self) {
        let rows = self.parts.control.list(&self.removals_prefix());
        let ids = rows.iter().filter_map(|(_, row)| self.own_id(row));
        self.removals.recorded.store(Arc::new(ids.collect()));
    }

    pub(super) fn is_removed(&self, id: AgentId) -> bool {
        let row = self.parts.control.get(&self.removal_name(id));
        row.is_some_and(|row| self.own_id(&row).is_some())
    }

    /// The condition that an agent was not removed. This node's copy of the directory may be from a backup.
    pub(super) fn not_removed(&self, id: AgentId) -> (String, u64) {
        let name = self.removal_name(id);
        let row = self.parts.control.get(&name);
        let foreign = row.filter(|row| self.own_id(row).is_none());
        (name, foreign.map_or(0, |row| row.revision))
    }

    /// The writes that record a noted removal, and forget the oldest ones.
    pub(super) fn removal_writes(&self, id: AgentId) -> Vec<(String, Option<Vec<u8>>)> {
        let name = self.removal_name(id);
        let is_noted = self.removals.unrecorded().contains_key(&id);
        if !is_noted || self.parts.control.get(&name).is_some() {
            return Vec::new();
        }
        let mut rows = self.parts.control.list(&self.removals_prefix());
        rows.retain(|(_, row)| self.own_id(row).is_some());
        rows.sort_by_key(|(_, row)| row.revision);
        rows.truncate((rows.len() + 1).saturating_sub(REMOVALS_MAX));
        let removal = AgentRow {
            id,
            node: self.parts.own.to_string(),
            services: Vec::new(),
            created_ms: 0,
            partition: None,
        };
        let forgotten = rows.into_iter().map(|(name, _)| (name, None));
        forgotten.chain([(name, Some(removal.encode()))]).collect()
    }

    /// Records the removals that the cluster could not agree on before. Returns whether none is left.
    pub(super) async fn record_removals(&self) -> bool {
        let unrecorded = self.removals.unrecorded().clone();
        for (id, address) in unrecorded {
            if let Err(error) = self.delete(&address, id).await {
                tracing::debug!(agent = %address, %error, "the removal of an agent is not recorded yet");
                break;
            }
        }
        self.removals.unrecorded().is_empty()
    }
}
