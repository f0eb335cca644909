//! The handle of the control group on one member.

use std::{
    collections::BTreeSet,
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use caxton_store::log::Log;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use tokio::{
    sync::{Mutex, watch},
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    instance::{Instance, OpenGroupError, Parts},
    state::StateMachine,
};
use crate::{
    clock::{ELECTION_TIMEOUT, TICK},
    floor::Floor,
    ports::{Transport, VoterId},
    replica::{FoundError, ProposeError, Proposed, Replica},
    status::Status,
    wire::{self, Refusal, Request},
};

/// An entry is at most 4 MiB: it is sent to each member in one request.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;

/// The time after which the outcome of a proposal is unknown.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How much later than in a partition the first voter asks for an election. The others follow one tick apart. A needless election
/// moves the CA, and messages do not wait for this group.
const ELECTION_DELAY: Duration = Duration::from_millis(500);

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
}

pub(crate) struct Inner {
    pub(crate) parts: Parts,
    /// `None` while the group is opened again.
    instance: RwLock<Option<Instance>>,
    pub(crate) status: watch::Sender<Status>,
    /// Held during a change of membership: two at once can leave a group between two memberships.
    pub(crate) membership: Mutex<()>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// A member of the control group. Cheap to clone. It runs until [`Self::stop`].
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
        // Boxed, so that it is compiled here, and not in each crate that polls it.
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
        let voters = BTreeSet::from([instance.replica.id()]);
        instance.replica.found(&voters).await?;
        let leads = self.wait(COMMIT_TIMEOUT, |status| status.leads);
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
            return Err(ProposeError::TooLarge(ENTRY_BYTES_MAX));
        }
        let replica = self.leading_replica()?;
        let proposed = timeout(COMMIT_TIMEOUT, replica.propose(entry, ELECTION_TIMEOUT)).await;
        proposed.unwrap_or(Err(ProposeError::Unavailable))
    }

    /// Asks a majority whether this member still leads. After it, the local state includes everything that was committed
    /// before the call. Other members pass the returned index to [`Self::applied`]. No clock is trusted.
    ///
    /// # Errors
    /// Another member leads, or no majority answered.
    pub async fn confirm(&self) -> Result<u64, ProposeError> {
        let confirmed = timeout(COMMIT_TIMEOUT, self.leading_replica()?.confirm()).await;
        confirmed.unwrap_or(Err(ProposeError::Unavailable))
    }

    /// Returns once the local state includes the entry at `index`.
    ///
    /// # Errors
    /// This member did not receive it in time.
    pub async fn applied(&self, index: u64) -> Result<(), ProposeError> {
        let is_applied = self.wait(COMMIT_TIMEOUT, |status| status.applied >= index);
        (is_applied.await.then_some(())).ok_or(ProposeError::Unavailable)
    }

    /// Answers a request that the transport of the member `from` sent. The caller has authenticated `from`. A member that this one
    /// does not know is answered: it may have been added, and elected, while this one was away.
    pub async fn receive(&self, from: VoterId, request: Vec<u8>) -> Vec<u8> {
        let Some(Instance { replica, state, .. }) = self.0.instance() else {
            return wire::encode_answer(Err(Refusal::Stopped));
        };
        let admit = |request: &Request| match request {
            // SECURITY: the candidate may lack entries that this member acknowledged and has forgotten.
            _ if request.is_below(self.0.parts.settings.floor) => Err(Refusal::Blank),
            // A leader that removed itself still hands over; the engine compares its vote.
            Request::HandOver(_) => Ok(()),
            // It does not know that it was removed, and would ask for elections forever.
            _ if state.is_removed(from) => Err(Refusal::Removed),
            // SECURITY: a member without entries is new, or has lost its disk. With its vote, a member that lacks
            // acknowledged entries could lead.
            Request::Vote(_) | Request::PreVote(_) if replica.status().voters.is_empty() => {
                Err(Refusal::Blank)
            }
            _ => Ok(()),
        };
        replica.receive_if(&request, admit).await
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
        let met = timeout(bound, status.wait_for(is_met));
        matches!(met.await, Ok(Ok(_)))
    }

    /// The running replica. Without one, this member cannot lead.
    pub(crate) fn leading_replica(&self) -> Result<Replica, ProposeError> {
        if self.0.stop.is_cancelled() {
            return Err(ProposeError::Stopped);
        }
        let replica = self.0.instance().map(|instance| instance.replica);
        replica.ok_or(ProposeError::NotLeader { leader: None })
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
            let trouble = self.observe(&instance.replica).await;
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
            (status.leader, status.live_leader) = (None, None);
            status.trouble = Some(trouble);
        });
    }

    /// Ticks a replica, and publishes its status. Returns why it ended, or `None` if the group is stopped.
    async fn observe(&self, replica: &Replica) -> Option<String> {
        let (id, mut metrics) = (replica.id(), replica.0.raft.metrics());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let status = replica.status();
            if status.trouble.is_some() {
                return status.trouble;
            }
            let needs_ticks = status.needs_ticks(id);
            // The leader is not a candidate if it has failed.
            let before = status.voters.range(..id);
            let rank = before.filter(|one| Some(**one) != status.leader).count();
            let delay = ELECTION_DELAY + TICK * u32::try_from(rank).unwrap_or(0);
            // Heartbeats change nothing on a follower, so they wake no task.
            self.status.send_if_modified(|last| {
                let is_other = *last != status;
                *last = status;
                is_other
            });
            tokio::select! {
                () = self.stop.cancelled() => return None,
                _ = ticks.tick(), if needs_ticks => replica.tick(delay).await,
                changed = metrics.changed() => if changed.is_err() {
                    return Some("engine ended".to_owned());
                },
            }
        }
    }
}
