//! The nodes with copies of each partition, as the data path reads them, and the agents of this node that move into one.

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use caxton_actors::ports::PartitionId;
use caxton_capabilities::{Address, Name};

use super::Directory;
use crate::replicated::{PARTITIONS, PartitionRow};

#[derive(Default)]
pub(super) struct Partitions {
    holders: ArcSwap<HashMap<PartitionId, Vec<Name>>>,
    moving: ArcSwap<HashMap<Address, PartitionId>>,
}

fn holders_in(row: &[u8]) -> Option<Vec<Name>> {
    let row = PartitionRow::decode(row)?;
    Some(row.all().map(|copy| copy.node.clone()).collect())
}

impl Directory {
    pub(super) fn read_partitions(&self) {
        let rows = self.parts.control.list(PARTITIONS).into_iter();
        let holders = rows
            .filter_map(|(name, row)| Some((PartitionRow::id(&name)?, holders_in(&row.bytes)?)));
        self.partitions.holders.store(Arc::new(holders.collect()));
    }

    /// Whether `is_wanted` holds for a node with a copy of the partition.
    pub(super) fn holders(
        &self,
        partition: PartitionId,
        is_wanted: impl Fn(&Name) -> bool,
    ) -> bool {
        let known = self.partitions.holders.load();
        if known
            .get(&partition)
            .is_some_and(|nodes| nodes.iter().any(&is_wanted))
        {
            return true;
        }
        // The table can be a moment behind the rows.
        let row = self.parts.control.get(&PartitionRow::name(partition));
        row.and_then(|row| holders_in(&row.bytes))
            .is_some_and(|nodes| nodes.iter().any(is_wanted))
    }

    pub(super) fn moving_to(&self, agent: &Address) -> Option<PartitionId> {
        self.partitions.moving.load().get(agent).copied()
    }

    /// Lets this node send the messages for one of its pinned agents to the partition into which it moves; with `None` no longer.
    pub fn set_moving(&self, agent: &Address, partition: Option<PartitionId>) {
        self.partitions.moving.rcu(|moving| {
            let mut next = HashMap::clone(moving);
            match partition {
                Some(partition) => next.insert(agent.clone(), partition),
                None => next.remove(agent),
            };
            next
        });
    }
}
