//! The port of an agent: all that the gateway knows of it. It outlives restarts of its actor.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use caxton_capabilities::{
    AccessSnapshot, Address, AgentId, Moment, Narrowing, Next, Principal, Refusal, Token,
    TokenRefused, Topic, Verified, verify::verify,
};
use tokio::sync::Notify;

use super::{
    Home, Pause, accepts::Terms, admission::TenantBudget, backlog::OfflineBacklog, calls::Awaiting,
    missed::Missed, pressure::Pressure, recent::RecentMessages,
};
use crate::{
    agent::{AgentMessage, Commits, Idle, Job, Queries, SharedState, Turn},
    canary::RunningCanary,
    entities::{ActiveEntities, ActiveEntity},
    envelope::Envelope,
    own_keys::{OwnKeys, Writes},
    ports::{
        AgentRecord, Desired, EntityEvent, EntityRef, Instance, LedgerError, Mark, Settlement,
        Version,
    },
    shards::Shared,
    supervision::BoundedRef,
    timers::StoredTimers,
};

/// Longest error kept for `inspect`, in characters.
const ERROR_CHARS_MAX: usize = 512;

/// Mailbox slots reserved for control messages of the runtime: answers, retries, wake-ups.
const RESERVED: usize = 64;

/// A version that passed its trial, with the instance that passed it.
pub struct Handover {
    /// The version.
    pub version: Arc<Version>,
    /// The instance that passed the trial.
    pub instance: Option<Box<dyn Instance>>,
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handover")
            .field("version", &self.version.number)
            .finish_non_exhaustive()
    }
}

/// Counters of one agent and its shards on this node. Its actor writes them for each message, so they have cache lines of
/// their own: the rest of the port is read by senders.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct PortStatus {
    /// Messages handled.
    pub handled: AtomicU64,
    /// Attempts that failed.
    pub failed: AtomicU64,
    /// Instances started.
    pub instances: AtomicU64,
    /// CPU time in microseconds.
    pub cpu_us: AtomicU64,
    /// Memory of the instances, each after its last message, in bytes.
    pub memory_bytes: AtomicU64,
    /// The messages of the last seconds.
    pub recent: RecentMessages,
    last_error: Mutex<Option<String>>,
    /// The current outage of the ledger that affects the agent.
    outage: ArcSwapOption<LedgerError>,
    shards: OnceLock<Box<Shared>>,
}

impl PortStatus {
    pub(crate) fn shards(&self) -> &Shared {
        self.shards.get_or_init(Box::default)
    }

    pub(crate) fn has_shards(&self) -> bool {
        self.shards.get().is_some()
    }

    /// Keeps the last error, shortened.
    pub fn set_error(&self, error: &str) {
        let short = error.chars().take(ERROR_CHARS_MAX).collect();
        *self
            .last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(short);
    }

    /// The last error.
    #[must_use]
    pub fn last_error(&self) -> Option<String> {
        self.last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Counts a refused message of the agent as a failure.
    pub(crate) fn note_refused(&self, message: &Envelope, kind: &str, reason: &str) {
        self.failed.fetch_add(1, Ordering::Relaxed);
        let receiver = &message.receiver;
        self.set_error(&format!("{kind}: message to {receiver} refused: {reason}"));
    }

    /// Records the result of a ledger operation of the agent.
    pub(crate) fn note_outage(&self, error: Option<&LedgerError>) {
        let outage = error.filter(|error| error.is_outage());
        if outage.is_some() || self.outage.load().is_some() {
            self.outage.store(outage.cloned().map(Arc::new));
        }
    }

    /// The current outage of the ledger that affects the agent.
    pub(crate) fn outage(&self) -> Option<LedgerError> {
        self.outage.load().as_deref().cloned()
    }

    pub(crate) fn add_cpu(&self, cpu: Duration) {
        let us = u64::try_from(cpu.as_micros()).unwrap_or(u64::MAX);
        self.cpu_us.fetch_add(us, Ordering::Relaxed);
    }
}

/// The entry point of one agent, shard or active entity, shared by all its senders. It outlives restarts of the agent's actor.
#[derive(Debug)]
pub struct AgentPort {
    /// The id under which the ledger has its keys and messages: for an agent, its own.
    pub id: AgentId,
    /// Its address.
    pub address: Address,
    /// The principal that deployed it.
    pub owner: Principal,
    /// The counters of the agent with its entities on this node.
    pub status: Arc<PortStatus>,
    /// Set if this is the port of an entity.
    pub(crate) entity: Option<Box<ActiveEntity>>,
    /// Empty unless this is the port of a shard.
    pub(crate) entities: ActiveEntities,
    pub(crate) idle: Idle,
    /// Its ledger on this node.
    pub home: Arc<Home>,
    pub(crate) mailbox: BoundedRef<AgentMessage>,
    pub(crate) budget: TenantBudget,
    /// The durable messages that did not reach the actor, which must read them from the ledger.
    pub(crate) missed: Missed,
    pub(crate) pressure: Pressure,
    pub(crate) offline: OfflineBacklog,
    /// Notified if a new version is deployed or the agent is to stop.
    pub(crate) changed: Notify,
    /// The calls whose replies its reaction waits for.
    pub(crate) awaiting: Awaiting,
    /// Notified when a [signal](crate::runs::signals) is stored.
    pub(crate) signalled: Notify,
    /// Set while a run makes calls.
    pub(crate) queries: ArcSwapOption<Queries>,
    /// Its reactions that wait for their commits.
    pub(crate) commits: Commits,
    /// Locked during a reaction, and during a change of keys, timers or subscriptions between two reactions.
    pub(crate) reacting: Arc<tokio::sync::Mutex<()>>,
    /// The topics to which its program has subscribed.
    pub(crate) subscribed: ArcSwap<BTreeSet<Topic>>,
    /// Whether the wall clock was set since the actor has looked at its timers.
    pub(crate) clock_stepped: AtomicBool,
    pub(super) pause: Mutex<Option<Pause>>,
    canary: ArcSwapOption<RunningCanary>,
    /// Messages that the former leader of its partition has left. The actor merges them with those in the ledger.
    carried: Mutex<VecDeque<Job>>,
    desired: AtomicBool,
    /// Whether it is about to move into another ledger.
    is_leaving: AtomicBool,
    /// Whether it has come from another ledger, and its actor has not started yet.
    is_arriving: AtomicBool,
    version: ArcSwap<Version>,
    accepts: ArcSwap<Terms>,
    /// The verified token of the current version.
    tokens: ArcSwapOption<Tokens>,
    /// The state of the actor's last incarnation.
    state: ArcSwapOption<SharedState>,
    handover: Mutex<Option<Handover>>,
    /// Whether `handover` has a version. Changed only under its lock, which the actor would otherwise take for each message.
    has_handover: AtomicBool,
}

/// The token of one version of an agent.
#[derive(Debug)]
pub(super) struct Tokens {
    /// The version, which can get another token without a new number.
    version: Arc<Version>,
    /// The open token, as issued, which its runtime can extend.
    pub(super) held: Verified,
    /// The sealed token, to send messages with.
    pub(super) sealed: Verified,
}

impl AgentPort {
    /// The bytes of messages that its tenant has in flight on this node.
    #[must_use]
    pub fn tenant_in_flight(&self) -> usize {
        self.budget.in_flight()
    }

    pub(crate) fn new(
        record: &AgentRecord,
        status: Arc<PortStatus>,
        home: Arc<Home>,
        version: Arc<Version>,
        mailbox_max: usize,
        budget: TenantBudget,
    ) -> Self {
        let names = (record.id, record.address.clone(), record.owner.clone());
        let port = Self::without_actor(names, status, home, version, mailbox_max, budget);
        port.subscribed.store(Arc::new(record.subscribed.clone()));
        port.entities
            .subscriptions()
            .committed
            .clone_from(&record.entity_topics);
        port.set_canary(record);
        port
    }

    /// The port of an entity whose rows have the id `key`.
    pub(crate) fn of_entity(key: AgentId, entity: ActiveEntity) -> Self {
        let shard = &entity.shard;
        let names = (
            key,
            shard.address.with_entity(entity.stored.id.clone()),
            shard.owner.clone(),
        );
        let (status, home) = (Arc::clone(&shard.status), Arc::clone(&shard.home));
        let mut port = Self::without_actor(
            names,
            status,
            home,
            shard.version(),
            shard.mailbox.capacity(),
            shard.budget.clone(),
        );
        port.pressure.set_called(entity.pending_at_start > 0);
        port.entity = Some(Box::new(entity));
        port.desired = AtomicBool::new(true);
        port
    }

    fn without_actor(
        (id, address, owner): (AgentId, Address, Principal),
        status: Arc<PortStatus>,
        home: Arc<Home>,
        version: Arc<Version>,
        mailbox_max: usize,
        budget: TenantBudget,
    ) -> Self {
        Self {
            entity: None,
            entities: ActiveEntities::default(),
            idle: Idle::default(),
            awaiting: Awaiting::default(),
            signalled: Notify::new(),
            queries: ArcSwapOption::empty(),
            commits: Commits::default(),
            reacting: Arc::default(),
            subscribed: ArcSwap::default(),
            clock_stepped: AtomicBool::new(false),
            pause: Mutex::new(None),
            canary: ArcSwapOption::empty(),
            id,
            address,
            owner,
            home,
            status,
            mailbox: BoundedRef::new(mailbox_max, RESERVED),
            budget,
            missed: Missed::default(),
            pressure: Pressure::default(),
            offline: OfflineBacklog::default(),
            changed: Notify::new(),
            carried: Mutex::default(),
            desired: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            is_arriving: AtomicBool::new(false),
            accepts: ArcSwap::from_pointee(Terms::of(&version.accepts)),
            tokens: ArcSwapOption::empty(),
            state: ArcSwapOption::empty(),
            version: ArcSwap::new(version),
            handover: Mutex::new(None),
            has_handover: AtomicBool::new(false),
        }
    }

    /// The id of the agent, also for a shard or an entity.
    #[must_use]
    pub fn agent_id(&self) -> AgentId {
        let unit = self.unit();
        unit.address
            .shard
            .map_or(unit.id, |shard| shard.agent_id(unit.id))
    }

    /// The port of an entity's shard, and otherwise this one.
    pub(crate) fn unit(&self) -> &Self {
        self.entity.as_ref().map_or(self, |entity| &entity.shard)
    }

    /// A settlement that changes only its keys.
    pub(crate) fn settlement(&self, mark: Mark, writes: Writes) -> Settlement {
        Settlement {
            agent: self.id,
            entity: (self.entity.as_ref())
                .map(|entity| (entity.stored.clone(), EntityEvent::Wrote)),
            mark,
            writes,
            outgoing: Vec::new(),
            replies: Vec::new(),
            refused: Vec::new(),
        }
    }

    /// A settlement for this agent or an entity of this shard, which need not be in memory.
    pub(crate) fn settlement_beside(
        &self,
        owner: &Address,
        mark: Mark,
        writes: Writes,
    ) -> Settlement {
        let entity = (owner.entity.clone()).map(|id| EntityRef { agent: self.id, id });
        Settlement {
            agent: entity.as_ref().map_or(self.id, EntityRef::key),
            entity: entity.map(|entity| (entity, EntityEvent::Wrote)),
            ..self.settlement(mark, writes)
        }
    }

    /// Whether it is about to move into another ledger. New messages then wait in its channel.
    pub(crate) fn is_leaving(&self) -> bool {
        self.unit().is_leaving.load(Ordering::Acquire)
    }

    /// The same, or it has just moved.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.is_leaving() || self.is_arriving.load(Ordering::Acquire)
    }

    pub(crate) fn set_arriving(&self, is_arriving: bool) {
        self.is_arriving.store(is_arriving, Ordering::Release);
    }

    pub(crate) fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Ordering::Release);
    }

    /// Its timers, with those of reactions that wait for their commits.
    #[must_use]
    pub fn timers(&self) -> StoredTimers<'_> {
        StoredTimers::of(&**self.home.ledger(), self.id)
    }

    pub(crate) fn own_keys(&self) -> OwnKeys<'_> {
        let (ledger, agent) = (&**self.home.ledger(), self.id);
        OwnKeys { ledger, agent }
    }

    /// The topics to which its program has subscribed.
    #[must_use]
    pub fn subscribed(&self) -> Arc<BTreeSet<Topic>> {
        match &self.entity {
            Some(entity) => Arc::new(entity.topics()),
            None => self.subscribed.load_full(),
        }
    }

    /// The agent whose reply it waits for, or for which too many of its messages wait.
    #[must_use]
    pub fn waits_for(&self) -> Option<Principal> {
        (self.awaiting.receiver()).or_else(|| self.ahead_of().map(Principal::Agent))
    }

    /// The version that runs beside the current one.
    #[must_use]
    pub fn canary(&self) -> Option<Arc<RunningCanary>> {
        self.unit().canary.load_full()
    }

    /// Makes the canary of `record` the one of the next [`Self::hand_over`]. Returns whether it is another one.
    pub(crate) fn set_canary(&self, record: &AgentRecord) -> bool {
        let shared = record.is_sharded.then(|| self.status.shards());
        let is_other = self.canary().map(|running| running.terms) != record.canary;
        if is_other {
            let canary = record.canary.zip(record.canary_version().cloned());
            let running = |(terms, version)| {
                let start = || Arc::new(RunningCanary::new(terms, Arc::new(version)));
                match shared {
                    Some(shared) => shared.canary(terms, start),
                    None => start(),
                }
            };
            self.canary.store(canary.map(running));
        }
        is_other
    }

    /// The version in use.
    #[must_use]
    pub fn version(&self) -> Arc<Version> {
        self.version.load_full()
    }

    /// Whether the operator wants it to run.
    #[must_use]
    pub fn desired(&self) -> Desired {
        if self.desired.load(Ordering::Acquire) {
            Desired::Running
        } else {
            Desired::Stopped
        }
    }

    /// Waits until the operator wants it to stop. Only for its actor.
    ///
    /// # Cancel safety
    /// Safe: the function only waits.
    pub(crate) async fn stopped(&self) {
        while self.desired() == Desired::Running {
            self.changed.notified().await;
        }
    }

    /// The messages that it accepts.
    pub(super) fn accepts(&self) -> Guard<Arc<Terms>> {
        self.accepts.load()
    }

    /// Its token, verified under `snapshot` and sealed. Cached for each version and each state of issuers and
    /// revocations.
    pub(super) fn tokens(
        &self,
        snapshot: &AccessSnapshot,
        now: SystemTime,
    ) -> Result<Arc<Tokens>, Refusal> {
        let version = self.version.load();
        let (issuers, revoked) = (&snapshot.issuers, &snapshot.revoked);
        if let Some(known) = &*self.tokens.load()
            && Arc::ptr_eq(&known.version, &version)
            && known.held.is_current(issuers, revoked)
        {
            return Ok(Arc::clone(known));
        }
        if version.token.is_empty() {
            return Err(Refusal::NoToken);
        }
        let token = Token::from_bytes(&version.token).map_err(TokenRefused::Malformed)?;
        let now = Moment::of(now).ok_or(Refusal::NoToken)?;
        let held = verify(&token, issuers, revoked, now)?;
        let seal = Next {
            subject: Principal::Agent(self.address.without_entity().into_owned()),
            holder: None,
            less: Narrowing::default(),
        };
        let key = self.home.authority.key(&self.address);
        let tokens = Arc::new(Tokens {
            version: Arc::clone(&version),
            sealed: held.extended(&key, seal, revoked, now)?,
            held,
        });
        self.tokens.store(Some(Arc::clone(&tokens)));
        Ok(tokens)
    }

    /// Lets senders handle messages with the state of the agent's actor.
    pub(crate) fn share(&self, state: Arc<SharedState>) {
        self.state.store(Some(state));
    }

    /// Takes the agent's state, to handle a message on the task of its sender. `None` if the actor must handle it.
    pub(super) fn begin(&self) -> Option<Turn> {
        Turn::begin(self.state.load_full()?, &self.mailbox)
    }

    pub(crate) fn carried(&self) -> MutexGuard<'_, VecDeque<Job>> {
        self.carried.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Messages queued or being handled, and their limit.
    #[must_use]
    pub fn queued(&self) -> (usize, usize) {
        (self.mailbox.occupied(), self.mailbox.capacity())
    }

    /// Whether its actor is running. A shard needs none.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.mailbox.is_running()
            || (self.address.shard.is_some() && self.desired() == Desired::Running)
    }

    pub(crate) fn set_desired(&self, desired: Desired) {
        self.desired
            .store(desired == Desired::Running, Ordering::Release);
        self.changed.notify_one();
    }

    /// Makes `handover` the version for the next message.
    pub(crate) fn hand_over(&self, handover: Handover) {
        let version = &handover.version;
        self.accepts.store(Arc::new(Terms::of(&version.accepts)));
        self.version.store(Arc::clone(version));
        // An entity that is activated from here on reads the new version.
        for entity in self.entities.ports() {
            entity.hand_over(Handover {
                version: Arc::clone(version),
                instance: None,
            });
            entity.request_eviction();
        }
        let mut next = self.handover.lock().unwrap_or_else(PoisonError::into_inner);
        *next = Some(handover);
        self.has_handover.store(true, Ordering::Release);
        drop(next);
        self.changed.notify_one();
    }

    /// Uses the token of `version`, which is otherwise the one in use: its instance continues.
    pub(crate) fn replace_token(&self, version: Arc<Version>) {
        self.version.store(version);
    }

    pub(crate) fn take_handover(&self) -> Option<Handover> {
        if !self.has_handover.load(Ordering::Acquire) {
            return None;
        }
        let mut next = self.handover.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_handover.store(false, Ordering::Release);
        next.take()
    }
}
