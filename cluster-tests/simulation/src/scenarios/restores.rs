//! Stories about an agent that is restored from a backup.

use std::{sync::Arc, time::Duration};

use caxton_actors::ports::{Desired, PartitionId};
use caxton_partitions::backup::Archive;
use tokio::time::sleep;

use super::story::{begin, expect, layout, send_to_all, until_replied};
use crate::{
    Settings,
    check::{self, Violation},
    cluster::{self, Death, Limits},
    machine::{NodeId, network},
    scheduler,
    workload::{
        agents::{PINNED, PINNED_NODE, VAULT, WORKERS, address},
        client,
        operator::{self, persist},
        restore::{self, Rollback},
        task::{self, Manner, Origin},
    },
};

/// Stops the vault, and lets these agents send it more than its mailbox takes. Returns a backup of that state.
async fn back_up_backlog(senders: &[&str]) -> Result<Arc<Archive>, Violation> {
    let mut limits = Limits {
        tombstones_max: 8,
        ..Limits::default()
    };
    (limits.admission.mailbox_max, limits.admission.queue_max) = (2, 2);
    cluster::found(3, limits).await?;
    operator::deploy_all().await?;
    let stop = || operator::set_desired(VAULT, Desired::Stopped);
    persist("stops the vault", stop).await?;
    for sender in senders {
        send_to_all(sender, vec![address(VAULT); 8]).await?;
    }
    Ok(persist("takes a backup", restore::back_up).await?.1)
}

/// A restored agent also gets the messages that were on their way to it during the backup, in their order.
pub(super) async fn backup_of_outboxes(_: Settings) -> Result<usize, Violation> {
    let archive = back_up_backlog(&[&WORKERS[..], &[PINNED]].concat()).await?;
    // Then only the backup has those messages.
    operator::start(VAULT).await?;
    check::finish(None).await?;

    restore::remove_vault().await?;
    restore::restore_vault(&archive).await?;
    operator::start(VAULT).await?;
    check::finish(None).await
}

/// The outbox in the backup still exists, and sends its messages when the restored agent has handled them and forgotten their ids.
pub(super) async fn outbox_after_restore(_: Settings) -> Result<usize, Violation> {
    let archive = back_up_backlog(&[PINNED]).await?;
    cluster::kill(PINNED_NODE, Death::Kill);
    restore::remove_vault().await?;
    restore::restore_vault(&archive).await?;
    operator::start(VAULT).await?;
    for _ in 0..4 {
        sleep(Duration::from_secs(1)).await;
        send_to_all(WORKERS[0], vec![address(VAULT); 8]).await?;
    }
    check::finish(None).await
}

/// A node has missed the restore of an agent into another partition, and with an even seed also its removal. The former partition
/// still has a reply.
pub(super) async fn missed_restore(settings: Settings) -> Result<usize, Violation> {
    // The fourth has no vote in the control group, so it only follows its rows.
    let late = NodeId(4);
    begin().await?;
    cluster::join(1).await?;
    cluster::until_healthy().await?;
    let (backup_begun_ms, archive) = persist("takes a backup", restore::back_up).await?;
    let (_, home) = persist("looks for the vault", || operator::locate(address(VAULT))).await?;
    let former = PartitionId(home.map_or(1, |home| home.0 % 3 + 1));
    let relocate = || operator::relocate(address(VAULT), former);
    persist("moves the vault", relocate).await?;
    let id = task::plain(address(VAULT), Origin::Client(0, Manner::Request));
    until_replied(id, late).await?;
    let known = || {
        cluster::running(late)?
            .partitions
            .partition_of(&address(VAULT))
    };
    let lag = || network::change(|faults| faults.lagging = Some(late));
    if settings.seed.is_multiple_of(2) {
        cluster::until("it knows of the move", || known() == Some(former)).await?;
        lag();
        restore::remove_vault().await?;
    } else {
        restore::remove_vault().await?;
        cluster::until("it knows of the removal", || known().is_none()).await?;
        lag();
    }
    let before = known();
    let is_left_out = matches!(restore::is_left_out(late, &archive).await, Ok(true));
    expect(
        !is_left_out,
        format!("{late} does not say that the vault exists"),
    )?;
    restore::restore_vault(&archive).await?;
    let restored_ms = scheduler::now_ms();
    expect(known() == before, format!("{late} has missed the restore"))?;
    client::send(id, late).await;

    check::finish(Some(Rollback {
        backup_begun_ms,
        restored_ms,
    }))
    .await
}

/// The leader of the vault's partition is cut off, and still has a reply when the other nodes have removed and restored the vault.
pub(super) async fn restore_behind_leader(_: Settings) -> Result<usize, Violation> {
    begin().await?;
    let (backup_begun_ms, archive) = persist("takes a backup", restore::back_up).await?;
    // The old leader gives up a few seconds after the cut. A restore ends so soon only if the control group keeps its leader.
    let control = || async { restore::control_leader() };
    let control = persist("looks for the control group", control).await?;
    let layout = layout(control);
    let mut homes = layout.partitions.keys().filter_map(|partition| {
        let leader = cluster::leaders(*partition).pop()?;
        (leader != control).then_some((leader, *partition))
    });
    let Some((old, partition)) = homes.next() else {
        return expect(false, "the leaders are spread".to_owned()).map(|()| 0);
    };
    let relocate = || operator::relocate(address(VAULT), partition);
    persist("moves the vault", relocate).await?;
    let id = task::plain(address(VAULT), Origin::Client(0, Manner::Request));
    until_replied(id, old).await?;

    network::cut(old, &cluster::others(old));
    let has_vault = |node: &NodeId| {
        let node = cluster::running(*node);
        node.is_some_and(|node| node.tree.gateway.open_port(&address(VAULT)).is_some())
    };
    let successor = || cluster::others(old).into_iter().find(has_vault);
    cluster::until("another node leads", || successor().is_some()).await?;
    let remove = || restore::remove_on(successor().unwrap_or(control), Some(partition));
    persist("removes the vault", remove).await?;
    restore::restore_vault(&archive).await?;
    let restored_ms = scheduler::now_ms();
    expect(has_vault(&old), format!("{old} has not given up yet"))?;
    client::send(id, old).await;

    check::finish(Some(Rollback {
        backup_begun_ms,
        restored_ms,
    }))
    .await
}
