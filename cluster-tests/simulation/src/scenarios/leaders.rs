//! Stories about the leader of a partition.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::story::{HERO, begin, expect, home, layout, request};
use crate::{
    Settings, chance,
    check::{self, Violation},
    cluster::{self, Death},
    events, faults,
    machine::{NodeId, network},
    node::Node,
    workload::{
        agents::{WORKERS, address},
        client, operator, restore,
        task::{self, Manner, Origin},
    },
};

/// Each of these splits leaves a majority whose members reach each other, so the partition has a leader.
pub(super) async fn splits(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    for (cannot_send, cannot_receive) in [(2, 2), (2, 0), (0, 2), (1, 1)] {
        let (leader, partition) = home().await?;
        let others = cluster::others(leader);
        events::announce(format!(
            "{leader} cannot send to {cannot_send} nodes, nor receive from {cannot_receive}"
        ));
        network::change(|faults| {
            (faults.cuts).extend(
                others
                    .iter()
                    .take(cannot_send)
                    .map(|other| (leader, *other)),
            );
            (faults.cuts).extend(
                others
                    .iter()
                    .take(cannot_receive)
                    .map(|other| (*other, leader)),
            );
        });
        sleep(Duration::from_secs(6)).await;
        let leaders = cluster::leaders(partition);
        let &[next] = leaders.as_slice() else {
            return expect(false, format!("one leader, not {leaders:?}")).map(|()| 0);
        };
        request(HERO, next).await?;
        // With a node that reaches both sides nothing changes, and nothing more can fail.
        expect(
            (next == leader) == (cannot_send == 1),
            format!("another leader than {next}"),
        )?;
        let all = cluster::health(next).await.unwrap_or_default();
        let survives = all
            .iter()
            .find(|one| one.id == partition)
            .and_then(|one| one.survives);
        expect(
            survives == Some(0),
            format!("no further failure is survived: {all:?}"),
        )?;
        cluster::heal();
        cluster::until_healthy().await?;
        // The partition returns to its node.
        sleep(Duration::from_secs(10)).await;
    }
    check::finish(None).await
}

/// The successor does not send the entries that all replicas have.
pub(super) async fn handover(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    let ((leader, partition), idle) = (home().await?, network::sent_bytes());
    for _ in 0..300 {
        request(HERO, leader).await?;
    }
    let before = network::sent_bytes();
    faults::set_drain(leader, true);
    let left = cluster::on(leader, async |node| {
        node.partitions.service.hand_over().await
    })
    .await;
    expect(
        left == Some(0),
        format!("it leads no partition, not {left:?}"),
    )?;
    sleep(Duration::from_millis(200)).await;
    let leaders = cluster::leaders(partition);
    expect(leaders.len() == 1, format!("one leader, not {leaders:?}"))?;
    let (entries, handover) = (before - idle, network::sent_bytes() - before);
    expect(
        handover < entries / 10,
        format!("less than {handover} bytes, after {entries}"),
    )?;
    check::finish(None).await
}

/// A leader is cut off, and another one commits a message. Then the old leader meets the third node, which has restarted since its vote.
/// It must neither reply from its old state, nor overwrite that message.
pub(super) async fn deposed_leader(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    // The old leader gives up a few seconds after the cut. So soon, a node can restart only if the control group keeps its leader.
    let control = operator::persist("looks for the control group", || async {
        restore::control_leader()
    })
    .await?;
    let mut homes = Vec::new();
    for agent in WORKERS {
        let (leader, partition) =
            operator::persist("looks for an agent", || operator::locate(address(agent))).await?;
        homes.extend(
            partition
                .filter(|_| leader != control)
                .map(|partition| (agent, leader, partition)),
        );
    }
    expect(!homes.is_empty(), "the leaders are spread".to_owned())?;
    let (agent, old, partition) = chance::pick(&homes);
    request(agent, old).await?;
    network::cut(old, &cluster::others(old));
    let successor = || {
        cluster::leaders(partition)
            .into_iter()
            .find(|node| *node != old)
    };
    cluster::until("another node leads", || successor().is_some()).await?;
    let mut others = cluster::others(old).into_iter();
    let third = others.find(|node| *node != control).unwrap_or(old);
    if successor() == Some(third) {
        tokio::spawn(cluster::on(third, async |node| {
            node.partitions.service.retire().await
        }));
        cluster::until("it hands over", || successor() == Some(control)).await?;
    }
    request(agent, control).await?;
    cluster::kill(third, Death::PowerLoss);

    let send = async |after_ms, manner| {
        sleep(Duration::from_millis(after_ms)).await;
        client::send(task::plain(address(agent), Origin::Client(1, manner)), old).await
    };
    let meet = async {
        sleep(Duration::from_millis(50)).await;
        cluster::start(third);
        let has_replicas = |node: Arc<Node>| !node.partitions.service.rows().is_empty();
        let opened = cluster::until("it opens its replicas", || {
            cluster::running(third).is_some_and(has_replicas)
        })
        .await;
        cluster::kill(control, Death::PowerLoss);
        network::reconnect();
        opened
    };
    let (.., opened) = tokio::join!(send(1, Manner::Query), send(10, Manner::Inform), meet);
    opened?;
    sleep(Duration::from_secs(15)).await;
    request(agent, old).await?;
    check::finish(None).await
}

/// A member without a replica cannot take part in a partition's group.
pub(super) async fn stranger(_: Settings) -> Result<usize, Violation> {
    /// A bundle with one request for voter 1 of partition 1, whose content is malformed.
    const BUNDLE: [u8; 8] = [4, 0, 0, 0, 0, 1, 1, 99];
    begin().await?;
    let layout = layout(NodeId(1));
    let first = layout
        .partitions
        .values()
        .next()
        .and_then(|row| row.copies.iter().min_by_key(|copy| copy.voter));
    let voter = NodeId::of(first.expect("the agents have partitions").node.as_str());
    let senders = cluster::others(voter)
        .into_iter()
        .map(|member| (member, true));
    for (from, has_replica) in senders.chain([(NodeId(7), false)]) {
        let answer = cluster::on(voter, async move |node| {
            node.partitions.service.serve(&from.name(), &BUNDLE).await
        });
        let is_served = answer
            .await
            .and_then(Result::ok)
            .map(|answer| answer.get(4) == Some(&0));
        expect(
            is_served == Some(has_replica),
            format!("{from} reaches the group: {has_replica}"),
        )?;
    }
    check::finish(None).await
}
