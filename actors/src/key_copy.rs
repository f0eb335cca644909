//! The copy of an agent's keys on which a migration runs: the committed keys, and in memory what has changed.

use std::{
    collections::BTreeSet,
    ops::Bound,
    sync::{Mutex, MutexGuard, PoisonError},
};

use caxton_capabilities::AgentId;

use crate::{
    own_keys::Writes,
    ports::{Ledger, LedgerError},
};

/// Committed keys that are read at least at a time.
const PAGE_MIN: usize = 256;

/// The changes of a migration so far.
#[derive(Default)]
pub struct KeyCopy(Mutex<Writes>);

impl std::fmt::Debug for KeyCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyCopy")
    }
}

impl KeyCopy {
    pub(crate) fn changes(&self) -> MutexGuard<'_, Writes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// [`Ledger::kv_get`] on the copy.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn get(
        &self,
        ledger: &dyn Ledger,
        agent: AgentId,
        key: &str,
    ) -> Result<Option<Vec<u8>>, LedgerError> {
        let changed = self.changes().get(key).cloned();
        changed.map_or_else(|| ledger.kv_get(agent, key), Ok)
    }

    /// [`Ledger::kv_keys`] on the copy.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn keys(
        &self,
        ledger: &dyn Ledger,
        agent: AgentId,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, LedgerError> {
        let changes = self.changes();
        let start = (after.filter(|after| *after >= prefix))
            .map_or(Bound::Included(prefix), Bound::Excluded);
        let changed = changes.range::<str, _>((start, Bound::Unbounded));
        let written = (changed.take_while(|(key, _)| key.starts_with(prefix)))
            .filter(|(_, value)| value.is_some());
        let mut found: BTreeSet<String> = written.map(|(key, _)| key.clone()).take(limit).collect();
        let (mut cursor, mut committed, size) = (after.map(str::to_owned), 0, limit.max(PAGE_MIN));
        while committed < limit {
            let page = ledger.kv_keys(agent, prefix, cursor.as_deref(), size)?;
            let is_last = page.len() < size;
            cursor = page.last().cloned();
            for key in page
                .into_iter()
                .filter(|key| changes.get(key) != Some(&None))
            {
                found.insert(key);
                committed += 1;
            }
            if is_last {
                break;
            }
        }
        Ok(found.into_iter().take(limit).collect())
    }
}
