//! What an agent and its shards share on one node: the count of entities for their limit, the canary, and the reports of other nodes.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use caxton_capabilities::{EntityId, Name, Shard};

use super::NodeStatus;
use crate::{
    canary::RunningCanary,
    gateway::{AgentPort, Routes},
    ports::{Canary, EntityTotals, LedgerError},
};

#[derive(Debug, Default)]
pub(super) struct State {
    /// The last known totals of each shard.
    pub(super) totals: BTreeMap<Shard, EntityTotals>,
    /// On the agent's node: the last answers of the others.
    pub(super) reports: BTreeMap<Name, NodeStatus>,
    /// The active entities that had no record when they were activated.
    new: HashSet<EntityId>,
    /// At least the number of entities, so that most new ones need no count.
    pub(super) upper_bound: Option<u64>,
    canary: Weak<RunningCanary>,
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// Held while the agent's node changes shards.
    pub(super) changing: tokio::sync::Mutex<()>,
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The canary with these terms, which `start` begins unless another port has it.
    pub(crate) fn canary(
        &self,
        terms: Canary,
        start: impl FnOnce() -> Arc<RunningCanary>,
    ) -> Arc<RunningCanary> {
        let mut state = self.state();
        let canary = state
            .canary
            .upgrade()
            .filter(|running| running.terms == terms)
            .unwrap_or_else(start);
        state.canary = Arc::downgrade(&canary);
        canary
    }

    /// Counts a new entity of `shard` until [`Self::forget_new`], unless the agent has `max` entities. Those on other nodes count as
    /// last reported.
    pub(crate) fn admit_new(
        &self,
        routes: &Routes,
        shard: &AgentPort,
        id: &EntityId,
        max: u64,
    ) -> Result<bool, LedgerError> {
        let mut state = self.state();
        let count = match state.upper_bound.filter(|bound| *bound < max) {
            Some(bound) => bound,
            None => state.count(routes, shard, max)?,
        };
        let is_below = count < max;
        state.upper_bound = Some(count + u64::from(is_below));
        state.new.extend(is_below.then(|| id.clone()));
        Ok(is_below)
    }

    pub(crate) fn forget_new(&self, id: &EntityId) {
        self.state().new.remove(id);
    }
}

impl State {
    /// Exact at `max`, and otherwise perhaps too high.
    fn count(&mut self, routes: &Routes, of: &AgentPort, max: u64) -> Result<u64, LedgerError> {
        let shards = routes.shards_of(&of.address);
        let count = self.read_totals(&shards)?;
        if count < max || self.new.is_empty() {
            return Ok(count);
        }
        self.new.retain(|id| {
            let shard = shards
                .iter()
                .find(|port| port.address.shard == Some(Shard::of(id)));
            shard.is_some_and(|port| !port.has_record(id).unwrap_or(false))
        });
        self.read_totals(&shards)
    }

    fn read_totals(&mut self, shards: &[Arc<AgentPort>]) -> Result<u64, LedgerError> {
        for port in shards {
            match port.home.ledger().entity_totals(port.id) {
                Err(LedgerError::Deposed) => {}
                totals => self.totals.extend(port.address.shard.zip(Some(totals?))),
            }
        }
        Ok(self
            .totals
            .values()
            .map(|totals| totals.count)
            .fold(self.new.len() as u64, u64::saturating_add))
    }
}
