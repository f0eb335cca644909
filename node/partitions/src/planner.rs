//! Where the copies of partitions should lie, and which of them should lead. Pure.
//!
//! A plan only changes rows. The leader of each partition then changes its members, one at a time, and nodes delete a copy
//! only when the row no longer lists it. So a wrong plan costs traffic, but no data.

use std::collections::{BTreeMap, BTreeSet};

use caxton_actors::ports::PartitionId;
use caxton_capabilities::Name;
use caxton_consensus::VoterId;
use caxton_metadata::{Constraint, CopyRow, Founding, PartitionRow};

use crate::{
    layout::Layout,
    report::{Fitness, Leadership, Reports},
};

/// Copies of each partition.
pub const COPIES: usize = 3;

/// Partitions that move at the same time only for balance: each sends all its rows.
const MOVING_MAX: usize = 4;

/// Whether a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Up,
    Down,
    /// Down for so long that its copies are replaced.
    Lost,
}

/// What the planner knows.
#[derive(Debug)]
pub struct Planner {
    /// With the changes that are planned so far.
    pub layout: Layout,
    pub members: BTreeMap<Name, Presence>,
    pub reports: Reports,
}

impl Planner {
    fn is_up(&self, node: &Name) -> bool {
        self.members.get(node) == Some(&Presence::Up)
    }

    fn fitness(&self, node: &Name) -> Fitness {
        self.reports
            .0
            .get(node)
            .map(|report| report.fitness)
            .unwrap_or_default()
    }

    /// Whether a node can receive a copy now.
    fn has_room(&self, node: &Name) -> bool {
        let has_trouble = self
            .reports
            .0
            .get(node)
            .is_some_and(|report| report.trouble.is_some());
        self.is_up(node) && self.fitness(node) <= Fitness::Drained && !has_trouble
    }

    fn copies_on(&self, node: &Name) -> usize {
        let copies = self.layout.partitions.values().flat_map(|row| &row.copies);
        copies.filter(|copy| copy.node == *node).count()
    }

    fn led_by(&self, node: &Name) -> usize {
        let first = self
            .layout
            .partitions
            .values()
            .filter_map(|row| row.copies.first());
        first.filter(|copy| copy.node == *node).count()
    }

    /// The members that may have a copy, the most suitable first.
    fn candidates(&self, constraint: &Constraint) -> Vec<(Name, u64)> {
        let disks = self.layout.disks.iter().filter(|(node, disk)| {
            self.members.contains_key(*node) && !disk.is_leaving && constraint.admits(node, disk)
        });
        let mut nodes: Vec<_> = disks.map(|(node, disk)| (node.clone(), disk.id)).collect();
        nodes.sort_by_cached_key(|(node, _)| (!self.has_room(node), self.copies_on(node)));
        nodes
    }

    /// The row of a new partition, led by `leader` if that can. `None` unless a majority of its nodes runs.
    pub fn create(&self, constraint: Constraint, leader: Option<&Name>) -> Option<PartitionRow> {
        let mut nodes = self.candidates(&constraint);
        nodes.sort_by_key(|(node, _)| Some(node) != leader);
        nodes.truncate(COPIES);
        nodes.sort_by_cached_key(|(node, _)| {
            (!self.is_up(node), Some(node) != leader, self.led_by(node))
        });
        let running = nodes.iter().filter(|(node, _)| self.is_up(node)).count();
        let copies = nodes
            .into_iter()
            .zip(1..)
            .map(|((node, disk), id)| CopyRow {
                voter: VoterId(id),
                node,
                disk,
            });
        let copies: Vec<_> = copies.collect();
        let voters = copies.iter().map(|copy| copy.voter).collect();
        (2 * running > copies.len()).then(|| PartitionRow {
            constraint,
            next_voter: copies.len() as u64 + 1,
            copies,
            leaving: Vec::new(),
            founding: Founding { voters, from: None },
        })
    }

    /// Whether a copy can never take part again.
    pub fn is_gone(&self, partition: PartitionId, copy: &CopyRow) -> bool {
        let disk = self.layout.disks.get(&copy.node);
        // A node gets a second copy only when a leader has found that the first one has lost entries.
        let is_replaced = self.layout.partitions.get(&partition).is_some_and(|row| {
            row.leaving.contains(copy) && row.copies.iter().any(|next| next.node == copy.node)
        });
        is_replaced
            || !self.members.contains_key(&copy.node)
            || disk.is_some_and(|disk| disk.id != copy.disk)
            || self
                .reports
                .of(partition, copy)
                .is_some_and(|report| report.damage.is_some())
    }

    /// The rows that should change now. Partitions without a leader cannot change their members, and are left as they are.
    pub fn revise(&mut self) -> Vec<(PartitionId, PartitionRow)> {
        let mut changed = Vec::new();
        for (id, before) in self.layout.partitions.clone() {
            let Some((_, leadership)) = self.reports.leader(id, &before) else {
                continue;
            };
            let mut row = before.clone();
            let wanted: BTreeSet<_> = row.copies.iter().map(|copy| copy.voter).collect();
            let is_settled = leadership.is_settled && leadership.voters == wanted;
            if is_settled {
                row.leaving.clear();
            }
            self.replace(id, &mut row, leadership);
            if row == before && is_settled && wanted.is_subset(&leadership.current) {
                self.balance(&mut row);
            }
            if row != before {
                self.layout.partitions.insert(id, row.clone());
                changed.push((id, row));
            }
        }
        changed
    }

    /// The best node for a further copy.
    fn spare(
        &self,
        id: PartitionId,
        row: &PartitionRow,
        leadership: &Leadership,
    ) -> Option<(Name, u64)> {
        // A node has one copy of a partition, and must not lose an intact one by receiving the next.
        let is_intact =
            |copy: &CopyRow| !self.is_gone(id, copy) && !leadership.lost.contains(&copy.voter);
        let has_one = |node: &Name| {
            let mut kept = row
                .copies
                .iter()
                .chain(row.leaving.iter().filter(|copy| is_intact(copy)));
            kept.any(|copy| copy.node == *node)
        };
        let mut nodes = self.candidates(&row.constraint).into_iter();
        nodes.find(|(node, _)| self.has_room(node) && !has_one(node))
    }

    /// Any node for the only copy of a partition without agents, which must not keep its node from leaving.
    fn refuge(&self, id: PartitionId, row: &PartitionRow) -> Option<(Name, u64)> {
        let [only] = row.copies.as_slice() else {
            return None;
        };
        let is_empty = self.reports.of(id, only)?.agents == 0;
        let mut nodes = self.candidates(&Constraint::default()).into_iter();
        nodes.find(|(node, _)| is_empty && self.has_room(node) && !row.has_copy(node.as_str()))
    }

    /// Replaces the copies that are gone or must leave, and adds missing ones.
    fn replace(&self, id: PartitionId, row: &mut PartitionRow, leadership: &Leadership) {
        for copy in row.copies.clone() {
            let disk = self.layout.disks.get(&copy.node);
            let must_go = self.is_gone(id, &copy)
                || leadership.lost.contains(&copy.voter)
                || disk.is_some_and(|disk| disk.is_leaving);
            let should_go = self.members.get(&copy.node) == Some(&Presence::Lost)
                || disk.is_some_and(|disk| !row.constraint.admits(&copy.node, disk));
            let spare = self
                .spare(id, row, leadership)
                .or_else(|| self.refuge(id, row).filter(|_| must_go))
                .filter(|_| must_go || should_go);
            if spare.is_some() || (must_go && row.copies.len() > 1) {
                row.copies.retain(|kept| *kept != copy);
                // One that has never voted is not needed meanwhile.
                if leadership.voters.contains(&copy.voter) {
                    row.leaving.push(copy);
                }
                row.copies
                    .extend(spare.map(|spare| next_copy(&mut row.next_voter, spare)));
            }
        }
        while row.copies.len() < COPIES
            && let Some(spare) = self.spare(id, row, leadership)
        {
            row.copies.push(next_copy(&mut row.next_voter, spare));
        }
    }

    /// Moves a copy, or else the leadership, to a node that has at least two fewer.
    fn balance(&self, row: &mut PartitionRow) {
        let moving = self
            .layout
            .partitions
            .values()
            .filter(|row| !row.leaving.is_empty());
        let mut nodes = self.candidates(&row.constraint).into_iter();
        let spare = nodes.find(|(node, _)| self.has_room(node) && !row.has_copy(node.as_str()));
        let fullest =
            (row.copies.iter().enumerate()).max_by_key(|(_, copy)| self.copies_on(&copy.node));
        if let Some((spare, (position, fullest))) = spare.zip(fullest)
            && self.copies_on(&fullest.node) > self.copies_on(&spare.0) + 1
        {
            if moving.count() < MOVING_MAX {
                let left = row.copies.remove(position);
                row.leaving.push(left);
                row.copies.push(next_copy(&mut row.next_voter, spare));
            }
            return;
        }
        let led: Vec<usize> = row
            .copies
            .iter()
            .map(|copy| self.led_by(&copy.node))
            .collect();
        let idlest = led.iter().enumerate().min_by_key(|(_, led)| **led);
        if let Some(((position, fewest), first)) = idlest.zip(led.first())
            && *first > fewest + 1
        {
            row.copies.swap(0, position);
        }
    }

    /// The row with which a partition begins again if half of its copies are gone: from the remaining copy with the most
    /// entries, or empty if none remains. `None` while it has a leader, or a copy that may return.
    pub fn recover(&self, id: PartitionId) -> Option<PartitionRow> {
        let mut row = self.layout.partitions.get(&id)?.clone();
        let remaining: Vec<_> = row.all().filter(|copy| !self.is_gone(id, copy)).collect();
        if self.reports.leader(id, &row).is_some() || remaining.len() == row.all().count() {
            return None;
        }
        let last = |copy: &CopyRow| match self.reports.of(id, copy) {
            Some(report) => Some(report.last),
            // Its node still has the copy that it replaces.
            None => (row.leaving.iter())
                .any(|former| former.node == copy.node && self.reports.of(id, former).is_some())
                .then_some((0, 0)),
        };
        let reported = remaining.iter().map(|copy| Some((last(copy)?, *copy)));
        let reported: Vec<_> = reported.collect::<Option<_>>()?;
        // A copy without entries has never voted. With a majority of the others, an election is only a matter of time.
        let voting = reported.iter().filter(|(last, _)| *last > (0, 0));
        let blank = remaining.len() - voting.clone().count();
        if 2 * voting.clone().count() > row.all().count() - blank
            && blank == 0
            && row.leaving.is_empty()
        {
            return None;
        }
        let best = voting
            .max_by_key(|(last, _)| *last)
            .map(|(_, copy)| (*copy).clone());
        let place = match &best {
            Some(best) => (best.node.clone(), best.disk),
            // It has no agents then, so any node will do.
            None => [&row.constraint, &Constraint::default()]
                .into_iter()
                .flat_map(|constraint| self.candidates(constraint))
                .find(|(node, _)| self.has_room(node))?,
        };
        let copy = next_copy(&mut row.next_voter, place);
        row.founding = Founding {
            voters: BTreeSet::from([copy.voter]),
            from: best.map(|best| best.voter),
        };
        (row.copies, row.leaving) = (vec![copy], Vec::new());
        Some(row)
    }
}

const fn voter(next: &mut u64) -> VoterId {
    *next += 1;
    VoterId(*next - 1)
}

fn next_copy(next: &mut u64, (node, disk): (Name, u64)) -> CopyRow {
    CopyRow {
        voter: voter(next),
        node,
        disk,
    }
}

#[cfg(test)]
mod tests;
