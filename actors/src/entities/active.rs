//! The active entities of one shard.
//!
//! INVARIANT: an entity has at most one actor that can react. A sender takes its place in the mailbox under the lock of the table, and
//! an entity is evicted under that lock, only with an empty mailbox. An actor that ends in any other way leaves the table after its
//! last commit, and requests a search of the ledger for the work that it has left.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::AtomicU64,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use caxton_capabilities::EntityId;
use futures_util::future::join_all;
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{task, topics::Subscriptions, upkeep::Cursors};
use crate::{
    agent::{AgentArguments, AgentMessage, RetryPolicy},
    gateway::{AgentPort, Gateway},
    ports::{Desired, EntityRef, LedgerError, Programs},
    registry::Registry,
};

/// Active entities of one tenant on a node, with or without an instance, beyond which a new message activates none.
const ACTIVE_MAX: usize = 4_096;

/// What the actors of all agents and entities of a node need.
pub(crate) struct ActorParts {
    pub(crate) gateway: Gateway,
    pub(crate) registry: Registry,
    pub(crate) programs: Arc<dyn Programs>,
    pub(crate) retry: RetryPolicy,
    pub(crate) conversations_max: usize,
}

impl ActorParts {
    pub(crate) fn for_port(&self, port: &Arc<AgentPort>) -> AgentArguments {
        AgentArguments {
            port: Arc::clone(port),
            gateway: self.gateway.clone(),
            registry: self.registry.clone(),
            programs: Arc::clone(&self.programs),
            retry: self.retry,
            conversations_max: self.conversations_max,
        }
    }
}

/// Counters of one entity since its activation.
#[derive(Debug, Default)]
pub struct EntityCounters {
    /// Messages handled.
    pub handled: AtomicU64,
    /// Attempts that failed.
    pub failed: AtomicU64,
    /// CPU time in microseconds.
    pub cpu_us: AtomicU64,
    /// Memory of its instance after the last message.
    pub memory_bytes: AtomicU64,
}

/// What the port of an entity has besides that of an agent.
#[derive(Debug)]
pub(crate) struct ActiveEntity {
    pub(crate) shard: Arc<AgentPort>,
    pub(crate) stored: EntityRef,
    counters: EntityCounters,
    /// The last pending message at its activation. Later ones keep their place among those in the mailbox.
    pub(crate) pending_at_start: u64,
    /// When it is evicted, unless another message comes.
    idle_at: Mutex<Instant>,
    /// Whether an [`AgentMessage::Evict`] is in its mailbox.
    pub(crate) has_evict_message: AtomicBool,
    /// Set by a deletion: it begins no further message.
    pub(crate) is_deleted: AtomicBool,
    /// The depth of the deepest call that waits for it, and that of its instance: see `instances`.
    pub(crate) called_at_depth: watch::Sender<usize>,
    pub(super) instance_depth: AtomicUsize,
    pub(super) stop: CancellationToken,
    pub(super) ended: CancellationToken,
}

impl ActiveEntity {
    pub(crate) fn idle_at(&self) -> MutexGuard<'_, Instant> {
        self.idle_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(super) struct Table {
    pub(super) ports: HashMap<EntityId, Arc<AgentPort>>,
    /// Entities whose next actor must wait, because their rows are being changed.
    pub(super) fenced: HashSet<EntityId>,
    /// The first and the last of the recent failures of their actors.
    pub(super) failures: Option<(Instant, Instant)>,
    /// They refer to all ports, so the registry owns them.
    parts: Weak<ActorParts>,
    is_running: bool,
    /// Whether one has left since the last tick.
    pub(super) has_evicted: bool,
}

/// The active entities of a shard.
pub(crate) struct ActiveEntities {
    table: Mutex<Table>,
    /// Whether entities that are not active may have messages, or timers that no index has.
    pub(super) needs_search: AtomicBool,
    pub(super) cursors: Mutex<Cursors>,
    /// Held by the one task that has fenced entities.
    pub(super) fencing: Arc<Semaphore>,
    pub(super) unfenced: Notify,
    pub(super) subscriptions: Mutex<Subscriptions>,
}

impl Default for ActiveEntities {
    fn default() -> Self {
        Self {
            table: Mutex::default(),
            needs_search: AtomicBool::new(true),
            cursors: Mutex::default(),
            fencing: Arc::new(Semaphore::new(1)),
            unfenced: Notify::new(),
            subscriptions: Mutex::default(),
        }
    }
}

impl fmt::Debug for ActiveEntities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActiveEntities").finish_non_exhaustive()
    }
}

impl ActiveEntities {
    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn registry(&self) -> Option<Registry> {
        Some(self.table().parts.upgrade()?.registry.clone())
    }

    pub(crate) fn connect(&self, parts: &Arc<ActorParts>) {
        self.table().parts = Arc::downgrade(parts);
    }

    /// Stops all entities as an agent is stopped, and activates no more.
    ///
    /// # Cancel safety
    /// Safe: they go on stopping.
    pub(crate) async fn stop(&self) {
        self.table().is_running = false;
        join_all(self.ports().iter().map(|port| task::stop(port))).await;
    }

    /// Their ports, in no particular order.
    pub(crate) fn ports(&self) -> Vec<Arc<AgentPort>> {
        self.table().ports.values().cloned().collect()
    }

    pub(crate) fn request_search(&self) {
        self.needs_search.store(true, Ordering::Release);
    }
}

/// Why an entity is activated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Activation {
    /// For a new message.
    Message,
    /// For a call, or a message of a former leader. They cannot wait.
    Urgent,
    /// For work in the ledger.
    Stored,
}

impl Activation {
    /// How many more entities of the agent's tenant it may activate. New messages leave room for acknowledged work, and both for calls.
    pub(super) fn room(self, shard: &AgentPort) -> usize {
        let max = match self {
            Self::Message => ACTIVE_MAX,
            Self::Stored => ACTIVE_MAX + ACTIVE_MAX / 4,
            Self::Urgent => 2 * ACTIVE_MAX,
        };
        max.saturating_sub(shard.budget.entities.active.load(Ordering::Relaxed))
    }
}

/// Why an entity was not activated.
#[derive(Debug)]
pub(crate) enum NotActivated {
    /// Its agent has no entities.
    Disabled,
    /// It does not exist, and its agent has the most entities.
    LimitReached,
    /// Its agent does not run.
    Stopped,
    /// Its tenant has too many active entities.
    NoRoom,
    Ledger(LedgerError),
}

impl From<LedgerError> for NotActivated {
    fn from(error: LedgerError) -> Self {
        Self::Ledger(error)
    }
}

impl AgentPort {
    /// The number of this shard's entities in memory.
    #[must_use]
    pub fn active_entities(&self) -> usize {
        self.entities.table().ports.len()
    }

    /// The port of one of them.
    #[must_use]
    pub fn active_entity(&self, id: &EntityId) -> Option<Arc<Self>> {
        self.entities.table().ports.get(id).cloned()
    }

    /// The ports of all of them, in no particular order.
    #[must_use]
    pub fn active_entity_ports(&self) -> Vec<Arc<Self>> {
        self.entities.ports()
    }

    /// Set if this is the port of an entity.
    #[must_use]
    pub fn entity_counters(&self) -> Option<&EntityCounters> {
        Some(&self.entity.as_ref()?.counters)
    }

    pub(crate) fn count_for_entity(
        &self,
        counter: impl FnOnce(&EntityCounters) -> &AtomicU64,
        more: u64,
    ) {
        if let Some(counters) = self.entity_counters() {
            counter(counters).fetch_add(more, Ordering::Relaxed);
        }
    }

    /// Lets the entities of this shard be activated.
    pub(crate) fn start_entities(&self) {
        self.entities.table().is_running = true;
        self.set_desired(Desired::Running);
    }

    pub(super) fn entity_ref(&self, id: &EntityId) -> EntityRef {
        EntityRef {
            agent: self.id,
            id: id.clone(),
        }
    }

    /// Calls `work` with the port of an entity of this shard, which is activated if necessary, and not evicted during the call.
    pub(crate) fn with_entity<T>(
        self: &Arc<Self>,
        id: &EntityId,
        activation: Activation,
        work: impl FnOnce(&Arc<Self>) -> T,
    ) -> Result<T, NotActivated> {
        let mut table = self.entities.table();
        if let Some(port) = table.ports.get(id) {
            return Ok(work(port));
        }
        let terms = self.version().entities.ok_or(NotActivated::Disabled)?;
        let is_new = activation != Activation::Stored && !self.has_record(id)?;
        let (parts, shared) = (
            table.parts.upgrade().ok_or(NotActivated::Stopped)?,
            self.status.shards(),
        );
        if is_new && !shared.admit_new(parts.gateway.routes(), self, id, terms.max)? {
            return Err(NotActivated::LimitReached);
        }
        let port = if !table.is_running || self.desired() == Desired::Stopped {
            Err(NotActivated::Stopped)
        } else if activation.room(self) == 0 {
            Err(NotActivated::NoRoom)
        } else {
            self.new_entity(id).map_err(NotActivated::Ledger)
        };
        let port = port.inspect_err(|_| shared.forget_new(id))?;
        self.budget.entities.active.fetch_add(1, Ordering::Relaxed);
        table.ports.insert(id.clone(), Arc::clone(&port));
        task::start(parts.for_port(&port));
        Ok(work(&port))
    }

    /// The same for work in the ledger, which is found later if the entity cannot be activated now.
    pub(crate) fn notify_entity(self: &Arc<Self>, id: &EntityId, work: impl FnOnce(&Arc<Self>)) {
        if self.with_entity(id, Activation::Stored, work).is_err() {
            self.entities.request_search();
        }
    }

    pub(crate) fn has_record(&self, id: &EntityId) -> Result<bool, LedgerError> {
        Ok(self.home.ledger().entity(&self.entity_ref(id))?.is_some())
    }

    /// A port without an actor for an entity of this shard.
    pub(super) fn new_entity(self: &Arc<Self>, id: &EntityId) -> Result<Arc<Self>, LedgerError> {
        let stored = self.entity_ref(id);
        let key = stored.key();
        let entity = ActiveEntity {
            shard: Arc::clone(self),
            counters: EntityCounters::default(),
            stored,
            pending_at_start: self.home.ledger().last_pending(key)?,
            idle_at: Mutex::new(Instant::now() + super::upkeep::UNUSED_FOR),
            has_evict_message: AtomicBool::new(false),
            is_deleted: AtomicBool::new(false),
            called_at_depth: watch::Sender::new(0),
            instance_depth: AtomicUsize::new(0),
            stop: CancellationToken::new(),
            ended: CancellationToken::new(),
        };
        Ok(Arc::new(Self::of_entity(key, entity)))
    }

    /// Asks this entity to end its instance, and to leave memory if it has no work.
    pub(crate) fn request_eviction(&self) {
        if (self.entity.as_ref())
            .is_some_and(|entity| !entity.has_evict_message.swap(true, Ordering::AcqRel))
        {
            let _ended = self.mailbox.send_unmetered(AgentMessage::Evict);
        }
    }

    /// Removes this entity from the table if no message has a place in its mailbox. Then its actor MUST NOT do anything more.
    pub(crate) fn try_evict(&self) -> bool {
        self.leave_table(|| self.mailbox.queued() == 0)
    }

    /// Returns whether this call has removed the entity.
    pub(super) fn leave_table(&self, may_leave: impl FnOnce() -> bool) -> bool {
        let Some(entity) = &self.entity else {
            return false;
        };
        let (mut table, id) = (entity.shard.entities.table(), &entity.stored.id);
        let is_listed = (table.ports.get(id)).is_some_and(|port| std::ptr::eq(&**port, self));
        if !is_listed || !may_leave() {
            return false;
        }
        table.ports.remove(id);
        table.has_evicted = true;
        self.status.shards().forget_new(id);
        self.budget.entities.active.fetch_sub(1, Ordering::Relaxed);
        entity.release_subscriptions();
        entity.stop.cancel();
        true
    }
}
