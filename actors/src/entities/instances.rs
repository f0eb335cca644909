//! Shares the instances of a node among entities. An entity needs a permit for its instance, and keeps both until it is idle or another
//! entity waits. Permits are granted in the order of the requests, and one tenant has at most half of them.
//!
//! A caller keeps its instance while it waits. If callers had all permits, their receivers could never run. So each depth of a chain of
//! calls has a few permits that less deep ones cannot take, and the deepest call always continues:
//!
//! ```text
//!   depth 0, shared     a ──ask──┐         all taken by callers
//!   depth 1, reserved            b ──ask──┐
//!   depth 2, reserved                     c    replies, and returns its permit
//! ```

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use caxton_capabilities::Address;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ActiveEntity;
use crate::{
    envelope::{CALLERS_MAX, Envelope},
    gateway::AgentPort,
};

/// A number of permits, and of the entities that wait for one.
#[derive(Debug)]
struct Permits {
    size: usize,
    free: Arc<Semaphore>,
    waiting: AtomicUsize,
}

/// Counts an entity as waiting until it is dropped.
pub(crate) struct Waiter<'a>(&'a Permits);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Permits {
    fn new(size: usize) -> Self {
        let size = size.max(1);
        Self {
            size,
            free: Arc::new(Semaphore::new(size)),
            waiting: AtomicUsize::new(0),
        }
    }

    fn waiter(&self) -> Waiter<'_> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        Waiter(self)
    }

    fn are_awaited(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    /// Takes `count` permits, or all. Calls `reclaim` before it waits.
    async fn take(&self, count: usize, reclaim: impl FnOnce()) -> OwnedSemaphorePermit {
        let count = u32::try_from(count.clamp(1, self.size)).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(&self.free).try_acquire_many_owned(count) {
            return permit;
        }
        let _waiter = self.waiter();
        reclaim();
        let permit = Arc::clone(&self.free).acquire_many_owned(count).await;
        permit.expect("this module never closes a semaphore")
    }
}

/// What the entities of one tenant use on a node.
#[derive(Debug)]
pub(crate) struct TenantInstances {
    /// Its active entities.
    pub(super) active: AtomicUsize,
    shared: Permits,
    /// For the depths from 1.
    reserved: Vec<Permits>,
}

impl TenantInstances {
    pub(crate) fn new(of_node: usize) -> Self {
        let shared = Permits::new(of_node / 2);
        let reserved = (0..CALLERS_MAX)
            .map(|_| Permits::new(shared.size / CALLERS_MAX))
            .collect();
        Self {
            active: AtomicUsize::new(0),
            shared,
            reserved,
        }
    }

    /// The permits for one instance, so that the memory limits of all shared ones fit into the tenant's quota.
    pub(crate) fn weight(&self, memory_bytes: u64, quota_bytes: u64) -> usize {
        let fitting = usize::try_from(quota_bytes / memory_bytes.max(1)).unwrap_or(usize::MAX);
        self.shared.size.div_ceil(fitting.max(1))
    }
}

/// The instances of all entities of a node.
#[derive(Debug)]
pub(crate) struct InstancePool {
    shared: Permits,
    /// The entities with shared permits that were not asked to return them, oldest first.
    holders: Mutex<BTreeMap<u64, Arc<AgentPort>>>,
    next_holder: AtomicU64,
}

/// The permission to have an instance. It is returned when this is dropped.
pub(crate) struct InstancePermit {
    pool: Arc<InstancePool>,
    _of_tenant: OwnedSemaphorePermit,
    /// The number among the holders, and the node's permit; `None` for a reserved one.
    shared: Option<(u64, OwnedSemaphorePermit)>,
}

impl Drop for InstancePermit {
    fn drop(&mut self) {
        if let Some((number, _)) = &self.shared {
            self.pool.holders().remove(number);
        }
    }
}

impl InstancePermit {
    /// Whether `port` must return it after its current message.
    pub(crate) fn is_needed_back(&self, port: &AgentPort) -> bool {
        self.shared.is_none() || self.pool.is_short_for(port)
    }
}

impl InstancePool {
    pub(crate) fn new(size: usize) -> Self {
        Self {
            shared: Permits::new(size),
            holders: Mutex::default(),
            next_holder: AtomicU64::new(0),
        }
    }

    fn holders(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<AgentPort>>> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether another entity waits for the permit that `port` may have.
    fn is_short_for(&self, port: &AgentPort) -> bool {
        self.shared.are_awaited() || port.budget.entities.shared.are_awaited()
    }

    /// Asks the oldest of these holders that does not react now. One that does returns its permit afterwards.
    fn reclaim(&self, is_wanted: impl Fn(&AgentPort) -> bool) {
        let is_idle = |port: &AgentPort| is_wanted(port) && port.reacting.try_lock().is_ok();
        let oldest = self
            .holders()
            .extract_if(.., |_, port| is_idle(port))
            .next();
        if let Some((_, port)) = oldest {
            port.request_eviction();
        }
    }

    /// Asks further holders if entities still wait: the one that each has asked may have become busy, or have had too few permits.
    pub(super) fn reclaim_again(&self, tenant: &Arc<TenantInstances>) {
        const AT_ONCE: usize = 16;
        for _ in 0..AT_ONCE {
            if self.shared.are_awaited() {
                self.reclaim(|_| true);
            }
            if tenant.shared.are_awaited() {
                self.reclaim(|port| Arc::ptr_eq(&port.budget.entities, tenant));
            }
        }
    }

    /// Ends an idle instance, and others after their reactions while the result exists: the sandbox is full.
    pub(crate) fn make_room(&self) -> Waiter<'_> {
        let waiter = self.shared.waiter();
        self.reclaim(|_| true);
        waiter
    }

    /// Waits for a permit for a second instance, which makes no call. It takes one of the deepest reserved ones, whose holders
    /// never wait for others.
    pub(crate) async fn permit_for_query(
        port: &AgentPort,
        weight: usize,
    ) -> Option<OwnedSemaphorePermit> {
        Some(
            port.budget
                .entities
                .reserved
                .last()?
                .take(weight, || {})
                .await,
        )
    }

    /// Waits for a permit, to handle a message with so many callers.
    ///
    /// # Cancel safety
    /// Safe: only the position in the queue is lost.
    pub(crate) async fn permit(
        self: &Arc<Self>,
        port: &Arc<AgentPort>,
        entity: &ActiveEntity,
        weight: usize,
        callers: usize,
    ) -> InstancePermit {
        let tenant = &port.budget.entities;
        let shared = async {
            let is_own = |other: &AgentPort| Arc::ptr_eq(&other.budget.entities, tenant);
            let of_tenant = tenant.shared.take(weight, || self.reclaim(is_own)).await;
            let of_node = self.shared.take(1, || self.reclaim(|_| true)).await;
            let number = self.next_holder.fetch_add(1, Ordering::Relaxed);
            self.holders().insert(number, Arc::clone(port));
            (0, of_tenant, Some((number, of_node)))
        };
        let reserved = async {
            let mut called = entity.called_at_depth.subscribe();
            loop {
                let depth = callers.max(*called.borrow_and_update()).min(CALLERS_MAX);
                let taken = async {
                    match depth.checked_sub(1).and_then(|at| tenant.reserved.get(at)) {
                        Some(permits) => permits.take(weight, || {}).await,
                        None => pending().await,
                    }
                };
                tokio::select! {
                    permit = taken => return (depth, permit, None),
                    _deeper = called.changed() => {}
                }
            }
        };
        let (depth, of_tenant, shared) = tokio::select! {
            biased;
            taken = shared => taken,
            taken = reserved => taken,
        };
        entity.instance_depth.store(depth, Ordering::Relaxed);
        InstancePermit {
            pool: Arc::clone(self),
            _of_tenant: of_tenant,
            shared,
        }
    }
}

impl ActiveEntity {
    /// Makes a call of this entity deeper than its own permit, by repeating the last of the `callers`. It may have got that permit for a
    /// call that waits behind its current message.
    pub(crate) fn deepen(&self, callers: &mut Vec<Address>) {
        let depth = CALLERS_MAX.min(self.instance_depth.load(Ordering::Relaxed) + 1);
        if let Some(own) = callers.last().filter(|_| callers.len() < depth).cloned() {
            callers.resize(depth, own);
        }
    }

    /// Lets the messages before this one use reserved permits, if it is a call.
    pub(crate) fn note_call(&self, request: &Envelope) {
        let depth = request.callers.len();
        self.called_at_depth.send_if_modified(|known| {
            let is_deeper = depth > *known;
            *known = depth.max(*known);
            is_deeper
        });
    }
}
