//! Applying committed entries to the owner's state machine, and taking and installing its snapshots.
//!
//! State and position change under one lock, so that a snapshot always names the entry after which it was taken.

use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use openraft::EntryPayload;
use tokio::sync::Notify;

use super::snapshot::{self, SNAPSHOT_BYTES_MAX, Saved, SnapshotError};
use crate::{
    engine::{Entry, Membership, SnapshotMeta},
    entries::entry_bytes,
    machine::{Installation, Parts, State},
    ports::VoterId,
};

/// A snapshot is taken when the entries since the last one exceed this, and twice the state. A start replays at most this
/// much, and writing snapshots costs less than half of what the entries cost.
const ENTRIES_BYTES_MIN: usize = 4 << 20;

/// What an entry costs besides its content.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A snapshot travels in parts of this size, so that it delays other requests by milliseconds only.
const PART_BYTES_MAX: usize = 1 << 20;

/// Encodes the state as it was when this was created. Blocks.
pub type Encoder = Box<dyn FnOnce() -> Vec<u8>>;

/// The replicated state. The same entries in the same order MUST give the same state and results on every node: the
/// proposer decides times, limits and random numbers, and writes them into the entry.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies a committed entry and returns its result. After a restart, entries since the last snapshot are applied
    /// again to the state of that snapshot.
    fn apply(&self, index: u64, entry: &[u8]) -> Vec<u8>;
    /// Captures the state after the last applied entry. No entry is applied meanwhile, so slow work belongs in the encoder.
    fn snapshot(&self) -> Encoder;
    /// Replaces the state.
    ///
    /// # Errors
    /// The snapshot is invalid. The state MUST be unchanged.
    fn restore(&self, snapshot: &[u8]) -> Result<(), String>;
}

struct Position {
    applied: SnapshotMeta,
    /// The position of the snapshot file.
    saved: SnapshotMeta,
    /// Members that were removed. Their ids are never valid again: an old disk must not vote.
    removed: BTreeSet<VoterId>,
    /// Bytes of the entries since the last snapshot, and bytes of that snapshot.
    entries_bytes: usize,
    snapshot_bytes: usize,
    /// Set when the engine's instance ended: its last tasks must not touch the state of the next one.
    is_closed: bool,
}

/// The state of a member of the control group.
pub(crate) struct ReplicatedState {
    voter: VoterId,
    folder: PathBuf,
    machine: Arc<dyn StateMachine>,
    position: Mutex<Position>,
    /// Held while the file is written.
    writing: Mutex<()>,
    pub(super) snapshot_due: Notify,
    /// Set by the log if the entries since the last snapshot are in too many of its files.
    pub(super) is_scattered: Arc<AtomicBool>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReplicatedState {
    /// Restores the state machine from a snapshot. The engine applies later entries again.
    pub(crate) fn restore(
        folder: PathBuf,
        machine: Arc<dyn StateMachine>,
        saved: &Saved,
    ) -> Result<Self, SnapshotError> {
        let damaged = || SnapshotError::Damaged(folder.clone());
        let (removed, state) = split(&saved.contents).ok_or_else(damaged)?;
        machine.restore(state).map_err(|reason| {
            tracing::error!(reason, "snapshot of the replicated state is invalid");
            damaged()
        })?;
        let position = Position {
            applied: saved.meta.clone(),
            saved: saved.meta.clone(),
            removed,
            entries_bytes: 0,
            snapshot_bytes: saved.contents.len(),
            is_closed: false,
        };
        Ok(Self {
            voter: saved.voter,
            folder,
            machine,
            position: Mutex::new(position),
            writing: Mutex::default(),
            snapshot_due: Notify::new(),
            is_scattered: Arc::default(),
        })
    }

    /// Captures the state between two entries, and encodes and writes it beside the next ones. Blocks.
    pub(crate) fn take_snapshot(&self) -> io::Result<()> {
        let mut position = self.open_position()?;
        let encode = self.machine.snapshot();
        let (meta, removed) = (position.applied.clone(), position.removed.clone());
        position.entries_bytes = 0;
        // Tasks wait for this lock on the threads that also send heartbeats, and a large state takes a second to encode.
        drop(position);
        let contents = join(&removed, &encode()).map_err(io::Error::other)?;
        lock(&self.position).snapshot_bytes = contents.len();
        self.save(meta, &contents)
    }

    /// Whether `member` was removed from the group.
    pub(super) fn is_removed(&self, member: VoterId) -> bool {
        lock(&self.position).removed.contains(&member)
    }

    /// Refuses further changes.
    pub(crate) fn close(&self) {
        lock(&self.position).is_closed = true;
    }

    fn open_position(&self) -> io::Result<MutexGuard<'_, Position>> {
        let position = lock(&self.position);
        if position.is_closed {
            return Err(io::Error::other("this instance of the group has ended"));
        }
        Ok(position)
    }

    /// Writes a snapshot, unless the file has it or a newer one already.
    fn save(&self, meta: SnapshotMeta, contents: &[u8]) -> io::Result<()> {
        let _writing = lock(&self.writing);
        if self.open_position()?.saved.last_log_id >= meta.last_log_id {
            return Ok(());
        }
        snapshot::write(&self.folder, self.voter, &meta, contents).map_err(io::Error::other)?;
        lock(&self.position).saved = meta;
        Ok(())
    }
}

/// Encodes the removed members and the owner's state.
pub(crate) fn join(
    removed: &BTreeSet<VoterId>,
    state: &[u8],
) -> Result<Vec<u8>, impl std::error::Error + Send + Sync + use<>> {
    postcard::to_vec(removed).map(|mut contents| {
        contents.extend_from_slice(state);
        contents
    })
}

pub(super) fn split(contents: &[u8]) -> Option<(BTreeSet<VoterId>, &[u8])> {
    postcard::take_from_bytes(contents).ok()
}

/// The members that a membership no longer has.
fn missing(before: &Membership, after: &Membership) -> Vec<VoterId> {
    let gone = before
        .nodes()
        .filter(|(id, ())| after.get_node(id).is_none());
    gone.map(|(id, ())| VoterId(*id)).collect()
}

impl State for ReplicatedState {
    fn position(&self) -> SnapshotMeta {
        lock(&self.position).applied.clone()
    }

    fn apply(&self, entry: &Entry) -> io::Result<Vec<u8>> {
        let mut position = self.open_position()?;
        let result = match &entry.payload {
            EntryPayload::Normal(proposal) => self.machine.apply(entry.log_id.index(), &proposal.0),
            EntryPayload::Membership(membership) => {
                let membership = Membership::new(Some(entry.log_id), membership.clone());
                let removed = missing(&position.applied.last_membership, &membership);
                position.removed.extend(removed);
                position.applied.last_membership = membership;
                Vec::new()
            }
            EntryPayload::Blank => Vec::new(),
        };
        // Also for entries without data: the position must not stay behind.
        position.applied.last_log_id = Some(entry.log_id);
        let bytes = entry_bytes(entry).saturating_add(ENTRY_OVERHEAD_BYTES);
        position.entries_bytes = position.entries_bytes.saturating_add(bytes);
        let bound = ENTRIES_BYTES_MIN.max(position.snapshot_bytes.saturating_mul(2));
        if position.entries_bytes > bound || self.is_scattered.load(Ordering::Relaxed) {
            self.snapshot_due.notify_one();
        }
        Ok(result)
    }

    fn saved_index(&self) -> u64 {
        (lock(&self.position).saved.last_log_id).map_or(0, |id| id.index())
    }

    /// The file, which is read with the first part.
    fn snapshot(&self) -> io::Result<(SnapshotMeta, Parts)> {
        let (meta, folder) = (lock(&self.position).saved.clone(), self.folder.clone());
        let read = move || {
            let saved = snapshot::read(&folder).map_err(io::Error::other)?;
            let saved = saved.filter(|saved| saved.meta.last_log_id == meta.last_log_id);
            let saved = saved.ok_or_else(|| io::Error::other("the snapshot was replaced"))?;
            let parts = saved.contents.chunks(PART_BYTES_MAX);
            Ok(parts.map(|part| Ok(part.to_vec())).collect())
        };
        let parts = std::iter::once_with(read)
            .flat_map(|read: io::Result<Vec<_>>| read.unwrap_or_else(|error| vec![Err(error)]));
        Ok((meta, Box::new(parts)))
    }

    fn install(self: Arc<Self>) -> io::Result<Box<dyn Installation>> {
        Ok(Box::new(Arriving {
            state: self,
            contents: Vec::new(),
        }))
    }
}

struct Arriving {
    state: Arc<ReplicatedState>,
    contents: Vec<u8>,
}

impl Installation for Arriving {
    fn add(&mut self, part: &[u8]) -> io::Result<()> {
        if self.contents.len() + part.len() > SNAPSHOT_BYTES_MAX {
            return Err(io::Error::other(SnapshotError::TooLarge));
        }
        self.contents.extend_from_slice(part);
        Ok(())
    }

    fn finish(self: Box<Self>, meta: &SnapshotMeta) -> io::Result<()> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid snapshot");
        let (removed, state) = split(&self.contents).ok_or_else(invalid)?;
        let mut position = self.state.open_position()?;
        (self.state.machine.restore(state)).map_err(io::Error::other)?;
        (position.applied, position.removed) = (meta.clone(), removed);
        (position.entries_bytes, position.snapshot_bytes) = (0, self.contents.len());
        drop(position);
        self.state.save(meta.clone(), &self.contents)
    }
}
