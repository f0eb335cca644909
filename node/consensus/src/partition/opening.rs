//! Opens a member of a partition's group. Its rows and its log both name the member that wrote them, and ids only grow: so a
//! member never votes with less than it has acknowledged.

use std::{collections::BTreeSet, fmt, io, sync::Arc, time::Duration};

use caxton_store::{
    PartitionId,
    blocking::spawn_blocking,
    copies::{Copies, CopyError, CopyRows},
    log::{GroupId, GroupLog},
};
use openraft::vote::RaftLeaderId as _;

use super::{
    REQUEST_BYTES_MAX,
    rows::{Rows, head, position, rows_of},
};
use crate::{
    engine::{LogId, Membership, SnapshotMeta, Vote},
    entries::{FoundLog, replacement},
    machine::State as _,
    ports::{Journal, Transport, VoterId},
    replica::{Opening, Options, Replica},
    writer::Writer,
};

const OPTIONS: Options = Options {
    request_bytes_max: REQUEST_BYTES_MAX,
    // The time between two entries on a busy node. Nothing reads the rows of a follower.
    notice_delay: Duration::from_millis(200),
    resends_lost_entries: false,
    floor: None,
};

/// What a member of a partition's group is made of.
pub struct ReplicaParts {
    /// The partition.
    pub partition: PartitionId,
    /// This member. Each copy of the partition has had a higher id than those before it.
    pub id: VoterId,
    /// The member on this disk from whose rows and log this one begins the group again, alone. The others are lost.
    pub succeeds: Option<VoterId>,
    /// The rows of all partitions.
    pub copies: Arc<Copies>,
    /// The log of all partitions.
    pub journal: Arc<dyn Journal>,
    /// What that log contains of this one.
    pub log: GroupLog,
    /// Reaches the other members.
    pub transport: Arc<dyn Transport>,
}

impl fmt::Debug for ReplicaParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaParts")
            .field("partition", &self.partition)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// A member cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenReplicaError {
    /// Rows and log do not fit together, or not to this member. It must be replaced.
    #[error("the copy is damaged: {0}")]
    Damaged(String),
    /// The disk has failed. The member can be opened again.
    #[error("{0}")]
    Disk(String),
}

impl From<CopyError> for OpenReplicaError {
    fn from(error: CopyError) -> Self {
        Self::Disk(error.to_string())
    }
}

fn damaged(reason: impl fmt::Display) -> OpenReplicaError {
    OpenReplicaError::Damaged(reason.to_string())
}

fn disk(error: impl fmt::Display) -> OpenReplicaError {
    OpenReplicaError::Disk(error.to_string())
}

fn group(partition: PartitionId) -> GroupId {
    GroupId(partition.0.into())
}

/// Opens a member of a partition, and returns it with its rows.
///
/// # Errors
/// See [`OpenReplicaError`].
pub async fn open(mut parts: ReplicaParts) -> Result<(Replica, Arc<CopyRows>), OpenReplicaError> {
    let (rows, log) = parts.claim().await?;
    let opened = Replica::open(Opening {
        group: group(parts.partition),
        id: parts.id,
        log,
        writer: Writer::Direct(parts.journal),
        state: Arc::new(Rows::new(parts.id, Arc::clone(&rows)).map_err(damaged)?),
        transport: parts.transport,
        options: OPTIONS,
    });
    Ok((opened.await.map_err(damaged)?, rows))
}

/// Replaces the log of a partition by that of the member `id`, which begins behind `applied`.
async fn replace_log(
    journal: &Arc<dyn Journal>,
    partition: PartitionId,
    id: VoterId,
    applied: Option<LogId>,
) -> Result<FoundLog, OpenReplicaError> {
    let records = replacement(group(partition), id, applied).map_err(disk)?;
    let found = FoundLog::decode(GroupLog::of(&records)).map_err(damaged)?;
    let writer = Writer::Direct(Arc::clone(journal));
    writer.commit(records).await.map_err(disk)?;
    Ok(found)
}

async fn reset_rows(
    copies: &Arc<Copies>,
    partition: PartitionId,
    id: VoterId,
) -> Result<Arc<CopyRows>, OpenReplicaError> {
    let copies = Arc::clone(copies);
    Ok(spawn_blocking(move || copies.reset(partition, id.0))
        .await
        .map_err(disk)??)
}

/// Deletes the rows and the log of the member `id`, which can never be opened again.
///
/// # Errors
/// The disk has failed. The call can be repeated.
pub async fn retire(
    copies: &Arc<Copies>,
    journal: &Arc<dyn Journal>,
    partition: PartitionId,
    id: VoterId,
) -> Result<(), OpenReplicaError> {
    let next = VoterId(id.0.saturating_add(1));
    replace_log(journal, partition, next, None).await?;
    reset_rows(copies, partition, next).await.map(drop)
}

/// The rows of the entries in `log` that `copy` has not applied. They may or may not be committed.
///
/// # Errors
/// The log is damaged.
pub fn unapplied(
    head: &caxton_store::copies::Head,
    log: GroupLog,
) -> Result<Unapplied, OpenReplicaError> {
    let found = FoundLog::decode(log).map_err(damaged)?;
    let applied = position(head).map_err(damaged)?.last_log_id;
    if found.voter != Some(VoterId(head.voter)) || found.purged() > applied {
        return Err(damaged("its log does not belong to its rows"));
    }
    let entries = || found.entries_after(applied.map(|id| id.index()));
    let last = entries().last().map(|entry| entry.log_id).or(applied);
    let rows = entries()
        .filter_map(rows_of)
        .filter(|rows| !rows.is_empty());
    Ok(Unapplied {
        entries: rows.map(<[u8]>::to_vec).collect(),
        last: last.map_or((0, 0), |id| (id.committed_leader_id().term, id.index())),
    })
}

/// The end of a stopped member's log.
#[derive(Debug)]
pub struct Unapplied {
    /// The rows of the entries that its copy lacks.
    pub entries: Vec<Vec<u8>>,
    /// The term and the index of its last entry. Of two copies, the one with the higher pair has all committed entries of the other.
    pub last: (u64, u64),
}

impl ReplicaParts {
    /// The rows and the log of this member. Those of a former one are replaced.
    async fn claim(&mut self) -> Result<(Arc<CopyRows>, FoundLog), OpenReplicaError> {
        let (partition, id) = (self.partition, self.id);
        let found = FoundLog::decode(std::mem::take(&mut self.log));
        let rows = self.copies.get(partition);
        let of_rows = rows.as_ref().map(|rows| VoterId(rows.head().voter));
        let of_log = found.as_ref().ok().and_then(|found| found.voter);
        if of_rows.max(of_log) > Some(id) {
            return Err(damaged("it was replaced by a later one"));
        }
        match rows {
            Some(rows) if of_rows == Some(id) && of_log == Some(id) => {
                let found = found.map_err(damaged)?;
                if found.purged() > position(&rows.head()).map_err(damaged)?.last_log_id {
                    return Err(damaged("entries between its rows and its log are missing"));
                }
                Ok((rows, found))
            }
            Some(rows) if self.succeeds.is_some() => {
                if of_rows != Some(id) {
                    if of_rows != self.succeeds || of_log != self.succeeds {
                        return Err(damaged("the copy that it continues is missing"));
                    }
                    self.continue_alone(&rows, &found.map_err(damaged)?).await?;
                }
                let applied = position(&rows.head()).map_err(damaged)?.last_log_id;
                let found = replace_log(&self.journal, partition, id, applied).await?;
                Ok((rows, found))
            }
            _ if of_rows == Some(id) || self.succeeds.is_some() => {
                Err(damaged("its log is missing"))
            }
            _ if of_log == Some(id) && !found.as_ref().is_ok_and(FoundLog::is_blank) => {
                Err(damaged("its rows are missing"))
            }
            // The log comes first: a member whose log is blank has promised nothing.
            _ => {
                let found = replace_log(&self.journal, partition, id, None).await?;
                Ok((reset_rows(&self.copies, partition, id).await?, found))
            }
        }
    }

    /// Applies all entries of the former member, and then one that makes this member the only voter. That entry is in no log,
    /// so that new members receive all rows.
    async fn continue_alone(
        &self,
        rows: &Arc<CopyRows>,
        found: &FoundLog,
    ) -> Result<(), OpenReplicaError> {
        let former = VoterId(rows.head().voter);
        let applied = || -> io::Result<_> { Ok(position(&rows.head())?.last_log_id) };
        let state = Rows::new(former, Arc::clone(rows)).map_err(damaged)?;
        let first = applied().map_err(damaged)?;
        for entry in found.entries_after(first.map(|id| id.index())) {
            state.apply(entry).map_err(damaged)?;
        }
        let last = applied().map_err(damaged)?;
        let term = last
            .map_or(0, |id| id.committed_leader_id().term)
            .max(found.term())
            + 1;
        let leader = Vote::new(term, self.id.0).leader_id().to_committed();
        let id = Some(LogId::new(leader, last.map_or(0, |id| id.index()) + 1));
        let voters = vec![BTreeSet::from([self.id.0])];
        let meta = SnapshotMeta {
            last_log_id: id,
            last_membership: Membership::new(
                id,
                openraft::Membership::new_with_defaults(voters, []),
            ),
        };
        rows.apply(&[], head(self.id, &meta).map_err(damaged)?)?;
        let copies = Arc::clone(&self.copies);
        Ok(spawn_blocking(move || copies.save())
            .await
            .map_err(disk)??)
    }
}
