//! The handle of a member of a group.
//!
//! Decision: the engine's own clock is off. Its timers cost an idle node with 64 groups 6 % of a core, and send each heartbeat
//! at another time. The owner calls [`Replica::tick`] for all its groups at once, so that their heartbeats share a packet. The price
//! is the rule for elections in `clock`.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_store::log::GroupId;
use futures_util::future::BoxFuture;
use openraft::{
    Instant as _, RaftMetrics, ReadPolicy,
    async_runtime::WatchReceiver as _,
    errors::{ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError},
    type_config::alias::WatchReceiverOf,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use tokio_util::task::TaskTracker;

use crate::{
    clock::{Due, ELECTION_TIMEOUT, LEASE, TICK},
    engine::{self, Engine, Proposal, Raft},
    entries::{Entries, FoundLog},
    floor::Floor,
    machine::{Machine, State},
    peer::{Peers, REQUEST_TIMEOUT, Traffic},
    ports::{Transport, VoterId},
    transfer::Arriving,
    writer::Writer,
};

/// A new leader refuses entries until a majority has answered it, which takes one round trip.
const LEASE_RETRY: Duration = Duration::from_millis(1);

/// The settings in which groups differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// The largest request.
    pub(crate) request_bytes_max: usize,
    /// How long the leader may wait before it tells the others of a commit.
    pub(crate) notice_delay: Duration,
    /// Whether a member that has lost acknowledged entries receives them again. Otherwise it must be replaced.
    pub(crate) resends_lost_entries: bool,
    /// This member stands for election only with a log that contains this entry.
    pub(crate) floor: Option<Floor>,
}

/// What a member is made of.
pub(crate) struct Opening {
    pub(crate) group: GroupId,
    pub(crate) id: VoterId,
    pub(crate) log: FoundLog,
    pub(crate) writer: Writer,
    pub(crate) state: Arc<dyn State>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) options: Options,
}

/// A committed entry that is in the local state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The position of the entry.
    pub index: u64,
    /// What applying it has returned.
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
    /// The entry is too large. Nothing was proposed.
    #[error("entry is larger than {0} bytes")]
    TooLarge(usize),
    /// The group is stopped. Nothing was proposed.
    #[error("group is stopped")]
    Stopped,
}

impl ProposeError {
    pub(crate) fn not_leader(forward: &ForwardToLeader<Engine>) -> Self {
        let leader = forward.leader_id.map(VoterId);
        Self::NotLeader { leader }
    }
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
    pub(crate) group: GroupId,
    pub(crate) id: VoterId,
    pub(crate) raft: Raft,
    pub(crate) metrics: WatchReceiverOf<Engine, RaftMetrics<Engine>>,
    pub(crate) entries: Entries,
    pub(crate) state: Arc<dyn State>,
    pub(crate) peers: Peers,
    /// A restarted member has forgotten the lease that it granted, and does not vote before that has passed.
    pub(crate) votes_from: Instant,
    pub(crate) arriving: Arc<Mutex<Option<Arriving>>>,
    pub(crate) has_forked: AtomicBool,
    /// Whether it has begun an election as the only voter.
    has_stood: AtomicBool,
    pub(crate) tasks: TaskTracker,
}

/// A member of a group. Cheap to clone. It runs until [`Self::stop`].
#[derive(Clone)]
pub struct Replica(pub(crate) Arc<Inner>);

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("group", &self.0.group)
            .field("id", &self.0.id)
            .finish_non_exhaustive()
    }
}

impl Replica {
    /// Starts the engine, which applies the rest of the log once it is known to be committed. A new member belongs to no group
    /// until [`Self::found`] is called here, or a leader reaches it.
    pub(crate) fn open(opening: Opening) -> BoxFuture<'static, Result<Self, String>> {
        // Boxed, so that the engine is compiled once, here, and not in each crate that polls this future.
        Box::pin(async move {
            let Opening { group, id, .. } = opening;
            let is_new = opening.log.is_blank();
            let entries = Entries::new(group, id, opening.log, opening.writer);
            let peers = Peers {
                transport: opening.transport,
                options: opening.options,
                traffic: Arc::new(Traffic::new()),
            };
            let config = engine::config(opening.options).map_err(|error| error.to_string())?;
            let (config, machine) = (Arc::new(config), Machine(Arc::clone(&opening.state)));
            let raft = Raft::new(id.0, config, peers.clone(), entries.clone(), machine).await;
            let raft = raft.map_err(|error| error.to_string())?;
            Ok(Self(Arc::new(Inner {
                group,
                id,
                metrics: raft.metrics(),
                raft,
                entries,
                state: opening.state,
                peers,
                votes_from: Instant::now() + ELECTION_TIMEOUT * u32::from(!is_new),
                arriving: Arc::default(),
                has_forked: AtomicBool::new(false),
                has_stood: AtomicBool::new(false),
                tasks: TaskTracker::new(),
            })))
        })
    }

    /// This member.
    #[must_use]
    pub fn id(&self) -> VoterId {
        self.0.id
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.0.peers.traffic
    }

    /// Begins the group with these voters. All founders MUST name the same ones.
    ///
    /// # Errors
    /// The member belongs to a group already, or cannot write.
    pub async fn found(&self, voters: &BTreeSet<VoterId>) -> Result<(), FoundError> {
        let voters: BTreeSet<u64> = voters.iter().map(|id| id.0).collect();
        let founded = self.0.raft.initialize(voters).await;
        founded.map_err(|error| match error {
            RaftError::APIError(_) => FoundError::Exists,
            RaftError::Fatal(_) => FoundError::Unavailable,
        })
    }

    /// Sends a heartbeat or asks for an election, if that is due. Call it every [`TICK`], except on a leader without other
    /// members. The members that ask for an election should have different delays.
    pub async fn tick(&self, delay: Duration) {
        let (state, is_only_voter, has_others) = {
            let metrics = self.0.metrics.borrow_watched();
            let members = &metrics.membership_config;
            (
                metrics.state,
                members.voter_ids().eq([metrics.id]),
                members.nodes().nth(1).is_some(),
            )
        };
        let due = {
            let (mut clock, now) = (self.traffic().clock(), Instant::now());
            if is_only_voter {
                clock.receive(now);
            }
            clock.tick(now, state.is_leader(), delay)
        };
        (self.traffic().is_mute).store(due == Due::Mute, Ordering::Release);
        let trigger = self.0.raft.trigger();
        // The status reports an engine that has ended.
        let _ended = match due {
            _ if is_only_voter && !state.is_leader() => {
                // Its election only waits for the disk. On a slow one, each new election would end the last.
                if self.0.has_stood.swap(true, Ordering::AcqRel) && state.is_candidate() {
                    return;
                }
                trigger.elect(false).await
            }
            Due::Heartbeat if has_others => trigger.heartbeat().await,
            Due::Election => trigger.elect(true).await,
            Due::Heartbeat | Due::Mute | Due::Nothing => Ok(()),
        };
    }

    /// Calls `changed` now, and whenever the leader or the members have changed. Returns when the engine has ended.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub async fn follow(&self, mut changed: impl FnMut()) {
        let mut server = self.0.raft.server_metrics();
        loop {
            changed();
            if server.changed().await.is_err() {
                return;
            }
            // The engine publishes its other metrics a moment later.
            tokio::task::yield_now().await;
        }
    }

    /// How long ago a majority confirmed that this member leads in `term`. `None` if it does not, or none has answered yet.
    #[must_use]
    pub fn confirmed_ago(&self, term: u64) -> Option<Duration> {
        let metrics = self.0.metrics.borrow_watched();
        if !metrics.state.is_leader()
            || metrics.current_term != term
            || metrics.running_state.is_err()
        {
            return None;
        }
        if metrics.membership_config.voter_ids().eq([metrics.id]) {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|contact| contact.elapsed())
    }

    /// Whether this member leads in `term`, and no other one can have been elected. It relies on clocks.
    #[must_use]
    pub fn is_leased(&self, term: u64) -> bool {
        self.confirmed_ago(term).is_some_and(|ago| ago < LEASE)
    }

    /// Commits an entry, and returns once it is in the local state. A leader without a lease waits for one at most `lease_wait`.
    ///
    /// # Cancel safety
    /// A cancelled entry has an unknown outcome.
    pub(crate) async fn propose(
        &self,
        entry: Vec<u8>,
        lease_wait: Duration,
    ) -> Result<Proposed, ProposeError> {
        let (entry, begun) = (Proposal(entry.into()), Instant::now());
        loop {
            let forward = match self.0.raft.client_write(entry.clone()).await {
                Ok(written) => {
                    let (index, result) = (written.log_id.index(), written.data);
                    return Ok(Proposed { index, result });
                }
                // The only refusal before the entry is in the log. `LogEntryDiscarded` comes after it, when other
                // members can have the entry.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => forward,
                Err(_) => return Err(ProposeError::Unavailable),
            };
            if forward.reason != ForwardReason::LeaseExpired || begun.elapsed() >= lease_wait {
                return Err(ProposeError::not_leader(&forward));
            }
            sleep((begun.elapsed() / 4).clamp(LEASE_RETRY, TICK / 4)).await;
        }
    }

    /// Asks a majority whether this member still leads. After it, the local state includes everything that was committed
    /// before the call, up to the returned index.
    pub(crate) async fn confirm(&self) -> Result<u64, ProposeError> {
        // `LeaseRead` would trust the clock of a machine that was paused.
        match self.0.raft.ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(read) => Ok(read.log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ProposeError::not_leader(&forward))
            }
            Err(_) => Err(ProposeError::Unavailable),
        }
    }

    /// Asks the voter `to` to lead. This member commits nothing from then on, unless it is elected again.
    pub async fn hand_over(&self, to: VoterId) {
        let _ended = self.0.raft.trigger().transfer_leader(to.0).await;
    }

    /// Deletes the entries up to `index` from the log, as far as the state has saved them. While a snapshot is being sent, its
    /// receiver needs the entries behind it, which only `force` overrides.
    pub async fn purge(&self, index: u64, force: bool) {
        let (raft, index) = (&self.0.raft, index.min(self.0.state.saved_index()));
        let permits = |metrics: &RaftMetrics<Engine>| {
            metrics.snapshot.is_some_and(|last| last.index() >= index)
        };
        let (is_permitted, purged) = {
            let metrics = self.0.metrics.borrow_watched();
            (permits(&metrics), metrics.purged.map(|id| id.index()))
        };
        if index == 0 || purged >= Some(index) || (self.traffic().is_sending_snapshot() && !force) {
            return;
        }
        if !is_permitted {
            let _ended = raft.trigger().snapshot().await;
            let wait = raft.wait(Some(REQUEST_TIMEOUT));
            let _next_call_then = wait.metrics(permits, "snapshot").await;
        }
        let _ended = raft.trigger().purge_log(index).await;
    }

    /// Ends this member's part, and returns once its writes are finished. The group goes on without it.
    pub async fn stop(&self) {
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::error!(%error, group = self.0.group.0, "consensus engine panicked");
        }
        self.0.tasks.close();
        self.0.tasks.wait().await;
        self.0.arriving.lock().await.take();
        self.0.entries.flushed().await;
    }
}
