//! Stories about replicas that are away, lost or outdated.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;

use super::story::{HERO, begin, expect, home, layout, request};
use crate::{
    Settings,
    check::{self, Violation},
    cluster::{self, Death},
    events,
    machine::{NodeId, host},
    workload::{operator, restore::control_leader},
};

const FIRST: NodeId = NodeId(1);
const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

/// Longer than an election.
const ELECTION: Duration = Duration::from_secs(5);

/// The replicas of a node that stays away for five minutes are replaced. When it returns, it receives new ones.
pub(super) async fn absence(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    request(HERO, FIRST).await?;
    let replicas = || layout(FIRST).copies_on(&THIRD.name());
    cluster::kill(THIRD, Death::PowerLoss);
    sleep(ELECTION).await;
    cluster::add();
    sleep(Duration::from_secs(200)).await;
    expect(
        replicas() == 3,
        format!("it keeps its replicas, and has {}", replicas()),
    )?;
    sleep(Duration::from_secs(120)).await;
    expect(
        replicas() == 0,
        format!("it has no replica, not {}", replicas()),
    )?;
    cluster::start(THIRD);
    let all_lead = || {
        let partitions = layout(FIRST).partitions.clone().into_keys();
        partitions
            .flat_map(cluster::leaders)
            .collect::<BTreeSet<_>>()
            .len()
            == 4
    };
    cluster::until("it has its share", || replicas() == 3 && all_lead()).await?;
    check::finish(None).await
}

/// Two nodes commit a message while the third is away. One of them returns with an empty disk, and must not elect the third.
pub(super) async fn empty_disk(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    cluster::kill(THIRD, Death::Kill);
    sleep(ELECTION).await;
    request(HERO, FIRST).await?;
    for node in [FIRST, SECOND] {
        cluster::kill(node, Death::Kill);
    }
    host::with(SECOND, |host| host.replicas.wipe());
    [SECOND, THIRD].into_iter().for_each(cluster::start);
    sleep(4 * ELECTION).await;
    check::finish(None).await
}

/// A partition without its majority continues only on the order of an operator.
pub(super) async fn lost_majority(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    request(HERO, FIRST).await?;
    sleep(Duration::from_secs(1)).await;
    for node in [FIRST, SECOND] {
        cluster::kill(node, Death::PowerLoss);
    }
    sleep(2 * ELECTION).await;
    let recover = |leader, is_dry_run| {
        operator::command(leader, async move |node| {
            Ok(node.partitions.service.recover(is_dry_run).await?)
        })
    };
    let planned = recover(THIRD, true).await;
    expect(
        planned.as_ref().is_ok_and(Vec::is_empty),
        format!("no recovery, because the nodes may return: {planned:?}"),
    )?;
    for node in [FIRST, SECOND] {
        host::with(node, |host| host.replicas.wipe());
        cluster::start(node);
    }
    sleep(6 * ELECTION).await;
    let all = cluster::health(THIRD).await.unwrap_or_default();
    expect(
        all.len() == 3 && all.iter().all(|one| one.needs_recovery),
        format!("all need a recovery: {all:?}"),
    )?;
    let recovered =
        operator::persist("recovers", async || recover(control_leader()?, false).await).await?;
    let is_from_survivor = recovered
        .iter()
        .all(|(_, from)| *from == Some(THIRD.name()));
    expect(
        recovered.len() == 3 && is_from_survivor,
        format!("all continue from {THIRD}: {recovered:?}"),
    )?;
    check::finish(None).await
}

/// Two nodes begin again from nothing under their old ids, as after a restore of most data folders. The third has applied entries that
/// its new leader lacks, so its replica is replaced.
pub(super) async fn other_history(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    let (leader, partition) = home().await?;
    for _ in 0..20 {
        request(HERO, leader).await?;
    }
    sleep(ELECTION).await;
    for node in [FIRST, SECOND, THIRD] {
        cluster::kill(node, Death::Kill);
    }
    for node in [FIRST, SECOND] {
        let disk = host::with(node, |host| host.replicas.clone());
        let id = disk.content().id;
        disk.wipe();
        disk.content().id = id;
    }
    // Their term becomes later than that of the third.
    for _ in 0..3 {
        for node in [FIRST, SECOND] {
            cluster::kill(node, Death::Kill);
            cluster::start(node);
        }
        sleep(3 * ELECTION).await;
    }
    let voter = || {
        Some(
            layout(FIRST)
                .partitions
                .get(&partition)?
                .all()
                .find(|copy| copy.node == THIRD.name())?
                .voter,
        )
    };
    let outdated = voter();
    cluster::start(THIRD);
    cluster::until("the replica is replaced", || {
        voter().is_some_and(|now| Some(now) != outdated)
    })
    .await?;
    let is_explained = events::history(|_| true).contains("restored from a backup");
    expect(is_explained, "the log names the likely cause".to_owned())?;
    cluster::until_healthy().await?;
    Ok(0)
}
