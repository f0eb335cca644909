//! The state of each partition, and how many nodes it can lose. Pure.

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_metadata::{Constraint, CopyRow, PartitionRow};

use crate::{planner::Planner, report::Leadership};

/// The state of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    Leader,
    /// It votes, and has the committed entries.
    Current,
    /// It is receiving entries, or waits for a leader.
    Behind,
    /// Its node does not answer, or cannot use its disk.
    Unavailable,
    /// Its node was removed, or its files are lost or damaged.
    Lost,
}

impl CopyState {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Current => "current",
            Self::Behind => "behind",
            Self::Unavailable => "unavailable",
            Self::Lost => "lost",
        }
    }

    /// Whether a copy counts for a majority now.
    pub const fn is_current(self) -> bool {
        matches!(self, Self::Leader | Self::Current)
    }
}

/// One partition.
#[derive(Clone, Debug)]
pub struct Health {
    pub id: PartitionId,
    pub constraint: Constraint,
    /// The node that runs its agents.
    pub leader: Option<Name>,
    pub copies: Vec<(Name, CopyState)>,
    /// As far as any copy has reported them.
    pub agents: u64,
    /// How many more of its nodes can fail; `None` without a leader.
    pub survives: Option<usize>,
    /// Whether its copies are changing.
    pub is_moving: bool,
    /// Whether only a recovery can give it a leader.
    pub needs_recovery: bool,
}

impl Health {
    /// Whether it has a leader, and all its copies are current.
    pub fn is_complete(&self) -> bool {
        self.leader.is_some()
            && !self.is_moving
            && self.copies.iter().all(|(_, state)| state.is_current())
    }

    /// Whether its failure would stop an agent, or a deployment without a placement.
    pub fn is_in_use(&self) -> bool {
        self.agents > 0 || self.constraint.is_empty()
    }

    /// Whether it has a leader only while `node` runs.
    pub fn depends_on(&self, node: &str) -> bool {
        let is_current =
            |(own, state): &(Name, CopyState)| own.as_str() == node && state.is_current();
        self.is_in_use() && self.survives == Some(0) && self.copies.iter().any(is_current)
    }
}

impl Planner {
    /// The state of all partitions.
    pub fn health(&self) -> Vec<Health> {
        self.layout
            .partitions
            .iter()
            .map(|(id, row)| self.health_of(*id, row))
            .collect()
    }

    fn health_of(&self, id: PartitionId, row: &PartitionRow) -> Health {
        let leader = self.reports.leader(id, row);
        let states = row
            .all()
            .map(|copy| (copy.node.clone(), self.state_of(id, copy, leader)));
        let copies: Vec<_> = states.collect();
        let current = copies
            .iter()
            .filter(|(_, state)| state.is_current())
            .count();
        let open = leader.filter(|(_, leadership)| leadership.is_open);
        let reported = row.all().filter_map(|copy| self.reports.of(id, copy));
        let is_wanted = |leadership: &Leadership| {
            leadership.voters.len() == row.copies.len()
                && row
                    .copies
                    .iter()
                    .all(|copy| leadership.voters.contains(&copy.voter))
        };
        Health {
            id,
            constraint: row.constraint.clone(),
            leader: open.map(|(copy, _)| copy.node.clone()),
            agents: reported
                .max_by_key(|report| report.last)
                .map_or(0, |report| report.agents),
            survives: open
                .map(|(_, leadership)| current.saturating_sub(leadership.voters.len() / 2 + 1)),
            is_moving: !row.leaving.is_empty()
                || leader.is_some_and(|(_, leadership)| !is_wanted(leadership)),
            needs_recovery: leader.is_none() && self.recover(id).is_some(),
            copies,
        }
    }

    fn state_of(
        &self,
        id: PartitionId,
        copy: &CopyRow,
        leader: Option<(&CopyRow, &Leadership)>,
    ) -> CopyState {
        let is = |test: fn(&Leadership, &CopyRow) -> bool| {
            leader.is_some_and(|(_, leadership)| test(leadership, copy))
        };
        if self.is_gone(id, copy) || is(|leadership, copy| leadership.lost.contains(&copy.voter)) {
            CopyState::Lost
        } else if self.reports.of(id, copy).is_none() {
            CopyState::Unavailable
        } else if leader.is_some_and(|(leader, _)| leader == copy) {
            CopyState::Leader
        } else if is(|leadership, copy| {
            leadership.current.contains(&copy.voter) && leadership.voters.contains(&copy.voter)
        }) {
            CopyState::Current
        } else {
            CopyState::Behind
        }
    }
}
