//! Makes the shards of an agent match its record.
//!
//! INVARIANT: only a request of an operator creates or removes a shard. A missing entry does not prove that a shard or its agent is
//! gone: the directory may be behind, or restored from a backup.

use std::{collections::BTreeMap, sync::Arc};

use caxton_capabilities::Shard;
use futures_util::future::join_all;

use super::{
    calls::{NodeStatus, Revision, ShardAction, ShardChange, ShardsError},
    serve::is_current,
    survey::{Attempts, Node},
};
use crate::{
    gateway::{AgentPort, Gateway},
    ports::{AgentRecord, PartitionId},
    registry::Registry,
};

const MOVING: &str = "the agent is moving, or its partition is changing its leader";

/// What to do about a shard that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Missing {
    Create,
    Ignore,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    Updated(Missing),
    Removed,
}

/// The next step for a shard with the revision `found`, whose agent has `wanted`. Pure.
fn action(goal: Goal, wanted: Revision, found: Option<Revision>) -> Option<ShardAction> {
    let Some(found) = found else {
        return (goal == Goal::Updated(Missing::Create)).then_some(ShardAction::Create);
    };
    // Another id is that of a former agent with this name, whose ledger was lost.
    match (goal, found.agent == wanted.agent) {
        (Goal::Removed, _) | (Goal::Updated(Missing::Create), false) => {
            Some(ShardAction::Remove(found))
        }
        (Goal::Updated(_), true) if found != wanted => Some(ShardAction::Update(found)),
        (Goal::Updated(_), _) => None,
    }
}

/// A node, and one of its ledgers.
type Location = (Node, Option<PartitionId>);

/// The steps of one round.
#[derive(Default)]
struct Round {
    actions: BTreeMap<Location, Vec<(Shard, ShardAction)>>,
    /// Why the state of some shard is unknown.
    unknown: Option<String>,
}

/// Changes the shards of one agent of this node.
pub(crate) struct Reconciler {
    pub(crate) gateway: Gateway,
    pub(crate) registry: Registry,
    pub(crate) agent: Arc<AgentPort>,
}

impl Reconciler {
    /// Collects the status of the shards, and updates outdated ones, unless that is being done.
    pub(crate) async fn maintain(self) {
        if let Ok(_changing) = self.agent.status.shards().changing.try_lock()
            && let Err(reason) = self.round(Goal::Updated(Missing::Ignore)).await
        {
            tracing::debug!(agent = %self.agent.address, reason, "not all shards are up to date");
        }
    }

    /// Returns when all shards have the agent's deployment.
    pub(crate) async fn update(&self, missing: Missing) -> Result<(), ShardsError> {
        let failed = |reason| ShardsError::NotUpdated(self.agent.address.clone(), reason);
        let lock = &self.agent.status.shards().changing;
        let (_changing, attempts) = Attempts::after(lock).await.map_err(failed)?;
        self.reach(Goal::Updated(missing), attempts)
            .await
            .map_err(failed)
    }

    /// Removes all shards, and then awaits the removal of the agent.
    pub(crate) async fn remove_before<T>(
        &self,
        removal: impl Future<Output = T>,
    ) -> Result<T, ShardsError> {
        let agent = &self.agent;
        let failed = |reason| ShardsError::Unreachable(agent.address.clone(), reason);
        let lock = &agent.status.shards().changing;
        let (_changing, attempts) = Attempts::after(lock).await.map_err(failed)?;
        let is_from_restored_disk =
            agent.home.partition().is_none() && self.gateway.is_elsewhere(&agent.address);
        let removed = if is_from_restored_disk {
            self.remove_pinned().await
        } else {
            self.reach(Goal::Removed, attempts).await
        };
        removed.map_err(failed)?;
        Ok(removal.await)
    }

    /// The shards in other ledgers belong to the agent that the directory has.
    async fn remove_pinned(&self) -> Result<(), String> {
        for shard in self.gateway.routes().shards_of(&self.agent.address) {
            if shard.home.partition().is_none() {
                self.registry
                    .remove(shard.address.clone())
                    .await
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    async fn reach(&self, goal: Goal, mut attempts: Attempts) -> Result<(), String> {
        while !self.has_left() {
            match self.round(goal).await {
                Ok(0) => return Ok(()),
                Ok(changed) => {
                    attempts
                        .failed(format!("the change of {changed} shards is not confirmed"))
                        .await?
                }
                Err(reason) => attempts.failed(reason).await?,
            }
        }
        Err(MOVING.to_owned())
    }

    fn has_left(&self) -> bool {
        let port = self.gateway.routes().get(&self.agent.address);
        self.agent.home.is_closed() || !port.is_some_and(|port| Arc::ptr_eq(&port, &self.agent))
    }

    /// Whether no other node can have a later record of the agent.
    fn is_authoritative(&self) -> bool {
        let Self { gateway, agent, .. } = self;
        let is_listed_here = match agent.home.partition() {
            Some(own) => gateway.partition_of(&agent.address) == Some(own),
            None => !gateway.is_elsewhere(&agent.address),
        };
        is_listed_here && is_current(&agent.home) && !agent.is_moving() && !self.has_left()
    }

    /// Returns the number of shards that it has changed.
    async fn round(&self, goal: Goal) -> Result<usize, String> {
        let Self {
            gateway,
            agent,
            registry,
        } = self;
        let creates = goal == Goal::Updated(Missing::Create)
            && !agent.address.shards().all(|shard| gateway.exists(&shard));
        let places = match agent.home.partition().filter(|_| creates) {
            // The session of a device is on the leader of its agent's partition.
            Some(own) if agent.version().is_remote() => vec![own; Shard::COUNT],
            Some(own) => {
                gateway
                    .shard_nodes()?
                    .place(agent.address.clone(), own)
                    .await?
            }
            None => Vec::new(),
        };
        let nodes = gateway.survey(agent, &places).await;
        // INVARIANT: after the survey, so that no shard has reported a later revision than this record has.
        let record = registry
            .get_waiting(agent.address.clone())
            .await
            .map_err(|error| error.to_string())?;
        if !self.is_authoritative() {
            return Err(MOVING.to_owned());
        }
        let Round {
            mut actions,
            unknown,
        } = self.plan(goal, Revision::of_record(&record), &nodes, &places);
        // A removal that cannot be completed deletes nothing.
        if goal == Goal::Removed && unknown.is_some() {
            actions.clear();
        }
        let changed = actions.values().map(Vec::len).sum();
        let sent = actions
            .into_iter()
            .map(|((node, partition), shards)| self.send(node, partition, &record, shards));
        join_all(sent)
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        unknown.map_or(Ok(changed), Err)
    }

    fn plan(
        &self,
        goal: Goal,
        wanted: Revision,
        nodes: &BTreeMap<Node, NodeStatus>,
        places: &[PartitionId],
    ) -> Round {
        let mut round = Round::default();
        for shard in Shard::all() {
            let step = self.find(shard, nodes).and_then(|found| {
                let Some(action) =
                    action(goal, wanted, found.as_ref().map(|(_, revision)| *revision))
                else {
                    return Ok(None);
                };
                let ledger = found.map_or_else(
                    || self.place(shard, nodes, places),
                    |(ledger, _)| Ok(ledger),
                )?;
                Ok(Some((ledger, action)))
            });
            match step {
                Ok(Some((ledger, action))) => round
                    .actions
                    .entry(ledger)
                    .or_default()
                    .push((shard, action)),
                Ok(None) => {}
                Err(reason) => round.unknown = Some(reason),
            }
        }
        round
    }

    /// The ledger and the revision of a shard; `None` if it does not exist.
    fn find(
        &self,
        shard: Shard,
        nodes: &BTreeMap<Node, NodeStatus>,
    ) -> Result<Option<(Location, Revision)>, String> {
        let (gateway, address) = (&self.gateway, self.agent.address.with_shard(shard));
        let node = gateway.node_of_shard(&address)?;
        if let Some(status) = nodes
            .get(&node)
            .and_then(|status| status.shards.get(&shard))
        {
            return Ok(Some(((node, status.partition), status.revision)));
        }
        let is_reported = nodes
            .values()
            .any(|status| status.shards.contains_key(&shard));
        if !is_reported && !gateway.exists(&address) && !gateway.is_behind() {
            return Ok(None);
        }
        Err(match gateway.partition_of(&address) {
            Some(partition) => {
                format!("the leader of partition {partition} does not report shard {shard}")
            }
            None => format!("no node reports shard {shard}"),
        })
    }

    /// The ledger for a new shard. All candidates must have reported that they do not have it.
    fn place(
        &self,
        shard: Shard,
        nodes: &BTreeMap<Node, NodeStatus>,
        places: &[PartitionId],
    ) -> Result<Location, String> {
        if self.agent.home.partition().is_none() {
            return Ok((None, None));
        }
        if let Some(silent) = places
            .iter()
            .find(|id| !nodes.values().any(|node| node.partitions.contains(id)))
        {
            return Err(format!("partition {silent} has no leader"));
        }
        let partition = *places
            .get(shard.index())
            .ok_or("the directory has just changed")?;
        Ok((self.gateway.node_of_partition(partition)?, Some(partition)))
    }

    async fn send(
        &self,
        node: Node,
        partition: Option<PartitionId>,
        agent: &AgentRecord,
        shards: Vec<(Shard, ShardAction)>,
    ) -> Result<(), String> {
        let change = ShardChange {
            agent: agent.clone(),
            partition,
            shards,
        };
        match node.or_else(|| {
            agent
                .partition
                .or(partition)
                .and(self.gateway.own_name().cloned())
        }) {
            Some(node) => self.gateway.shard_nodes()?.change(node, change).await,
            None => self
                .registry
                .change_shards(change)
                .await
                .map_err(|error| error.to_string()),
        }
    }
}
