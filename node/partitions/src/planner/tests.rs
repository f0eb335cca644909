//! Plans for clusters in different states.

use std::sync::Arc;

use caxton_metadata::DiskRow;

use super::*;
use crate::report::{CopyReport, Report};

fn name(node: u64) -> Name {
    format!("node-{node}").parse().unwrap()
}

fn join(planner: &mut Planner, node: u64) {
    let labels = BTreeMap::from([("zone".to_owned(), (node % 2).to_string())]);
    planner.layout.disks.insert(
        name(node),
        DiskRow {
            id: node,
            labels,
            ..DiskRow::default()
        },
    );
    planner.members.insert(name(node), Presence::Up);
}

/// Lets each group reach the voters of its row, led by its first copy.
fn settle(planner: &mut Planner) {
    let mut reports: BTreeMap<Name, Report> = BTreeMap::new();
    for (id, row) in &planner.layout.partitions {
        let voters: BTreeSet<_> = row.copies.iter().map(|copy| copy.voter).collect();
        let mut leadership = Some(Leadership {
            current: voters.clone(),
            voters,
            is_settled: true,
            is_open: true,
            ..Leadership::default()
        });
        for copy in &row.copies {
            let report = CopyReport {
                voter: copy.voter,
                last: (1, copy.voter.0),
                agents: 0,
                is_prepared: true,
                lacks_secret: false,
                damage: None,
                leadership: leadership.take(),
            };
            reports
                .entry(copy.node.clone())
                .or_default()
                .copies
                .insert(*id, report);
        }
    }
    planner.reports = Reports(
        reports
            .into_iter()
            .map(|(node, report)| (node, Arc::new(report)))
            .collect(),
    );
}

fn cluster(nodes: u64, partitions: u16) -> Planner {
    let mut planner = Planner {
        layout: Layout::default(),
        members: BTreeMap::new(),
        reports: Reports::default(),
    };
    (0..nodes).for_each(|node| join(&mut planner, node));
    for id in 1..=partitions {
        let row = planner.create(Constraint::default(), None).unwrap();
        planner.layout.partitions.insert(PartitionId(id), row);
    }
    settle(&mut planner);
    planner
}

/// Plans until nothing changes. Returns the fewest and the most copies and leaderships of a member.
fn converge(planner: &mut Planner) -> [(usize, usize); 2] {
    for _ in 0..1_000 {
        if planner.revise().is_empty() {
            let range = |count: fn(&Planner, &Name) -> usize| {
                let counts = planner.members.keys().map(|node| count(planner, node));
                (counts.clone().min().unwrap(), counts.max().unwrap())
            };
            return [range(Planner::copies_on), range(Planner::led_by)];
        }
        settle(planner);
    }
    panic!("the planner never ends");
}

#[test]
fn copies_and_leaders_are_balanced_when_nodes_come_and_go() {
    let mut planner = cluster(3, 64);
    assert_eq!(converge(&mut planner), [(64, 64), (21, 22)]);
    (3..6).for_each(|node| join(&mut planner, node));
    assert_eq!(converge(&mut planner), [(32, 32), (10, 11)]);
    planner.members.remove(&name(0));
    assert_eq!(converge(&mut planner), [(38, 39), (12, 13)]);
}

#[test]
fn copy_is_kept_until_a_node_can_replace_it() {
    let mut planner = cluster(3, 1);
    planner.members.insert(name(2), Presence::Lost);
    assert_eq!(planner.revise(), []);
    join(&mut planner, 3);
    let (_, row) = planner.revise().remove(0);
    assert_eq!(
        (
            &row.copies[2].node,
            row.copies[2].voter,
            &row.leaving[0].node
        ),
        (&name(3), VoterId(4), &name(2))
    );
}

#[test]
fn new_disk_receives_a_copy_with_a_new_voter() {
    let mut planner = cluster(3, 1);
    planner.layout.disks.get_mut(&name(1)).unwrap().id = 77;
    let (_, row) = planner.revise().remove(0);
    assert_eq!(
        row.copies[2],
        CopyRow {
            voter: VoterId(4),
            node: name(1),
            disk: 77
        }
    );
}

#[test]
fn partition_without_a_leader_is_not_changed() {
    let mut planner = cluster(4, 1);
    planner.reports = Reports::default();
    planner.members.remove(&name(0));
    assert_eq!(planner.revise(), []);
}

#[test]
fn constrained_copies_lie_only_on_matching_nodes() {
    let mut planner = cluster(4, 0);
    let constraint = Constraint {
        labels: BTreeMap::from([("zone".to_owned(), "1".to_owned())]),
        ..Constraint::default()
    };
    let row = planner.create(constraint.clone(), None).unwrap();
    assert!(
        row.copies
            .iter()
            .map(|copy| copy.node.clone())
            .eq([name(1), name(3)])
    );
    planner.members.insert(name(3), Presence::Down);
    assert_eq!(planner.create(constraint, None), None);
}

#[test]
fn recovery_needs_a_lost_majority_and_takes_the_longest_log() {
    let (mut planner, id) = (cluster(3, 1), PartitionId(1));
    planner.reports.0.remove(&name(0));
    planner.members.remove(&name(0));
    assert_eq!(planner.recover(id), None, "two copies can elect a leader");
    planner.reports.0.remove(&name(1));
    assert_eq!(planner.recover(id), None, "the second copy may return");
    planner.members.remove(&name(1));
    assert_eq!(
        planner.recover(id).unwrap().founding,
        Founding {
            voters: BTreeSet::from([VoterId(4)]),
            from: Some(VoterId(3))
        }
    );
}

fn constrained(planner: &mut Planner, nodes: &[u64]) -> PartitionId {
    let constraint = Constraint {
        nodes: nodes.iter().copied().map(name).collect(),
        ..Constraint::default()
    };
    let row = planner.create(constraint, None).unwrap();
    planner.layout.partitions.insert(PartitionId(65), row);
    settle(planner);
    PartitionId(65)
}

fn edit_report(planner: &mut Planner, node: u64, edit: impl FnOnce(&mut CopyReport)) {
    let report = Arc::make_mut(planner.reports.0.get_mut(&name(node)).unwrap());
    edit(report.copies.values_mut().next().unwrap());
}

#[test]
fn one_of_two_copies_that_has_lost_entries_is_recovered_from_the_other() {
    let mut planner = cluster(3, 0);
    let id = constrained(&mut planner, &[0, 1]);
    edit_report(&mut planner, 0, |report| {
        report.leadership.as_mut().unwrap().lost.insert(VoterId(2));
    });
    planner.revise();
    assert_eq!(planner.layout.partitions[&id].all().count(), 3);
    edit_report(&mut planner, 0, |report| report.leadership = None);
    let row = planner.recover(id).unwrap();
    assert_eq!(row.founding.from, Some(VoterId(1)));
}

#[test]
fn partition_whose_only_permitted_node_is_gone_begins_again_on_another() {
    let mut planner = cluster(3, 0);
    let id = constrained(&mut planner, &[2]);
    planner.members.remove(&name(2));
    planner.reports.0.remove(&name(2));
    assert_eq!(planner.recover(id).unwrap().founding.from, None);
}

#[test]
fn only_a_partition_without_agents_leaves_its_only_permitted_node() {
    for agents in [0, 1] {
        let mut planner = cluster(3, 0);
        constrained(&mut planner, &[2]);
        edit_report(&mut planner, 2, |report| report.agents = agents);
        planner.layout.disks.get_mut(&name(2)).unwrap().is_leaving = true;
        assert_eq!(planner.revise().is_empty(), agents == 1);
    }
}

#[test]
fn partition_is_misplaced_until_it_has_left_the_nodes_without_its_labels() {
    let mut planner = Planner {
        layout: Layout::default(),
        members: BTreeMap::new(),
        reports: Reports::default(),
    };
    join(&mut planner, 1);
    join(&mut planner, 2);
    let constraint = Constraint {
        labels: planner.layout.disks[&name(1)].labels.clone(),
        ..Constraint::default()
    };
    let id = PartitionId(65);
    let row = planner.create(constraint, None).unwrap();
    planner.layout.partitions.insert(id, row);
    let step = |planner: &mut Planner| {
        settle(planner);
        planner.revise();
        planner.layout.is_misplaced(id)
    };
    assert!(!step(&mut planner));
    planner.layout.disks.get_mut(&name(1)).unwrap().is_leaving = true;
    assert_eq!([(); 2].map(|()| step(&mut planner)), [true, true]);
    join(&mut planner, 3);
    assert_eq!([(); 2].map(|()| step(&mut planner)), [true, false]);
}
