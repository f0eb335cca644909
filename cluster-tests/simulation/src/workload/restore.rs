//! The operator takes a backup of the busy cluster, removes the vault, and restores it. Then its clients repeat all their messages.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::{Context as _, bail, ensure};
use caxton_actors::{ports::PartitionId, registry::RegistryError};
use caxton_metadata::Role;
use caxton_partitions::backup::{Archive, ArchiveReader, Restored, WithCa};
use futures_util::TryStreamExt as _;
use tokio::time::sleep;

use super::{
    agents::{VAULT, address, is_vault},
    client,
    operator::{command, locate, persist},
    task::{self, Manner, Origin},
};
use crate::{chance, check::Violation, cluster, events, machine::NodeId, node::Node, scheduler};

/// The time in which the vault has gone back: what it has handled meanwhile may be lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rollback {
    pub(crate) backup_begun_ms: u64,
    pub(crate) restored_ms: u64,
}

pub(crate) fn control_leader() -> anyhow::Result<NodeId> {
    let leads = |node: Arc<Node>| matches!(*node.control.role().borrow(), Role::Leader { .. });
    let mut members = cluster::members().into_iter();
    let leader = members.find(|node| cluster::running(*node).is_some_and(leads));
    leader.context("no node leads the control group")
}

/// Returns it with the time of its beginning.
pub(crate) async fn back_up() -> anyhow::Result<(u64, Arc<Archive>)> {
    let begun_ms = scheduler::now_ms();
    let backup = command(control_leader()?, async |node| {
        let (items, _has_ca) = node.partitions.backup(WithCa::Never).await?;
        Ok(items.try_concat().await?)
    });
    let backup = backup.await?;
    let mut reader = ArchiveReader::new(tempfile::tempfile()?, tempfile::tempfile()?)?;
    reader.add(&mut backup.as_slice())?;
    let archive = reader.finish()?;
    ensure!(archive.header.gaps.is_empty(), "the backup has gaps");
    Ok((begun_ms, Arc::new(archive)))
}

async fn remove() -> anyhow::Result<()> {
    let (leader, partition) = locate(address(VAULT)).await?;
    remove_on(leader, partition).await
}

/// Removes the vault through the leader of its partition.
pub(crate) async fn remove_on(
    leader: NodeId,
    partition: Option<PartitionId>,
) -> anyhow::Result<()> {
    command(leader, async move |node| {
        match node.tree.registry.remove(address(VAULT)).await {
            Ok(_) | Err(RegistryError::Unknown(_)) => {}
            Err(error) => bail!(error),
        }
        // An earlier attempt may have removed it, or this node may no longer lead.
        let listed = node.partitions.agents_of(None).contains(&address(VAULT));
        ensure!(!listed, "it is still listed, in partition {partition:?}");
        Ok(())
    })
    .await
}

async fn perform(leader: NodeId, step: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    command(leader, async move |node| {
        match node.partitions.restore(&step).await? {
            Restored::Answer(answer) => Ok(answer),
            Restored::Program(program) => {
                Ok(node.store.put_program(&program).map(|_| Vec::new())?)
            }
            _ => Ok(Vec::new()),
        }
    })
    .await
}

/// Whether a restore through this node leaves the vault out, because it exists.
pub(crate) async fn is_left_out(node: NodeId, archive: &Archive) -> anyhow::Result<bool> {
    let question = archive.question(&BTreeSet::from([address(VAULT)]), false);
    Ok(!Archive::existing(&perform(node, question).await?)?.is_empty())
}

/// As `caxton backup restore --only`.
async fn restore(archive: Arc<Archive>) -> anyhow::Result<()> {
    let (leader, wanted) = (control_leader()?, BTreeSet::from([address(VAULT)]));
    if is_left_out(leader, &archive).await? {
        return Ok(());
    }
    // The archive blocks for each answer, which this thread cannot. So it is asked again for each step, with the answers so far.
    let mut answers: Vec<Vec<u8>> = Vec::new();
    loop {
        let (mut known, mut next) = (answers.iter(), None);
        let mut send = |step| {
            let answer = known.next().cloned();
            Ok(answer.unwrap_or_else(|| {
                next.get_or_insert(step);
                Vec::new()
            }))
        };
        archive.send_programs(&wanted, &mut send)?;
        archive.send_agents(&wanted, false, &mut send)?;
        let Some(step) = next else { return Ok(()) };
        answers.push(perform(leader, step).await?);
    }
}

pub(crate) async fn remove_vault() -> Result<(), Violation> {
    persist("removes the vault", remove).await?;
    sleep(chance::millis(0..=2_000)).await;
    Ok(())
}

pub(crate) async fn restore_vault(archive: &Arc<Archive>) -> Result<(), Violation> {
    persist("restores the vault", || restore(Arc::clone(archive))).await?;
    events::reach("the vault was restored");
    Ok(())
}

pub(crate) async fn roll_back_vault() -> Result<Rollback, Violation> {
    sleep(chance::millis(1_000..=8_000)).await;
    let (backup_begun_ms, archive) = persist("takes a backup", back_up).await?;
    sleep(chance::millis(0..=4_000)).await;
    remove_vault().await?;
    restore_vault(&archive).await?;
    let restored_ms = scheduler::now_ms();
    for (id, task) in task::all() {
        let is_durable = matches!(
            task.origin,
            Origin::Client(_, Manner::Inform | Manner::Request)
        );
        if is_vault(&task.receiver) && is_durable {
            client::send(id, client::node_for(&task.receiver)).await;
        }
    }
    Ok(Rollback {
        backup_begun_ms,
        restored_ms,
    })
}
