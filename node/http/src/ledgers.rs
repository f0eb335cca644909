//! The ledgers that this node writes: its own for pinned agents, and those of the partitions that it leads.

use std::sync::Arc;

use caxton_actors::{
    gateway::Home,
    ports::{DeadLetter, Ledger as _, LedgerError, PartitionId},
    registry::RegistryError,
};
use caxton_capabilities::MessageId;
use caxton_store::StoredLedger;

use crate::{app::App, problem::Answer};

/// The number of a partition, as the API shows it.
pub(crate) fn number(partition: Option<PartitionId>) -> Option<u64> {
    partition.map(|partition| partition.0.into())
}

impl App {
    /// The ledger of a partition, or that of this node. A leader that may have been deposed has none: its rows can be old.
    pub(crate) fn ledger(&self, partition: Option<PartitionId>) -> Answer<StoredLedger> {
        let Some(partition) = partition else {
            return Ok(StoredLedger::clone(&self.store));
        };
        let ledger = self
            .partitions
            .as_ref()
            .and_then(|all| all.service.ledger(partition));
        Ok(ledger
            .filter(StoredLedger::is_leased)
            .ok_or(RegistryError::NotLeader(partition))?)
    }

    /// All of them, that of this node first.
    pub(crate) fn ledgers(&self) -> Vec<StoredLedger> {
        let led = self.partitions.iter().flat_map(|all| all.service.ledgers());
        [StoredLedger::clone(&self.store)]
            .into_iter()
            .chain(led)
            .collect()
    }

    /// The home of a ledger's agents.
    pub(crate) fn home(&self, ledger: &StoredLedger) -> Answer<Arc<Home>> {
        let gateway = &self.tree.gateway;
        match ledger.partition() {
            None => Ok(Arc::clone(gateway.node_home())),
            Some(partition) => Ok(gateway
                .home_of(partition)
                .ok_or(RegistryError::NotLeader(partition))?),
        }
    }

    /// The sum of a figure over all ledgers.
    pub(crate) fn total(
        &self,
        figure: impl Fn(&StoredLedger) -> Result<u64, LedgerError>,
    ) -> Result<u64, LedgerError> {
        self.ledgers()
            .iter()
            .map(|ledger| unless_deposed(figure(ledger)))
            .sum()
    }

    /// The durable messages that wait for an agent; 0 while its partition is handed over.
    pub(crate) fn waiting(
        &self,
        partition: Option<PartitionId>,
        agent: caxton_capabilities::AgentId,
    ) -> u64 {
        let ledger = self.ledger(partition).ok();
        ledger
            .and_then(|ledger| ledger.waiting_count(agent).ok())
            .unwrap_or(0)
    }

    /// The dead letter of a message, with its ledger.
    pub(crate) fn dead_letter(&self, id: MessageId) -> Answer<Option<(StoredLedger, DeadLetter)>> {
        for ledger in self.ledgers() {
            if let Some(letter) = unless_deposed(ledger.dead_letter(id))? {
                return Ok(Some((ledger, letter)));
            }
        }
        Ok(None)
    }
}

/// Nothing instead of the error of a ledger that another node has just taken over: that node reports its rows.
pub(crate) fn unless_deposed<T: Default>(result: Result<T, LedgerError>) -> Result<T, LedgerError> {
    match result {
        Err(LedgerError::Deposed) => Ok(T::default()),
        other => other,
    }
}
