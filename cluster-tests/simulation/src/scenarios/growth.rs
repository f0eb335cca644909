//! Stories about agents that move, and a cluster that grows.

use std::time::Duration;

use anyhow::anyhow;
use caxton_actors::ports::PartitionId;
use caxton_partitions::service::Creation;
use futures_util::future::join_all;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::story::{HERO, begin, expect, home, layout, request};
use crate::{
    Settings, chance,
    check::{self, Violation},
    cluster::{self, Death},
    faults,
    machine::{NodeId, network},
    workload::{agents::address, client, operator, task::Mix},
};

const FIRST: NodeId = NodeId(1);

/// Whether a partition has received the beginning of an agent.
fn has_staged(partition: PartitionId) -> bool {
    let leaders = cluster::leaders(partition)
        .into_iter()
        .filter_map(cluster::running);
    let mut ledgers = leaders.filter_map(|node| node.partitions.service.ledger(partition));
    ledgers.any(|ledger| ledger.staged().is_ok_and(|staged| !staged.is_empty()))
}

/// A move whose leader is lost at its beginning leaves the agent where it is, and can be repeated.
pub(super) async fn interrupted_move(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    let (leader, from) = home().await?;
    request(HERO, leader).await?;
    let to = PartitionId(from.0 % 3 + 1);
    // Its commit in the directory takes longer than the death of its leader.
    network::change(|faults| faults.delay_ms_max = 100);
    let moving = tokio::spawn(operator::relocate(address(HERO), to));
    cluster::until("the move begins", || has_staged(to)).await?;
    cluster::kill(leader, Death::PowerLoss);
    let _unanswered = moving.await;
    cluster::heal();
    cluster::until_healthy().await?;
    sleep(Duration::from_secs(10)).await;
    expect(
        home().await?.1 == from && has_staged(to),
        "the agent stays, and its beginning too".to_owned(),
    )?;

    operator::persist("moves the agent", || operator::relocate(address(HERO), to)).await?;
    cluster::until("the agent arrives", || !has_staged(to)).await?;
    let (leader, partition) = home().await?;
    expect(
        partition == to,
        format!("the agent is in partition {to}, not {partition}"),
    )?;
    request(HERO, leader).await?;
    check::finish(None).await
}

/// Two moves of one agent begin at once, between partitions that one node leads.
pub(super) async fn rival_moves(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    let (leader, from) = home().await?;
    for other in cluster::others(leader) {
        faults::set_drain(other, true);
    }
    let leads_all = || (1..=3).all(|id| cluster::leaders(PartitionId(id)) == [leader]);
    cluster::until("one node leads all partitions", leads_all).await?;
    let relocate = |step| {
        let to = PartitionId((from.0 + step) % 3 + 1);
        operator::command(leader, async move |node| {
            Ok(node.partitions.move_agent(address(HERO), to).await?)
        })
    };
    for _ in 0..4 {
        let later = async {
            sleep(chance::millis(0..=60)).await;
            relocate(1).await
        };
        let _one_may_fail = tokio::join!(relocate(0), later);
        request(HERO, leader).await?;
        let _is_there_already = relocate(2).await;
        request(HERO, leader).await?;
    }
    check::finish(None).await
}

/// Replicas, leaders and agents spread over all nodes that join, under load and faults.
pub(super) async fn growth(settings: Settings) -> Result<usize, Violation> {
    let (nodes, enough) = (settings.nodes.unwrap_or(12), CancellationToken::new());
    begin().await?;
    let client = |number| {
        tokio::spawn(client::keep_sending(
            number,
            Mix::only_sends(),
            1_000,
            enough.clone(),
        ))
    };
    let clients = [0, 1].map(client);
    // The partitions of all nodes are there before the second half, so their replicas must move.
    cluster::join((nodes / 2).saturating_sub(3)).await?;
    for id in (1..=64).chain(257..).map(PartitionId).take(nodes) {
        let create = || {
            operator::command(FIRST, async move |node| {
                let created = node
                    .partitions
                    .service
                    .partition(Creation::Hashed(id, None));
                created.await.map_err(|reason| anyhow!(reason))
            })
        };
        operator::persist(&format!("creates partition {id}"), create).await?;
    }
    cluster::join(nodes - cluster::members().len()).await?;
    for _ in 0..3 {
        let [killed, cut] = [(); 2].map(|()| chance::pick(&cluster::others(FIRST)));
        cluster::kill(killed, Death::PowerLoss);
        network::cut(cut, &cluster::others(cut));
        sleep(Duration::from_secs(3)).await;
        cluster::heal();
    }
    enough.cancel();
    join_all(clients).await;
    let is_even = || {
        let layout = layout(FIRST);
        cluster::members()
            .into_iter()
            .map(NodeId::name)
            .all(|node| {
                let led = (layout.partitions.keys())
                    .filter(|id| layout.preferred_leader(**id) == Some(&node));
                (2..=4).contains(&layout.copies_on(&node)) && led.count() <= 2
            })
    };
    cluster::until("replicas and leaders are even", is_even).await?;
    let have_moved = || {
        let rows = cluster::members()
            .into_iter()
            .filter_map(cluster::running)
            .flat_map(|node| node.partitions.service.rows());
        let (old, new): (Vec<_>, Vec<_>) = rows.partition(|rows| rows.partition().0 <= 3);
        let [old, new] =
            [old, new].map(|all| all.iter().map(|rows| rows.agent_count()).sum::<u64>());
        new > old || nodes < 8
    };
    cluster::until("most agents are in the new partitions", have_moved).await?;
    check::finish(None).await
}
