//! Applies the committed entries of a partition to its rows.
//!
//! An entry ends with the term of the leadership that made it. If the engine has written it in another term, the rows that it
//! was made from may be old, and it is skipped on all copies.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use caxton_store::{
    RowParts,
    copies::{self, CopyRows, Head},
    invariants::require,
};
use openraft::EntryPayload;

use crate::{
    engine::{Entry, Membership, SnapshotMeta},
    machine::{Installation, Parts, State},
    ports::VoterId,
};

/// The result of an entry that was applied.
pub(super) const APPLIED: &[u8] = &[1];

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
    let position = postcard::to_vec(&(&meta.last_log_id, &meta.last_membership));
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

/// The state of a member of a partition.
pub(super) struct Rows {
    voter: VoterId,
    rows: Arc<CopyRows>,
    /// The decoded head of the rows.
    position: Mutex<SnapshotMeta>,
}

impl Rows {
    pub(super) fn new(voter: VoterId, rows: Arc<CopyRows>) -> io::Result<Self> {
        let position = Mutex::new(position(&rows.head())?);
        Ok(Self {
            voter,
            rows,
            position,
        })
    }

    fn lock_position(&self) -> MutexGuard<'_, SnapshotMeta> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State for Rows {
    fn position(&self) -> SnapshotMeta {
        self.lock_position().clone()
    }

    /// The result is [`APPLIED`] if the entry was made in its term.
    fn apply(&self, entry: &Entry) -> io::Result<Vec<u8>> {
        let mut position = self.lock_position();
        let is_next =
            (position.last_log_id).is_none_or(|last| last.index() + 1 == entry.log_id.index());
        require(is_next, "a replica applies each entry once, and in order")
            .map_err(io::Error::other)?;
        position.last_log_id = Some(entry.log_id);
        if let EntryPayload::Membership(members) = &entry.payload {
            position.last_membership = Membership::new(Some(entry.log_id), members.clone());
        }
        let (rows, head) = (rows_of(entry), head(self.voter, &position)?);
        let applied = self.rows.apply(rows.unwrap_or_default(), head);
        applied.map_err(io::Error::other)?;
        Ok(rows.map(|_| APPLIED.to_vec()).unwrap_or_default())
    }

    fn saved_index(&self) -> u64 {
        self.rows.saved_index()
    }

    /// The rows as they are now, which is cheaper than keeping an older view.
    fn snapshot(&self) -> io::Result<(SnapshotMeta, Parts)> {
        let (view, head) = self.rows.view();
        let mut parts = RowParts::new(view);
        let next = move || parts.next_part().map_err(io::Error::other).transpose();
        Ok((position(&head)?, Box::new(std::iter::from_fn(next))))
    }

    fn install(self: Arc<Self>) -> io::Result<Box<dyn Installation>> {
        let tables = self.rows.install().map_err(io::Error::other)?;
        Ok(Box::new(Arriving {
            state: self,
            tables,
        }))
    }
}

struct Arriving {
    state: Arc<Rows>,
    tables: copies::Installation,
}

impl Installation for Arriving {
    fn add(&mut self, part: &[u8]) -> io::Result<()> {
        self.tables.add(part).map_err(io::Error::other)
    }

    fn finish(self: Box<Self>, meta: &SnapshotMeta) -> io::Result<()> {
        let finished = self.tables.finish(head(self.state.voter, meta)?);
        *self.state.lock_position() = meta.clone();
        finished.map_err(io::Error::other)
    }
}
