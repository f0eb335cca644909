//! What a node publishes about its copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_consensus::VoterId;
use caxton_metadata::{CopyRow, PartitionRow};
use serde::{Deserialize, Serialize};

/// How suitable a node is as a leader; the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fitness {
    #[default]
    Fit,
    Drained,
    /// Only the reserve of its disk is free.
    DiskShort,
    Stopping,
}

/// The copies of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub fitness: Fitness,
    /// Why the node cannot use its disk.
    pub trouble: Option<String>,
    pub copies: BTreeMap<PartitionId, CopyReport>,
}

/// One copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyReport {
    pub voter: VoterId,
    /// The term and the index of its last entry.
    pub last: (u64, u64),
    pub agents: u64,
    /// Whether its node has the programs of these agents.
    pub is_prepared: bool,
    /// Whether one of these agents needs a secret that its node cannot use.
    pub lacks_secret: bool,
    /// Why it must be replaced.
    pub damage: Option<String>,
    /// Present while a majority confirms that it leads.
    pub leadership: Option<Leadership>,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Leadership {
    pub term: u64,
    pub voters: BTreeSet<VoterId>,
    /// The members that answer and have nearly all entries, with the leader.
    pub current: BTreeSet<VoterId>,
    /// The members that lack entries which they have acknowledged.
    pub lost: BTreeSet<VoterId>,
    /// Whether the voters are the only members, and that is committed.
    pub is_settled: bool,
    /// Whether its agents receive messages.
    pub is_open: bool,
}

/// The recent reports, by node.
#[derive(Clone, Debug, Default)]
pub struct Reports(pub BTreeMap<Name, Arc<Report>>);

impl Reports {
    /// SECURITY: only the node of a copy can report on it.
    pub fn of(&self, partition: PartitionId, copy: &CopyRow) -> Option<&CopyReport> {
        let report = self.0.get(&copy.node)?.copies.get(&partition)?;
        (report.voter == copy.voter).then_some(report)
    }

    /// The latest leader of a partition.
    pub fn leader<'a>(
        &'a self,
        partition: PartitionId,
        row: &'a PartitionRow,
    ) -> Option<(&'a CopyRow, &'a Leadership)> {
        let leaders = row
            .all()
            .filter_map(|copy| Some((copy, self.of(partition, copy)?.leadership.as_ref()?)));
        leaders.max_by_key(|(copy, leadership)| (leadership.term, copy.voter))
    }
}
