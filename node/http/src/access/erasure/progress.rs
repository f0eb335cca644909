//! How far each node has erased a tenant, and what the deletion waits for. Pure.

use std::{collections::BTreeSet, fmt};

use caxton_actors::ports::PartitionId;
use serde::{Deserialize, Serialize};

/// Rounds that fail in a row before that is reported: about 5 s, which is longer than an election.
const FAILED_ROUNDS_MAX: u32 = 10;

/// Partitions; `None` stands for the ledger of the node itself.
pub(super) type Ledgers = BTreeSet<Option<PartitionId>>;

/// What a node publishes about one deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct NodeReport {
    pub(super) erased: Ledgers,
    is_failing: bool,
}

/// One deletion on this node.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) report: NodeReport,
    /// The ledgers that had nothing in the last round.
    empty: Ledgers,
    failed_rounds: u32,
}

impl Progress {
    /// A ledger is erased if two rounds in a row find nothing: the last answers have arrived by then.
    pub(super) fn found_empty(&mut self, empty: Ledgers) {
        self.report.erased.extend(empty.intersection(&self.empty));
        self.empty = empty;
    }

    /// Counts a round. Returns whether to log its error, which is done once for a series.
    pub(super) fn count(&mut self, has_failed: bool) -> bool {
        self.failed_rounds = if has_failed {
            self.failed_rounds.saturating_add(1)
        } else {
            0
        };
        self.report.is_failing = self.failed_rounds >= FAILED_ROUNDS_MAX;
        self.failed_rounds == FAILED_ROUNDS_MAX
    }
}

pub(super) struct MemberReport {
    pub(super) name: String,
    pub(super) is_running: bool,
    pub(super) report: NodeReport,
}

/// What a deletion waits for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    DownNode(String),
    FailingNode(String),
    Nodes,
    Partition(PartitionId),
}

impl Pending {
    /// `None`: all ledgers are erased. No node finishes while another has an agent, so one that cannot work is named first.
    pub(super) fn of(members: &[MemberReport], partitions: &[PartitionId]) -> Option<Self> {
        let unfinished = || (members.iter()).filter(|one| !one.report.erased.contains(&None));
        if let Some(down) = unfinished().find(|one| !one.is_running) {
            return Some(Self::DownNode(down.name.clone()));
        }
        let is_erased = |id| (members.iter()).any(|one| one.report.erased.contains(&Some(id)));
        let rest = match unfinished().next() {
            Some(_) => Self::Nodes,
            None => Self::Partition(*partitions.iter().find(|id| !is_erased(**id))?),
        };
        let failing = members.iter().find(|one| one.report.is_failing);
        Some(failing.map_or(rest, |one| Self::FailingNode(one.name.clone())))
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DownNode(node) => write!(
                f,
                "node `{node}`, which is down: start it, or delete it from the cluster"
            ),
            Self::FailingNode(node) => {
                write!(f, "node `{node}`, which cannot erase its part: see its log")
            }
            Self::Nodes => f.write_str("the removal of its agents and dead letters"),
            Self::Partition(id) => write!(f, "the leader of partition {id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: PartitionId = PartitionId(1);

    #[test]
    fn ledger_is_erased_after_two_empty_rounds_in_a_row() {
        let mut progress = Progress::default();
        for empty in [None, Some(ONE), None] {
            progress.found_empty([empty].into());
            assert!(progress.report.erased.is_empty());
        }
        progress.found_empty([None, Some(ONE)].into());
        assert_eq!(progress.report.erased, [None].into());
    }

    #[test]
    fn lasting_failure_is_logged_once_and_reported_until_it_ends() {
        let mut progress = Progress::default();
        for _series in 0..2 {
            assert_eq!(
                Vec::from_iter((1..30).filter(|_| progress.count(true))),
                [10]
            );
            assert!(progress.report.is_failing);
            assert!(!progress.count(false) && !progress.report.is_failing);
        }
    }

    #[test]
    fn deletion_waits_for_each_member_and_partition_and_names_the_cause() {
        let member = |name: &str, erased: &[_]| MemberReport {
            name: name.to_owned(),
            is_running: name != "down",
            report: NodeReport {
                erased: erased.iter().copied().collect(),
                is_failing: name == "failing",
            },
        };
        let pending = |first: &[_], name, second: &[_]| {
            Pending::of(&[member("first", first), member(name, second)], &[ONE])
        };
        let all = [None, Some(ONE)];
        assert_eq!(
            pending(&[], "down", &[]),
            Some(Pending::DownNode("down".into()))
        );
        assert_eq!(
            pending(&[], "failing", &[]),
            Some(Pending::FailingNode("failing".into()))
        );
        assert_eq!(pending(&all, "slow", &[]), Some(Pending::Nodes));
        assert_eq!(
            pending(&[None], "down", &[None]),
            Some(Pending::Partition(ONE))
        );
        assert_eq!(pending(&[None], "down", &all), None);
        assert_eq!(pending(&[None], "failing", &all), None);
    }
}
