//! Voters that were away, and whose disks are intact.

use std::future::ready;

use super::{Cluster, eventually, text, three, until_leader, until_text, write};
use crate::voter_file::VoterFile;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_voter_keeps_its_id_and_elects_a_leader_before_it_has_caught_up() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    let before = c.voter_file().unwrap();
    cluster.stop(c).await;
    let leader = until_leader(&[&a, &b]).await;
    leader.commit(write("access", b"missed")).await.unwrap();
    // The next leader has never had an answer of `c`.
    cluster.stop(a).await;
    let a = cluster.start("a").await;
    cluster.connect(&[&a]);
    let leader = until_leader(&[&a, &b]).await;
    leader.commit(write("access", b"later")).await.unwrap();

    let c = cluster.start("c").await;
    cluster.connect(&[&c]);
    eventually("`c` has asked the leader", || {
        ready(c.voter_file() != Some(before))
    })
    .await;
    // A restarted voter accepts no entries for an election timeout.
    cluster.cut(&leader.parts.name, true);
    let after = VoterFile::read(&c.parts.folder).unwrap().unwrap();
    assert_eq!(after.id, before.id);
    assert!(after.floor.is_some());

    // The floor outlasts a start at which no node leads.
    cluster.stop(c).await;
    let c = cluster.start("c").await;
    cluster.connect(&[&c]);
    let other = if leader.parts.name == a.parts.name {
        &b
    } else {
        &a
    };
    until_leader(&[other, &c]).await;
    until_text(&c, "access", "later").await;
    assert_eq!(c.voter_file(), Some(after));
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_is_not_complete_until_a_restarted_voter_takes_part() {
    let cluster = Cluster::new(3);
    let [a, b, c] = three(&cluster).await;
    for node in [&a, &b, &c] {
        eventually("the group is complete", || node.is_complete()).await;
    }
    cluster.stop(c).await;
    // It has all entries and answers calls, but has not asked the leader yet.
    let c = cluster.start("c").await;
    cluster.refresh();
    for node in [&a, &b, &c] {
        assert!(!node.is_complete().await);
    }
    cluster.connect(&[&c]);
    for node in [&a, &b, &c] {
        eventually("the group is complete again", || node.is_complete()).await;
    }
    for node in [a, b, c] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_count_as_current_only_if_a_majority_confirms_the_leader() {
    let cluster = Cluster::new(3);
    let nodes = three(&cluster).await;
    let all: Vec<_> = nodes.iter().collect();
    let leader = until_leader(&all).await;
    leader.commit(write("access", b"latest")).await.unwrap();
    for node in &nodes {
        eventually("the node confirms its rows", || node.refresh()).await;
        assert_eq!(text(node, "access").as_deref(), Some("latest"));
    }

    // The leader keeps its role until its lease ends.
    let leader = until_leader(&all).await;
    cluster.cut(&leader.parts.name, true);
    let (is_current, answer) = tokio::join!(leader.refresh(), leader.confirmed_revision());
    assert!(!is_current);
    assert_eq!(answer, None);
    for node in nodes {
        node.stop().await;
    }
}
