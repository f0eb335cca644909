//! Answers queries about the shards on this node.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use caxton_capabilities::{Address, AgentId, EntityId, Shard};
use futures_util::future::join_all;

use super::{
    calls::{
        Counters, ListedEntity, NodeStatus, Request, Revision, ShardAnswer, ShardQuery, ShardStatus,
    },
    pages::merge_pages,
};
use crate::{
    gateway::{AgentPort, Gateway, Home},
    ports::LedgerError,
};

/// Whether the ledger is known to have all that is committed.
pub(super) fn is_current(home: &Home) -> bool {
    home.is_open() && home.ledger().is_leased()
}

/// Sorts entities, and keeps the first ones.
pub(super) fn first_of(mut entities: Vec<ListedEntity>, limit: usize) -> Vec<ListedEntity> {
    entities.sort_by(|one, other| one.id.cmp(&other.id));
    entities.truncate(limit);
    entities
}

impl Gateway {
    /// Answers the node of an agent.
    ///
    /// # Errors
    /// [`LedgerError::Deposed`] if this node does not run a shard that the query needs.
    pub async fn answer_for_shards(&self, query: ShardQuery) -> Result<ShardAnswer, LedgerError> {
        let ShardQuery { agent, id, request } = query;
        let port = |shard| {
            let port = self.routes().get(&agent.with_shard(shard));
            port.filter(|port| port.agent_id() == id && is_current(&port.home) && !port.is_moving())
                .ok_or(LedgerError::Deposed)
        };
        match request {
            Request::Status(totals) => {
                if let Some(port) = Shard::all().find_map(|shard| port(shard).ok()) {
                    let mut state = port.status.shards().state();
                    state.totals.extend(totals);
                    state.upper_bound = None;
                }
                Ok(ShardAnswer::Status(Box::new(
                    self.status_of_shards(&agent, id),
                )))
            }
            Request::List {
                shards,
                prefix,
                after,
                limit,
            } => {
                let ports: Vec<_> = shards.into_iter().map(port).collect::<Result<_, _>>()?;
                let read = crate::blocking::spawn_blocking(move || {
                    list(&ports, &prefix, after.as_deref(), limit)
                });
                read.await
                    .unwrap_or(Err(LedgerError::Closed))
                    .map(ShardAnswer::Listed)
            }
            Request::Delete(ids) => {
                let mut by_shard = BTreeMap::<Shard, Vec<EntityId>>::new();
                ids.into_iter()
                    .for_each(|id| by_shard.entry(Shard::of(&id)).or_default().push(id));
                let mut deletions = Vec::new();
                for (shard, ids) in by_shard {
                    deletions.push(self.delete_in_shard(port(shard)?, ids));
                }
                join_all(deletions)
                    .await
                    .into_iter()
                    .sum::<Result<_, _>>()
                    .map(ShardAnswer::Deleted)
            }
        }
    }

    /// It includes shards of a former agent with this name.
    pub(super) fn status_of_shards(&self, agent: &Address, id: AgentId) -> NodeStatus {
        let mut status = NodeStatus::default();
        // Before the ports, which an open home has.
        let led = self
            .partition_homes()
            .into_iter()
            .filter(|home| is_current(home));
        status.partitions = led.filter_map(|home| home.partition()).collect();
        let ports = self.routes().shards_of(agent);
        for port in &ports {
            let (partition, totals) = (
                port.home.partition(),
                port.home.ledger().entity_totals(port.id),
            );
            let revision = Revision::of_port(port);
            if let (Some(shard), Ok(totals)) = (port.address.shard, totals)
                && is_current(&port.home)
                && !port.is_moving()
            {
                status.shards.insert(
                    shard,
                    ShardStatus {
                        partition,
                        revision,
                        totals,
                        active: port.active_entities() as u64,
                    },
                );
            } else {
                status.partitions.retain(|led| Some(*led) != partition);
            }
        }
        if let Some(port) = ports.iter().find(|port| port.agent_id() == id) {
            status.canary = port.canary().map(|canary| canary.report());
            status.counters = Counters {
                handled: port.status.handled.load(Relaxed),
                failed: port.status.failed.load(Relaxed),
                instances: port.status.instances.load(Relaxed),
                cpu_us: port.status.cpu_us.load(Relaxed),
                memory_bytes: port.status.memory_bytes.load(Relaxed),
                last_error: port.status.last_error(),
            };
        }
        status
    }
}

fn list(
    shards: &[Arc<AgentPort>],
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<ListedEntity>, LedgerError> {
    let first = merge_pages(shards, after, limit, |port, after, limit| {
        let page = port.home.ledger().entities(port.id, prefix, after, limit)?;
        // A ledger discards the rows of a shard that has left.
        if port.is_moving() {
            return Err(LedgerError::Deposed);
        }
        Ok(page)
    })?;
    let listed = first.into_iter().map(|(id, (port, record))| ListedEntity {
        is_active: port.active_entity(&id).is_some(),
        id,
        record,
    });
    Ok(listed.collect())
}
