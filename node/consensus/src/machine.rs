//! What a member needs of its state, and the engine's view of that.

use std::{io, sync::Arc};

use caxton_store::blocking::spawn_blocking;
use futures_util::{Stream, StreamExt as _};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::SnapshotOf,
};

use crate::engine::{Engine, Entry, LogId, Membership, SnapshotMeta};

/// The content of a snapshot, in parts that are not empty. Each step blocks.
pub(crate) type Parts = Box<dyn Iterator<Item = io::Result<Vec<u8>>> + Send>;

/// The state to which a member applies committed entries.
pub(crate) trait State: Send + Sync + 'static {
    /// The last applied entry, and the members at that time.
    fn position(&self) -> SnapshotMeta;

    /// Applies an entry, and returns the result for its proposer.
    fn apply(&self, entry: &Entry) -> io::Result<Vec<u8>>;

    /// The last entry whose effect is on the disk. Later ones MUST stay in the log.
    fn saved_index(&self) -> u64;

    /// A snapshot that includes all saved entries. It MUST be cheap until a part is read.
    fn snapshot(&self) -> io::Result<(SnapshotMeta, Parts)>;

    /// Begins to receive a snapshot. The state is unchanged until that is finished. Blocks.
    fn install(self: Arc<Self>) -> io::Result<Box<dyn Installation>>;
}

/// A snapshot that is being received. Both methods block.
pub(crate) trait Installation: Send {
    fn add(&mut self, part: &[u8]) -> io::Result<()>;

    /// Replaces the state. It is on the disk when this returns: the engine purges the log up to here next.
    fn finish(self: Box<Self>, meta: &SnapshotMeta) -> io::Result<()>;
}

/// The content of a snapshot, as the engine passes it on.
pub(crate) enum Contents {
    Outgoing(Parts),
    Received(Box<dyn Installation>),
}

pub(crate) type Snapshot = SnapshotOf<Engine, Contents>;

/// The engine's view of a state.
#[derive(Clone)]
pub(crate) struct Machine(pub(crate) Arc<dyn State>);

impl Machine {
    fn snapshot(&self) -> io::Result<Snapshot> {
        let (meta, parts) = self.0.snapshot()?;
        let snapshot = Contents::Outgoing(parts);
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftStateMachine<Engine> for Machine {
    type SnapshotData = Contents;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let position = self.0.position();
        Ok((position.last_log_id, position.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Engine>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let result = self.0.apply(&entry)?;
            // INVARIANT: after applying, so that the proposer reads what it wrote.
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        contents: Contents,
    ) -> io::Result<()> {
        let Contents::Received(installation) = contents else {
            return Err(io::Error::other("the snapshot is not from a leader"));
        };
        let meta = meta.clone();
        spawn_blocking(move || installation.finish(&meta)).await?
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshot = self.snapshot()?;
        // A new member has nothing to send.
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

/// Writes nothing: the engine would end if it did that on a full disk. It only permits
/// [`Replica::purge`](crate::Replica::purge).
impl RaftSnapshotBuilder<Engine> for Machine {
    type SnapshotData = Contents;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.snapshot()
    }
}
