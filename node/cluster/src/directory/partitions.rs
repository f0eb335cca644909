//! The nodes with copies of each partition, as the data path reads them, and the agents of this node that move into one.

use std::{collections::HashMap, sync::Arc};

use arc_swap::ArcSwap;
use caxton_actors::ports::PartitionId;
use caxton_capabilities::{Address, Name};
use caxton_metadata::{PARTITIONS, PartitionRow};

use super::Directory;

/// The bytes of a row, and the nodes in it.
type Holders = (Arc<[u8]>, Vec<Name>);

#[derive(Default)]
pub(super) struct Partitions {
    holders: ArcSwap<HashMap<PartitionId, Holders>>,
    moving: ArcSwap<HashMap<Address, PartitionId>>,
}

fn holders_in(row: &[u8]) -> Option<Vec<Name>> {
    let row = PartitionRow::decode(row)?;
    Some(row.all().map(|copy| copy.node.clone()).collect())
}

impl Directory {
    pub(super) fn read_partitions(&self) {
        let rows = self.parts.control.list(PARTITIONS).into_iter();
        let holders = rows.filter_map(|(name, row)| {
            let nodes = holders_in(&row.bytes)?;
            Some((PartitionRow::id(&name)?, (row.bytes, nodes)))
        });
        self.partitions.holders.store(Arc::new(holders.collect()));
    }

    /// Whether `is_wanted` holds for a node with a copy of the partition.
    ///
    /// INVARIANT: the row decides, because the table can be a moment behind it. A leader asks only once after each change
    /// whether the issuers of its agents' tokens still have a copy.
    pub(super) fn holders(
        &self,
        partition: PartitionId,
        is_wanted: impl Fn(&Name) -> bool,
    ) -> bool {
        let Some(row) = self.parts.control.get(&PartitionRow::name(partition)) else {
            return false;
        };
        match self.partitions.holders.load().get(&partition) {
            Some((bytes, nodes)) if *bytes == row.bytes => nodes.iter().any(is_wanted),
            _ => holders_in(&row.bytes).is_some_and(|nodes| nodes.iter().any(is_wanted)),
        }
    }

    pub(super) fn moving_to(&self, agent: &Address) -> Option<PartitionId> {
        self.partitions.moving.load().get(&*agent.unit()).copied()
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use caxton_consensus::VoterId;
    use caxton_metadata::{Change, Constraint, CopyRow, Founding};

    use super::*;
    use crate::directory::repair::tests::directory;

    #[tokio::test]
    async fn node_without_a_copy_is_no_holder_before_the_table_is_updated() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let partition = PartitionId(3);
        let move_to = async |node: &str| {
            let row = PartitionRow {
                constraint: Constraint::default(),
                copies: vec![CopyRow {
                    voter: VoterId(1),
                    node: node.parse().unwrap(),
                    disk: 1,
                }],
                leaving: Vec::new(),
                founding: Founding {
                    voters: BTreeSet::new(),
                    from: None,
                },
                next_voter: 2,
            };
            let change = Change {
                conditions: Vec::new(),
                writes: vec![(PartitionRow::name(partition), Some(row.encode()))],
            };
            placement.control.commit(change).await.unwrap();
        };
        let holds = |node: &str| directory.holders(partition, |holder| holder.as_str() == node);
        move_to("node-3").await;
        directory.read_partitions();
        assert_eq!((holds("node-3"), holds("node-4")), (true, false));
        move_to("node-4").await;
        assert_eq!((holds("node-3"), holds("node-4")), (false, true));
    }
}
