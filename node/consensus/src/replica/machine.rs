//! Applies the committed entries of a partition to its rows.
//!
//! An entry ends with the term of the leadership that made it. If the engine has written it in another term, the rows that it
//! was made from may be old, and it is skipped on all copies.

use std::{io, sync::Arc};

use caxton_store::copies::{CopyRows, Head};
use futures_util::{Stream, StreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::SnapshotOf,
};
use tokio::task::spawn_blocking;

use super::transfer::Rows;
use crate::{
    engine::{Engine, Entry, Membership, SnapshotMeta},
    ports::VoterId,
};

/// The result of an entry that was applied.
pub(super) const APPLIED: &[u8] = &[1];

type Snapshot = SnapshotOf<Engine, Rows>;

/// The last applied entry of a copy, and the members at that time.
pub(super) fn position(head: &Head) -> io::Result<SnapshotMeta> {
    if head.position.is_empty() {
        return Ok(SnapshotMeta::default());
    }
    let (last_log_id, last_membership) =
        postcard::from_bytes(&head.position).map_err(io::Error::other)?;
    Ok(SnapshotMeta {
        last_log_id,
        last_membership,
    })
}

/// The head of a copy at this position.
pub(super) fn head(voter: VoterId, meta: &SnapshotMeta) -> io::Result<Head> {
    let position = postcard::to_stdvec(&(&meta.last_log_id, &meta.last_membership));
    Ok(Head {
        voter: voter.0,
        index: meta.last_log_id.map_or(0, |id| id.index()),
        position: position.map_err(io::Error::other)?,
    })
}

/// The rows that an entry writes; `None` if it was made in another term, or by the engine.
pub(super) fn rows_of(entry: &Entry) -> Option<&[u8]> {
    let EntryPayload::Normal(proposal) = &entry.payload else {
        return None;
    };
    let (rows, term) = proposal.0.split_last_chunk()?;
    (u64::from_be_bytes(*term) == entry.log_id.committed_leader_id().term).then_some(rows)
}

/// The engine's view of a copy.
pub(super) struct Machine {
    voter: VoterId,
    rows: Arc<CopyRows>,
    position: SnapshotMeta,
}

impl Machine {
    pub(super) fn new(voter: VoterId, rows: Arc<CopyRows>) -> io::Result<Self> {
        let position = position(&rows.head())?;
        Ok(Self {
            voter,
            rows,
            position,
        })
    }

    /// Returns whether the entry was made in its term.
    pub(super) fn apply_entry(&mut self, entry: &Entry) -> io::Result<bool> {
        self.position.last_log_id = Some(entry.log_id);
        if let EntryPayload::Membership(members) = &entry.payload {
            self.position.last_membership = Membership::new(Some(entry.log_id), members.clone());
        }
        let (rows, head) = (rows_of(entry), head(self.voter, &self.position)?);
        let applied = self.rows.apply(rows.unwrap_or_default(), head);
        applied.map(|()| rows.is_some()).map_err(io::Error::other)
    }
}

impl RaftStateMachine<Engine> for Machine {
    type SnapshotData = Rows;
    type SnapshotBuilder = Position;

    async fn applied_state(&mut self) -> io::Result<(Option<crate::engine::LogId>, Membership)> {
        Ok((
            self.position.last_log_id,
            self.position.last_membership.clone(),
        ))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Engine>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let is_applied = self.apply_entry(&entry)?;
            // INVARIANT: after applying, because the next entry is made from these rows.
            if let Some(responder) = responder {
                responder.send(if is_applied {
                    APPLIED.to_vec()
                } else {
                    Vec::new()
                });
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Position {
        Position(self.position.clone())
    }

    /// On the disk before it returns: the engine purges the log up to here next.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, rows: Rows) -> io::Result<()> {
        let Rows::Received(installation) = rows else {
            return Err(io::Error::other(
                "these rows were not received from a leader",
            ));
        };
        let head = head(self.voter, meta)?;
        let finished = spawn_blocking(move || installation.finish(head)).await?;
        self.position = meta.clone();
        finished.map_err(io::Error::other)
    }

    /// The rows as they are now, which is cheaper than keeping an older view.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let (view, head) = self.rows.view();
        let meta = position(&head)?;
        let snapshot = Rows::View(view);
        Ok(meta
            .last_log_id
            .is_some()
            .then_some(Snapshot { meta, snapshot }))
    }
}

/// A snapshot that only permits the engine to purge. [`Replica::purge`](super::Replica::purge) decides how far.
pub(super) struct Position(SnapshotMeta);

impl RaftSnapshotBuilder<Engine> for Position {
    type SnapshotData = Rows;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(Snapshot {
            meta: self.0.clone(),
            snapshot: Rows::None,
        })
    }
}
