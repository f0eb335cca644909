//! Asks the nodes of an agent's shards, and merges their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use caxton_capabilities::{Address, EntityId, Name, Shard};
use futures_util::future::join_all;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, sleep, timeout},
};

use super::{
    calls::{
        Counters, ListedEntity, NodeStatus, Request, Revision, ShardAnswer, ShardQuery, ShardsError,
    },
    serve::first_of,
};
use crate::{
    gateway::{AgentPort, Gateway},
    ports::PartitionId,
    registry::RegistryError,
};

/// How long a node may take to report its status.
const STATUS_WITHIN: Duration = Duration::from_secs(2);

/// Another node; `None` for this one.
pub(super) type Node = Option<Name>;

/// Paces the attempts of an operation while leaders change.
pub(super) struct Attempts {
    /// Counted from the first failure, because an attempt may compile programs.
    deadline: Option<Instant>,
    /// The time from that failure to the deadline.
    within: Duration,
    pause: Duration,
}

impl Attempts {
    /// Several elections.
    const WITHIN: Duration = Duration::from_secs(8);
    const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));

    pub(super) const fn new() -> Self {
        Self {
            deadline: None,
            within: Self::WITHIN,
            pause: Self::PAUSES.0,
        }
    }

    /// Waits for earlier operations. The attempts get only the rest of the time, so the waits of a queue do not add up.
    pub(super) async fn after(lock: &Mutex<()>) -> Result<(MutexGuard<'_, ()>, Self), String> {
        let begun = Instant::now();
        let guard = timeout(Self::WITHIN, lock.lock())
            .await
            .map_err(|_elapsed| "an earlier change is still waiting for them".to_owned())?;
        let within = Self::WITHIN.saturating_sub(begun.elapsed());
        Ok((
            guard,
            Self {
                within,
                ..Self::new()
            },
        ))
    }

    /// Waits for the next attempt, or returns the reason of the last one.
    pub(super) async fn failed(&mut self, reason: String) -> Result<(), String> {
        if Instant::now() > *self.deadline.get_or_insert(Instant::now() + self.within) {
            return Err(reason);
        }
        sleep(self.pause).await;
        self.pause = Self::PAUSES.1.min(2 * self.pause);
        Ok(())
    }
}

/// The entities of an agent in the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct EntitySummary {
    /// Their number. Unreachable shards count as last reported.
    pub count: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// Those in memory.
    pub active: u64,
    /// Their number on each node of a cluster.
    pub nodes: BTreeMap<Name, u64>,
    /// Shards that are missing or unreachable, or lack the current deployment.
    pub outdated: u64,
    /// The sums of the other nodes.
    pub elsewhere: Counters,
}

impl Counters {
    fn add(&mut self, other: &Self) {
        self.handled = self.handled.saturating_add(other.handled);
        self.failed = self.failed.saturating_add(other.failed);
        self.instances = self.instances.saturating_add(other.instances);
        self.cpu_us = self.cpu_us.saturating_add(other.cpu_us);
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.last_error = self.last_error.take().or_else(|| other.last_error.clone());
    }
}

impl Gateway {
    pub(super) fn node_of_partition(&self, partition: PartitionId) -> Result<Node, String> {
        let leader = self
            .running_leader_of(partition)
            .ok_or_else(|| format!("partition {partition} has no leader"))?;
        Ok(Some(leader).filter(|node| !self.is_own(node)))
    }

    pub(super) fn node_of_shard(&self, shard: &Address) -> Result<Node, String> {
        match self.partition_of(shard) {
            Some(partition) => self.node_of_partition(partition),
            None => Ok(self
                .others()
                .and_then(|others| others.agents.node_of(shard))),
        }
    }

    async fn ask_node(
        &self,
        node: Node,
        of: &AgentPort,
        request: Request,
    ) -> Result<ShardAnswer, String> {
        let query = ShardQuery {
            agent: of.address.without_entity().into_owned(),
            id: of.agent_id(),
            request,
        };
        match node {
            Some(node) => self.shard_nodes()?.ask(node, query).await,
            None => self
                .answer_for_shards(query)
                .await
                .map_err(|error| error.to_string()),
        }
    }

    /// The status of the nodes that run shards of the agent, or lead `also`. Those that do not answer are left out.
    pub(super) async fn survey(
        &self,
        agent: &AgentPort,
        also: &[PartitionId],
    ) -> BTreeMap<Node, NodeStatus> {
        let nodes = agent
            .address
            .shards()
            .map(|shard| self.node_of_shard(&shard));
        let nodes: BTreeSet<Node> = nodes
            .chain(also.iter().map(|id| self.node_of_partition(*id)))
            .flatten()
            .chain([None])
            .collect();
        let request = &Request::Status(agent.status.shards().state().totals.clone());
        let answers = nodes.into_iter().map(|node| async move {
            match timeout(
                STATUS_WITHIN,
                self.ask_node(node.clone(), agent, request.clone()),
            )
            .await
            {
                Ok(Ok(ShardAnswer::Status(status))) => Some((node, *status)),
                _ => None,
            }
        });
        let answers: BTreeMap<_, _> = join_all(answers).await.into_iter().flatten().collect();

        let mut state = agent.status.shards().state();
        let own = answers
            .values()
            .flat_map(|node| &node.shards)
            .filter(|(_, status)| status.revision.agent == agent.id);
        state
            .totals
            .extend(own.map(|(shard, status)| (*shard, status.totals)));
        state.upper_bound = None;
        state.reports = answers
            .iter()
            .filter_map(|(node, status)| Some((node.clone()?, status.clone())))
            .collect();
        if let Some(canary) = agent.canary() {
            for (node, status) in &state.reports {
                status
                    .canary
                    .iter()
                    .for_each(|report| canary.add_report(node, report));
            }
        }
        answers
    }

    /// Updates what [`Self::entity_summary`] knows of other nodes.
    pub async fn refresh_shards(&self, agent: &AgentPort) {
        if agent.status.has_shards() {
            self.survey(agent, &[]).await;
        }
    }

    /// The entities of an agent of this node. The figures of other nodes are up to a second old.
    #[must_use]
    pub fn entity_summary(&self, agent: &AgentPort) -> EntitySummary {
        let mut summary = EntitySummary::default();
        if !agent.status.has_shards() {
            return summary;
        }
        let (local, wanted) = (
            self.status_of_shards(&agent.address, agent.id),
            Revision::of_port(agent),
        );
        let state = agent.status.shards().state();
        let (mut totals, mut shards) = (state.totals.clone(), BTreeMap::new());
        let others = state
            .reports
            .iter()
            .map(|(node, status)| (Some(node), status));
        for (node, status) in others.chain([(self.own_name(), &local)]) {
            let own = status
                .shards
                .iter()
                .filter(|(_, one)| one.revision.agent == agent.id);
            shards.extend(own.map(|(shard, one)| (*shard, (node, one))));
        }
        summary.outdated = Shard::COUNT as u64;
        for (shard, (node, status)) in shards {
            totals.insert(shard, status.totals);
            summary.active = summary.active.saturating_add(status.active);
            summary.outdated -= u64::from(status.revision == wanted);
            if let Some(node) = node {
                let count = summary.nodes.entry(node.clone()).or_default();
                *count = count.saturating_add(status.totals.count);
            }
        }
        summary.count = totals
            .values()
            .map(|one| one.count)
            .fold(0, u64::saturating_add);
        summary.bytes = totals
            .values()
            .map(|one| one.bytes)
            .fold(0, u64::saturating_add);
        state
            .reports
            .values()
            .for_each(|node| summary.elsewhere.add(&node.counters));
        summary
    }

    /// Sends each node the request for its part of `shards`, until each of those that exist is answered.
    async fn ask_shards(
        &self,
        of: &AgentPort,
        mut shards: BTreeSet<Shard>,
        request: &(dyn Fn(&[Shard]) -> Request + Sync),
    ) -> Result<Vec<ShardAnswer>, RegistryError> {
        let (mut answers, mut attempts) = (Vec::new(), Attempts::new());
        loop {
            shards.retain(|shard| {
                of.status.has_shards()
                    && (self.is_behind() || self.exists(&of.address.with_shard(*shard)))
            });
            let mut by_node = BTreeMap::<_, Vec<Shard>>::new();
            for shard in &shards {
                by_node
                    .entry(self.node_of_shard(&of.address.with_shard(*shard)))
                    .or_default()
                    .push(*shard);
            }
            let asked = by_node.into_iter().map(|(node, shards)| async move {
                Ok::<_, String>((self.ask_node(node?, of, request(&shards)).await?, shards))
            });
            let mut failure = None;
            for result in join_all(asked).await {
                match result {
                    Ok((answer, done)) => {
                        answers.push(answer);
                        shards.retain(|shard| !done.contains(shard));
                    }
                    Err(reason) => failure = Some(reason),
                }
            }
            let Some(reason) = failure else {
                return Ok(answers);
            };
            attempts.failed(reason).await.map_err(|reason| {
                ShardsError::Unreachable(of.address.without_entity().into_owned(), reason)
            })?;
        }
    }

    /// The entities of an agent of this node whose ids start with `prefix`, in byte order, after `after`, at most `limit`.
    ///
    /// # Errors
    /// A shard cannot be reached.
    pub async fn list_entities(
        &self,
        agent: &AgentPort,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ListedEntity>, RegistryError> {
        let request = |shards: &[Shard]| Request::List {
            shards: shards.to_vec(),
            prefix: prefix.to_owned(),
            after: after.map(str::to_owned),
            limit,
        };
        let mut all = Vec::new();
        for answer in self
            .ask_shards(agent, Shard::all().collect(), &request)
            .await?
        {
            if let ShardAnswer::Listed(entities) = answer {
                all.extend(entities);
            }
        }
        Ok(first_of(all, limit))
    }

    /// Deletes entities of an agent or shard of this node, with their keys, timers and subscriptions. Their waiting messages become dead
    /// letters. Returns how many existed.
    ///
    /// # Errors
    /// Some of them may be deleted. The call can be repeated.
    pub async fn delete_entities(
        &self,
        of: &AgentPort,
        ids: Vec<EntityId>,
    ) -> Result<u64, RegistryError> {
        let request = |shards: &[Shard]| {
            Request::Delete(
                ids.iter()
                    .filter(|id| shards.contains(&Shard::of(id)))
                    .cloned()
                    .collect(),
            )
        };
        let mut deleted = 0_u64;
        for answer in self
            .ask_shards(of, ids.iter().map(Shard::of).collect(), &request)
            .await?
        {
            if let ShardAnswer::Deleted(count) = answer {
                deleted = deleted.saturating_add(count);
            }
        }
        Ok(deleted)
    }
}
