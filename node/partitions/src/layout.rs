//! The rows of the control group that assign copies to nodes.

use std::{collections::BTreeMap, ops::RangeInclusive};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::{AgentId, Name};
use caxton_metadata::{AgentRow, CopyRow, DISKS, DiskRow, PARTITIONS, PartitionRow};

use crate::ports::Cluster;

/// The numbers of partitions with a constraint. Each costs its nodes heartbeats, also when it is empty.
pub(crate) const CONSTRAINED: RangeInclusive<u16> = 65..=256;

/// The most partitions without a constraint.
const UNCONSTRAINED_MAX: usize = 1_024;

/// Their numbers, in the order in which they are used.
pub(crate) fn unconstrained() -> impl Iterator<Item = PartitionId> {
    let numbers = (1..).filter(|number| !CONSTRAINED.contains(number));
    numbers.take(UNCONSTRAINED_MAX).map(PartitionId)
}

/// All partitions and disks at one revision. Rows of a later format are missing.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub partitions: BTreeMap<PartitionId, PartitionRow>,
    /// The revision that has written each partition's row.
    pub revisions: BTreeMap<PartitionId, u64>,
    /// Also those of removed nodes.
    pub disks: BTreeMap<Name, DiskRow>,
}

impl Layout {
    pub(crate) fn read(cluster: &dyn Cluster) -> Self {
        let mut layout = Self::default();
        for (name, row) in cluster.list(PARTITIONS) {
            if let Some((id, partition)) =
                PartitionRow::id(&name).zip(PartitionRow::decode(&row.bytes))
            {
                layout.partitions.insert(id, partition);
                layout.revisions.insert(id, row.revision);
            }
        }
        let disks = cluster.list(DISKS).into_iter().filter_map(|(name, row)| {
            Some((
                name.strip_prefix(DISKS)?.parse().ok()?,
                DiskRow::decode(&row.bytes)?,
            ))
        });
        layout.disks = disks.collect();
        layout
    }

    /// The partitions for agents without a constraint: those that exist, and further ones up to `wanted`. Creating one of them
    /// does not change the result.
    pub(crate) fn for_any_agent(&self, wanted: usize) -> Vec<PartitionId> {
        let (mut all, unused): (Vec<_>, Vec<_>) =
            unconstrained().partition(|id| self.partitions.contains_key(id));
        let missing = wanted.saturating_sub(all.len());
        all.extend(unused.into_iter().take(missing));
        all
    }

    /// The newest copy of a partition on this disk.
    pub(crate) fn copy_on(
        &self,
        partition: PartitionId,
        node: &Name,
        disk: u64,
    ) -> Option<&CopyRow> {
        let copies = self.partitions.get(&partition)?.all();
        copies
            .filter(|copy| copy.node == *node && copy.disk == disk)
            .max_by_key(|copy| copy.voter)
    }

    pub fn has_copy(&self, partition: PartitionId, node: &Name) -> bool {
        self.partitions
            .get(&partition)
            .is_some_and(|row| row.has_copy(node.as_str()))
    }

    /// Whether `entry` belongs to this agent, and `node` can run it.
    pub(crate) fn can_run(&self, node: &Name, agent: AgentId, entry: &AgentRow) -> bool {
        entry.id == agent
            && match entry.partition {
                Some(own) => self.has_copy(own.id, node),
                None => entry.node == node.as_str(),
            }
    }

    /// The number of partitions with a copy on a node.
    pub fn copies_on(&self, node: &Name) -> usize {
        self.partitions
            .values()
            .filter(|row| row.has_copy(node.as_str()))
            .count()
    }

    /// Whether a partition is on nodes that do not meet its constraint, or is still leaving one. An empty partition can be anywhere.
    pub(crate) fn is_misplaced(&self, partition: PartitionId) -> bool {
        self.partitions.get(&partition).is_some_and(|row| {
            let is_outside = |copy: &CopyRow| {
                let disk = self.disks.get(&copy.node);
                disk.is_some_and(|disk| !row.constraint.admits(&copy.node, disk))
            };
            row.copies.iter().all(is_outside) || row.leaving.iter().any(is_outside)
        })
    }

    /// The node that should lead a partition.
    pub fn preferred_leader(&self, partition: PartitionId) -> Option<&Name> {
        Some(&self.partitions.get(&partition)?.copies.first()?.node)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use caxton_consensus::VoterId;
    use caxton_metadata::{Constraint, Founding, InPartition};

    use super::*;

    #[test]
    fn agent_can_run_only_where_it_is_pinned_or_its_partition_has_a_copy() {
        let nodes: [Name; 2] = ["one", "two"].map(|name| name.parse().unwrap());
        let row = PartitionRow {
            constraint: Constraint::default(),
            copies: vec![CopyRow {
                voter: VoterId(1),
                node: nodes[1].clone(),
                disk: 1,
            }],
            leaving: Vec::new(),
            founding: Founding {
                voters: BTreeSet::new(),
                from: None,
            },
            next_voter: 2,
        };
        let mut layout = Layout::default();
        layout.partitions.insert(PartitionId(1), row);
        let id: AgentId = "agt_01mag8ds9ge008qe9na5fqgwe7".parse().unwrap();
        let other: AgentId = "agt_01mag8ds9ge008qe9na5fqgwe8".parse().unwrap();
        for (agent, partition, expected) in [
            (id, None, [true, false]),
            (id, Some(1), [false, true]),
            (id, Some(2), [false, false]),
            (other, None, [false, false]),
            (other, Some(1), [false, false]),
        ] {
            let entry = AgentRow {
                id,
                node: "one".to_owned(),
                services: Vec::new(),
                created_ms: 0,
                partition: partition.map(|number| InPartition {
                    id: PartitionId(number),
                    holder: [0; 32],
                    memory_bytes: 0,
                }),
            };
            let found = nodes
                .each_ref()
                .map(|node| layout.can_run(node, agent, &entry));
            assert_eq!(found, expected, "{agent} in {partition:?}");
        }
    }
}
