//! One run of the engine. A failed write ends it, never the process: the group is opened again from the log.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use caxton_store::{
    blocking::spawn_blocking,
    log::{GroupId, Log},
};
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    group::Settings,
    snapshot::{self, Saved, SnapshotError},
    state::{self, ReplicatedState, StateMachine},
};
use crate::{
    engine::SnapshotMeta,
    entries::{self, FoundLog, OpenEntriesError},
    ports::{Transport, VoterId},
    replica::{Opening, Options, Replica},
    wire::MESSAGE_BYTES_MAX,
    writer::Writer,
};

/// A group cannot be opened. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenGroupError {
    /// The log cannot be used.
    #[error(transparent)]
    Log(#[from] OpenEntriesError),
    /// The snapshot cannot be used.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The snapshot of the member is lost, or older than its log.
    #[error(
        "member {0} has a log without the matching snapshot; restore the whole data folder from one backup, or see \"A lost disk\" in docs/operating/recovery.md"
    )]
    SnapshotMissing(VoterId),
    /// The log of the member is lost.
    #[error(
        "member {0} has a snapshot but no log; restore the whole data folder from one backup, or see \"A lost disk\" in docs/operating/recovery.md"
    )]
    LogMissing(VoterId),
    /// The files belong to another member.
    #[error("files belong to member {found}, not to member {expected}")]
    OtherMember {
        /// The member that wrote the files.
        found: VoterId,
        /// The member that is opened.
        expected: VoterId,
    },
    /// The engine does not start.
    #[error("cannot start the group: {0}")]
    Engine(String),
}

/// What an instance is made of. It is kept, so that the next one can be started.
#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) log: Log,
    pub(crate) settings: Settings,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) transport: Arc<dyn Transport>,
}

impl Parts {
    /// Reads log and snapshot, and creates both for a new member. Blocks.
    fn load(&self) -> Result<(FoundLog, Saved), OpenGroupError> {
        let Settings { id, folder, .. } = &self.settings;
        let found = FoundLog::read(&self.log)?;
        let saved = snapshot::read(folder)?;
        let known = [found.voter, saved.as_ref().map(|saved| saved.voter)];
        if let Some(found) = known.into_iter().flatten().find(|found| found != id) {
            let expected = *id;
            return Err(OpenGroupError::OtherMember { found, expected });
        }
        let saved = match (found.voter, saved) {
            (Some(_), Some(saved)) => saved,
            // SECURITY: a member that forgot its vote or entries can elect a leader that lacks acknowledged entries.
            (None, Some(_)) => return Err(OpenGroupError::LogMissing(*id)),
            (Some(_), None) if !found.is_blank() => {
                return Err(OpenGroupError::SnapshotMissing(*id));
            }
            // New, or killed between these two writes. The log comes first: without promises it is worth nothing.
            (voter, None) => {
                if voter.is_none() {
                    let record =
                        entries::first_record(GroupId::CONTROL, *id).map_err(engine_error)?;
                    self.log
                        .commit(vec![record])
                        .map_err(OpenEntriesError::Log)?;
                }
                self.create_snapshot()?
            }
        };
        // Entries between snapshot and log are missing: one of them is from another backup.
        if found.purged() > saved.meta.last_log_id {
            return Err(OpenGroupError::SnapshotMissing(*id));
        }
        Ok((found, saved))
    }

    fn create_snapshot(&self) -> Result<Saved, OpenGroupError> {
        let voter = self.settings.id;
        let state = self.machine.snapshot()();
        let contents = state::join(&BTreeSet::new(), &state).map_err(engine_error)?;
        let meta = SnapshotMeta::default();
        snapshot::write(&self.settings.folder, voter, &meta, &contents)?;
        Ok(Saved {
            voter,
            meta,
            contents,
        })
    }
}

fn engine_error(error: impl fmt::Display) -> OpenGroupError {
    OpenGroupError::Engine(error.to_string())
}

/// Time before a snapshot that could not be written is tried again. Meanwhile its entries remain in the log.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(10);

/// Takes a snapshot whenever one is due, and purges the log up to it.
async fn take_snapshots(replica: Replica, state: Arc<ReplicatedState>, stop: CancellationToken) {
    let due = || async {
        // Each entry can keep a file of 64 MiB in the node's log. A member that was away meanwhile gets the snapshot.
        replica.purge(u64::MAX, true).await;
        state.snapshot_due.notified().await;
    };
    let take = || async {
        let state = Arc::clone(&state);
        spawn_blocking(move || state.take_snapshot()).await?
    };
    while stop.run_until_cancelled(due()).await.is_some() {
        while let Err(error) = take().await {
            if stop.is_cancelled() {
                return;
            }
            tracing::warn!(%error, "cannot write a snapshot of the replicated state");
            let pause = stop.run_until_cancelled(sleep(SNAPSHOT_PAUSE));
            if pause.await.is_none() {
                return;
            }
        }
    }
}

/// A running replica. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) replica: Replica,
    pub(super) state: Arc<ReplicatedState>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Instance {
    /// Restores the state, and opens the replica.
    pub(super) async fn start(parts: &Parts) -> Result<Self, OpenGroupError> {
        let blocking = parts.clone();
        let loaded = spawn_blocking(move || {
            let (found, saved) = blocking.load()?;
            let (folder, machine) = (blocking.settings.folder, blocking.machine);
            let state = ReplicatedState::restore(folder, machine, &saved)?;
            Ok::<_, OpenGroupError>((found, Arc::new(state)))
        });
        let (found, state) = loaded.await.map_err(engine_error)??;
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let is_scattered = Arc::clone(&state.is_scattered);
        let replica = Replica::open(Opening {
            group: GroupId::CONTROL,
            id: parts.settings.id,
            log: found,
            writer: Writer::start(parts.log.clone(), is_scattered, &tasks, stop.clone()),
            state: Arc::<ReplicatedState>::clone(&state),
            transport: Arc::clone(&parts.transport),
            options: Options {
                request_bytes_max: MESSAGE_BYTES_MAX,
                // Each member acts on the entries, for example on a revocation.
                notice_delay: Duration::ZERO,
                // A restored member takes part under its old id only if it finds no leader: then the others need it.
                resends_lost_entries: true,
                floor: parts.settings.floor,
            },
        });
        let replica = replica.await.map_err(OpenGroupError::Engine)?;
        let snapshots = take_snapshots(replica.clone(), Arc::clone(&state), stop.clone());
        tasks.spawn(snapshots);
        Ok(Self {
            replica,
            state,
            stop,
            tasks,
        })
    }

    /// Ends the replica and waits for its writes, so that another instance can use log and state.
    pub(super) async fn end(&self) {
        self.replica.stop().await;
        self.stop.cancel();
        self.state.close();
        self.tasks.close();
        self.tasks.wait().await;
    }
}
