//! The handle of a replicated group.

use std::{
    fmt,
    ops::Range,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use caxton_store::log::Log;
use futures_util::future::BoxFuture;
use openraft::{
    RaftMetrics, ReadPolicy,
    async_runtime::WatchReceiver as _,
    errors::{ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError},
};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use crate::instance::OpenGroupError;
use crate::{
    engine::{Engine, Proposal},
    floor::Floor,
    incoming::Incoming,
    instance::{Instance, Parts},
    ports::{StateMachine, Transport, VoterId},
    status::Status,
    wire::{self, Answer, Refusal, Request},
};

/// An entry is at most 4 MiB: it is sent to each member in one request.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

/// A new leader refuses entries until a majority has answered it, which takes one round trip.
const LEASE_RETRY: Duration = Duration::from_millis(10);

/// Time before a group is opened again after a failed write: a full or failing disk needs a person, not a busy loop.
const REOPEN_PAUSE: Duration = Duration::from_secs(2);

/// The settings of one member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The folder of the snapshot. No other group may use it.
    pub folder: PathBuf,
    /// This member. An empty disk needs a new id.
    pub id: VoterId,
    /// An entry that was committed when this member started, if its disk can be older than that.
    pub floor: Option<Floor>,
    /// The time between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// The time without a heartbeat after which a member asks for an election; each draws from this range.
    pub election: Range<Duration>,
    /// The time after which a request to another member is given up.
    pub request_timeout: Duration,
    /// The time after which the outcome of a proposal is unknown.
    pub commit_timeout: Duration,
}

impl Settings {
    /// The usual timeouts: the loss of the leader is repaired within 2 to 2.5 s.
    pub fn new(folder: PathBuf, id: VoterId) -> Self {
        Self {
            folder,
            id,
            floor: None,
            heartbeat: Duration::from_millis(250),
            election: Duration::from_millis(750)..Duration::from_millis(1_250),
            request_timeout: Duration::from_secs(2),
            commit_timeout: Duration::from_secs(10),
        }
    }
}

/// A committed entry that is in the local state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The position of the entry.
    pub index: u64,
    /// What [`StateMachine::apply`] returned.
    pub result: Vec<u8>,
}

/// A request was not fulfilled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another member leads. Nothing was proposed.
    #[error("this member does not lead the group")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<VoterId>,
    },
    /// No majority answered. The outcome is unknown: the entry may still be committed.
    #[error("no majority of the group answered in time")]
    Unavailable,
    /// The entry is larger than [`ENTRY_BYTES_MAX`]. Nothing was proposed.
    #[error("entry is larger than {ENTRY_BYTES_MAX} bytes")]
    TooLarge,
    /// The group is stopped. Nothing was proposed.
    #[error("group is stopped")]
    Stopped,
}

/// A group cannot be founded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FoundError {
    /// This member belongs to a group already.
    #[error("member belongs to a group already")]
    Exists,
    /// The group cannot write its first entry, or is stopped.
    #[error("group did not start in time")]
    Unavailable,
}

pub(crate) struct Inner {
    pub(crate) parts: Parts,
    /// `None` while the group is opened again.
    instance: RwLock<Option<Instance>>,
    pub(crate) status: watch::Sender<Status>,
    incoming: Mutex<Option<Incoming>>,
    /// Held during a change of membership: two at once can leave a group between two memberships.
    pub(crate) membership: Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// A member of a replicated group. Cheap to clone. It runs until [`Self::stop`].
#[derive(Clone)]
pub struct Group(pub(crate) Arc<Inner>);

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.0.parts.settings.id)
            .finish_non_exhaustive()
    }
}

impl Group {
    /// Opens this member's part of a group. A new member belongs to no group until [`Self::found`] is called here, or
    /// [`Self::add`] on the leader.
    ///
    /// # Errors
    /// Log or snapshot is missing, damaged or another member's.
    pub fn open(
        log: Log,
        settings: Settings,
        machine: Arc<dyn StateMachine>,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Self, OpenGroupError>> {
        // Boxed, so that the engine is compiled once, here, and not in each crate that polls this future.
        Box::pin(Self::start(Parts {
            log,
            settings,
            machine,
            transport,
        }))
    }

    async fn start(parts: Parts) -> Result<Self, OpenGroupError> {
        let instance = Instance::start(&parts).await?;
        let inner = Arc::new(Inner {
            parts,
            instance: RwLock::new(Some(instance.clone())),
            status: watch::Sender::new(Status::default()),
            incoming: Mutex::default(),
            membership: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        inner.tasks.spawn(Arc::clone(&inner).run(instance));
        Ok(Self(inner))
    }

    /// Makes this member the only voter of a new group, and returns once it leads.
    ///
    /// # Errors
    /// The member belongs to a group already, or cannot write.
    pub async fn found(&self) -> Result<(), FoundError> {
        let instance = self.0.instance().ok_or(FoundError::Unavailable)?;
        let id = self.0.parts.settings.id;
        match instance
            .raft
            .initialize(std::collections::BTreeSet::from([id.0]))
            .await
        {
            Ok(()) => {}
            Err(RaftError::APIError(_)) => return Err(FoundError::Exists),
            Err(RaftError::Fatal(_)) => return Err(FoundError::Unavailable),
        }
        let leads = self.wait(self.0.parts.settings.commit_timeout, |status| status.leads);
        leads.await.then_some(()).ok_or(FoundError::Unavailable)
    }

    /// Commits an entry and returns once it is in the local state.
    ///
    /// # Errors
    /// After [`ProposeError::Unavailable`] the entry may still be committed, so that a repetition must be recognizable by
    /// the state machine. After the others nothing was proposed.
    ///
    /// # Cancel safety
    /// A cancelled proposal has an unknown outcome.
    pub async fn propose(&self, entry: Vec<u8>) -> Result<Proposed, ProposeError> {
        if entry.len() > ENTRY_BYTES_MAX {
            return Err(ProposeError::TooLarge);
        }
        let (settings, entry) = (&self.0.parts.settings, Proposal(entry.into()));
        let lease_deadline = Instant::now() + settings.election.end;
        let deadline = Instant::now() + settings.commit_timeout;
        loop {
            let instance = self.leading_instance()?;
            let written = instance.raft.client_write(entry.clone());
            let Ok(written) = timeout_at(deadline, written).await else {
                return Err(ProposeError::Unavailable);
            };
            let forward = match written {
                Ok(written) => {
                    return Ok(Proposed {
                        index: written.log_id.index(),
                        result: written.data,
                    });
                }
                // The only refusal before the entry is in the log. `LogEntryDiscarded` comes after it, when other
                // members can have the entry.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => forward,
                Err(_) => return Err(ProposeError::Unavailable),
            };
            if forward.reason != ForwardReason::LeaseExpired || Instant::now() >= lease_deadline {
                return Err(not_leader(&forward));
            }
            sleep(LEASE_RETRY).await;
        }
    }

    /// Asks a majority whether this member still leads. After it, the local state includes everything that was committed
    /// before the call. Other members pass the returned index to [`Self::applied`]. No clock is trusted.
    ///
    /// # Errors
    /// Another member leads, or no majority answered.
    pub async fn confirm(&self) -> Result<u64, ProposeError> {
        let instance = self.leading_instance()?;
        let deadline = Instant::now() + self.0.parts.settings.commit_timeout;
        // `LeaseRead` would trust the clock of a machine that was paused.
        let read = instance.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match timeout_at(deadline, read).await {
            Ok(Ok(read)) => Ok(read.log_id().index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(not_leader(&forward))
            }
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unavailable),
        }
    }

    /// Returns once the local state includes the entry at `index`.
    ///
    /// # Errors
    /// This member did not receive it in time.
    pub async fn applied(&self, index: u64) -> Result<(), ProposeError> {
        let bound = self.0.parts.settings.commit_timeout;
        let is_applied = self.wait(bound, |status| status.applied >= index).await;
        is_applied.then_some(()).ok_or(ProposeError::Unavailable)
    }

    /// Answers a request that the transport of the member `from` sent. The caller has authenticated `from`.
    pub async fn receive(&self, from: VoterId, request: Vec<u8>) -> Vec<u8> {
        let answer = match (wire::decode::<Request>(&request), self.0.instance()) {
            (None, _) => Err(Refusal::Malformed),
            (_, None) => Err(Refusal::Stopped),
            // SECURITY: the candidate may lack entries that this member acknowledged and has forgotten.
            (Some(request), _) if request.is_below(self.0.parts.settings.floor) => {
                Err(Refusal::Blank)
            }
            (Some(request), Some(instance)) => {
                instance.answer(from, request, &self.0.incoming).await
            }
        };
        wire::encode(&answer.unwrap_or_else(Answer::Refused)).unwrap_or_default()
    }

    /// Whether the group has removed `member`, as far as this one knows.
    pub fn has_removed(&self, member: VoterId) -> bool {
        let instance = self.0.instance();
        instance.is_some_and(|instance| instance.state.is_removed(member))
    }

    /// The group as this member sees it.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.0.status.subscribe()
    }

    /// Ends this member's part, and returns once its writes are finished. The group goes on without it.
    pub async fn stop(self) {
        self.0.stop.cancel();
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    /// Waits until the status fulfils a condition. `false` if it does not in time.
    pub(crate) async fn wait(&self, bound: Duration, is_met: impl FnMut(&Status) -> bool) -> bool {
        let mut status = self.status();
        let met = timeout_at(Instant::now() + bound, status.wait_for(is_met));
        matches!(met.await, Ok(Ok(_)))
    }

    /// The running instance. Without one, this member cannot lead.
    pub(crate) fn leading_instance(&self) -> Result<Instance, ProposeError> {
        if self.0.stop.is_cancelled() {
            return Err(ProposeError::Stopped);
        }
        self.0
            .instance()
            .ok_or(ProposeError::NotLeader { leader: None })
    }
}

pub(crate) fn not_leader(forward: &ForwardToLeader<Engine>) -> ProposeError {
    ProposeError::NotLeader {
        leader: forward.leader_id.map(VoterId),
    }
}

impl Inner {
    fn instance(&self) -> Option<Instance> {
        self.instance
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn replace(&self, instance: Option<Instance>) {
        *self
            .instance
            .write()
            .unwrap_or_else(PoisonError::into_inner) = instance;
    }

    /// Publishes the status, and opens the group again whenever its instance ends.
    async fn run(self: Arc<Self>, mut instance: Instance) {
        loop {
            let trouble = self.observe(&instance).await;
            self.replace(None);
            // The last status of a stopped group: its leadership has ended.
            self.status
                .send_if_modified(|status| std::mem::take(&mut status.leads));
            instance.end().await;
            let Some(trouble) = trouble else { return };
            tracing::error!(
                error = trouble,
                "replicated state stopped; it is opened again"
            );
            self.report(trouble);
            instance = loop {
                if self
                    .stop
                    .run_until_cancelled(sleep(REOPEN_PAUSE))
                    .await
                    .is_none()
                {
                    return;
                }
                match Instance::start(&self.parts).await {
                    Ok(instance) => break instance,
                    Err(error) => {
                        tracing::error!(%error, "cannot open the replicated state again");
                        self.report(error.to_string());
                    }
                }
            };
            self.replace(Some(instance.clone()));
        }
    }

    fn report(&self, trouble: String) {
        self.status.send_modify(|status| {
            status.leads = false;
            status.leader = None;
            status.trouble = Some(trouble);
        });
    }

    /// Follows an instance. Returns why it ended, or `None` if the group is stopped.
    async fn observe(&self, instance: &Instance) -> Option<String> {
        let mut metrics = instance.raft.metrics();
        let mut has_clock = false;
        loop {
            let now = RaftMetrics::clone(&metrics.borrow_watched());
            if let Err(error) = &now.running_state {
                return Some(error.to_string());
            }
            let status = Status::new(&now);
            let needs_clock = status.needs_clock(self.parts.settings.id);
            if needs_clock != has_clock {
                instance.raft.runtime_config().tick(needs_clock);
                instance.raft.runtime_config().elect(needs_clock);
                has_clock = needs_clock;
            }
            // Heartbeats change nothing on a follower, so they wake no task.
            self.status.send_if_modified(|last| {
                let is_other = *last != status;
                *last = status;
                is_other
            });
            tokio::select! {
                () = self.stop.cancelled() => return None,
                changed = metrics.changed() => if changed.is_err() {
                    return Some("engine ended".to_owned());
                },
            }
        }
    }
}
