//! One run of the engine. A failed write ends it, never the process: the group is opened again from the log.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use caxton_store::log::{GroupId, Log};
use openraft::async_runtime::WatchReceiver as _;
use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    engine::{self, Raft, SnapshotMeta},
    entries::{self, Entries, FoundLog, OpenEntriesError},
    group::Settings,
    peer::Peers,
    ports::{StateMachine, Transport, VoterId},
    snapshot::{self, Saved, SnapshotError},
    state::{self, ReplicatedState},
    wire::MESSAGE_BYTES_MAX,
    writer::Writer,
};

/// A group cannot be opened. Existing files are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenGroupError {
    /// The timeouts contradict each other.
    #[error("invalid timeouts of the group: {0}")]
    Settings(String),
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
    pub(crate) fn peers(&self) -> Peers {
        Peers {
            transport: Arc::clone(&self.transport),
            timeout: self.settings.request_timeout,
            floor: self.settings.floor,
            bytes_max: MESSAGE_BYTES_MAX,
        }
    }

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
        let state = self.machine.snapshot();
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

/// Takes a snapshot whenever one is due.
async fn take_snapshots(raft: Raft, state: ReplicatedState, stop: CancellationToken) {
    while stop
        .run_until_cancelled(state.snapshot_due())
        .await
        .is_some()
    {
        while let Err(error) = state.prepare_snapshot().await {
            if stop.is_cancelled() {
                return;
            }
            tracing::warn!(%error, "cannot write a snapshot of the replicated state");
            let pause = stop.run_until_cancelled(sleep(SNAPSHOT_PAUSE));
            if pause.await.is_none() {
                return;
            }
        }
        if raft.trigger().snapshot().await.is_err() {
            return; // The engine has ended, which `Group` reports.
        }
    }
}

/// A running engine. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) raft: Raft,
    pub(crate) state: ReplicatedState,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Instance {
    /// Restores the state and starts the engine, which applies the rest of the log once it is known to be committed.
    pub(crate) async fn start(parts: &Parts) -> Result<Self, OpenGroupError> {
        let settings = &parts.settings;
        let config = engine::config(settings.heartbeat, &settings.election);
        let mut config = config.map_err(|error| OpenGroupError::Settings(error.to_string()))?;
        // A restored member takes part under its old id only if it finds no leader: then the others need it. A leader that is
        // still in its term would never send it the entries that it has acknowledged before.
        config.allow_log_reversion = Some(true);
        let blocking = parts.clone();
        let loaded = spawn_blocking(move || {
            let (found, saved) = blocking.load()?;
            let (folder, machine) = (blocking.settings.folder, blocking.machine);
            let state = ReplicatedState::restore(folder, machine, &saved)?;
            Ok::<_, OpenGroupError>((found, saved, state))
        });
        let (found, saved, state) = loaded.await.map_err(engine_error)??;
        let voters = found
            .voters()
            .unwrap_or_else(|| saved.meta.last_membership.voter_ids().collect());
        let is_alone = voters.len() == 1 && voters.contains(&settings.id.0);
        if !found.is_blank() && !is_alone {
            // A restarted member has forgotten the lease that it granted. If it voted at once, the old leader would still
            // answer reads while the new one commits.
            sleep(settings.election.end).await;
        }
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let (log, is_scattered) = (parts.log.clone(), state.is_scattered());
        let writer = Writer::start(log, is_scattered, &tasks, stop.clone());
        let entries = Entries::new(GroupId::CONTROL, settings.id, found, writer);
        let (id, peers) = (settings.id.0, parts.peers());
        let raft = Raft::new(id, Arc::new(config), peers, entries, state.clone()).await;
        let raft = raft.map_err(engine_error)?;
        if is_alone {
            // Its clock is off, so that nothing else starts an election.
            raft.trigger().elect(false).await.map_err(engine_error)?;
        }
        tasks.spawn(take_snapshots(raft.clone(), state.clone(), stop.clone()));
        Ok(Self {
            raft,
            state,
            stop,
            tasks,
        })
    }

    /// Ends the engine and waits for its writes, so that another instance can use log and state.
    pub(crate) async fn end(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(%error, "engine of the replicated state panicked");
        }
        self.stop.cancel();
        self.state.close();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Whether this member knows no members, itself included: it is new, or has lost its disk.
    pub(crate) fn is_blank(&self) -> bool {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        now.membership_config.nodes().next().is_none()
    }
}
