//! Back pressure between agents. The messages of a committed reaction always wait for their receiver. So that they do not fill the disk,
//! a sender that has added to a full queue begins no further reaction until that queue has room, and its clients are refused meanwhile.
//!
//! ```text
//!   client ──429── A (paused, depth 2) ──▶ full queue ──▶ B (paused, depth 1) ──▶ full queue ──▶ C (slow, depth 0)
//! ```
//!
//! Agents that wait for each other must not both pause. Each actor has a *depth*: 0 unless it waits for another agent. A paused sender
//! has the depth of its receiver and one, which a refusal carries between nodes. In a cycle the depths grow without end, as the
//! distances of a routing protocol do, so [`DEPTH_MAX`] shows the cycle, and the sender goes on. An agent that waits for the reply to
//! a call has the depth 1. A call closes a cycle without a queue, so a sender that was called does not wait for a waiting receiver.
//!
//! The price: a sender in a cycle is limited only by the storage of its tenant.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    time::Duration,
};

use caxton_capabilities::{Address, AgentId};
use tokio::time::Instant;

use super::{AgentPort, Gateway, Home, Prepared, backlog};
use crate::ports::{Desired, remote::is_outbox};

/// The depth that counts as a cycle. A longer chain of paused agents is rare, and each step can take a second between nodes.
pub(super) const DEPTH_MAX: u8 = 8;

/// How long a sender goes on after it has found a cycle. Then it looks again: its receiver may have been stopped since.
const CYCLE_EXEMPT_FOR: Duration = Duration::from_secs(30);

/// A mailbox or outbox that has too many messages.
#[derive(Clone, Debug)]
struct FullQueue {
    id: AgentId,
    receiver: Address,
    /// Set when its receiver was found to wait for the sender.
    exempt_until: Option<Instant>,
}

/// What the port of a sender knows of its receivers.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    full: Mutex<Option<FullQueue>>,
    /// Whether `full` has a queue, for each message without the lock.
    is_ahead: AtomicBool,
    /// 0 unless the actor is paused.
    depth: AtomicU8,
    /// Whether a call may be among the messages that wait for it.
    is_called: AtomicBool,
}

impl Pressure {
    fn full(&self) -> MutexGuard<'_, Option<FullQueue>> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The queue that the sender has filled, unless it has room again.
    fn still_full(&self, home: &Home) -> Option<FullQueue> {
        if !self.is_ahead.load(Ordering::Acquire) {
            return None;
        }
        let mut full = self.full();
        full.take_if(|queue| !home.is_full(queue.id));
        self.is_ahead.store(full.is_some(), Ordering::Release);
        full.clone()
    }

    pub(crate) fn set_called(&self, is_called: bool) {
        // Set after each message. A write would take the line from the caches of the senders.
        if self.is_called.load(Ordering::Relaxed) != is_called {
            self.is_called.store(is_called, Ordering::Relaxed);
        }
    }

    /// The actor is no longer paused.
    pub(crate) fn resume(&self) {
        self.depth.store(0, Ordering::Relaxed);
    }
}

impl Home {
    /// Whether a mailbox or outbox has too many messages. One that cannot be read pauses no sender: its next commit fails.
    pub(super) fn is_full(&self, queue: AgentId) -> bool {
        let size = self.ledger().queue_size(queue);
        size.is_ok_and(|size| backlog::is_full(size, self.queue_max))
    }
}

impl AgentPort {
    /// Notes the first full queue among those to which a reaction adds.
    pub(crate) fn note_sent(&self, sent: &[Prepared]) {
        let mut last = None;
        for (id, receiver) in sent.iter().filter_map(Prepared::queue) {
            if last.replace(id) == Some(id) || *receiver == self.address || !self.home.is_full(id) {
                continue;
            }
            // An entity may send only once, so all in its shard wait for an agent. For another entity only the sender waits: otherwise
            // the stuck entity of one user would hold up other users.
            let sender = if receiver.entity.is_none() {
                self.unit()
            } else {
                self
            };
            sender.pressure.full().get_or_insert_with(|| FullQueue {
                id,
                receiver: receiver.clone(),
                exempt_until: None,
            });
            sender.pressure.is_ahead.store(true, Ordering::Release);
            return;
        }
    }

    /// The full queue, and the pressure that has it: its own, or that of its shard.
    fn full_queue(&self) -> Option<(&Pressure, FullQueue)> {
        let mut both = [&self.pressure, &self.unit().pressure].into_iter();
        both.find_map(|pressure| Some((pressure, pressure.still_full(&self.home)?)))
    }

    /// The receiver for which too many of its messages wait.
    pub(crate) fn ahead_of(&self) -> Option<Address> {
        Some(self.full_queue()?.1.receiver)
    }
}

impl Gateway {
    /// The depth of an agent or entity of this node.
    pub(super) fn depth_of(&self, receiver: &Address) -> u8 {
        let is_stopped = |unit: std::sync::Arc<AgentPort>| unit.desired() == Desired::Stopped;
        if self.holds(receiver) || self.routes().get(receiver).is_some_and(is_stopped) {
            return 0;
        }
        // Paused senders may have the room that this entity needs.
        let Some(port) = self.routes().actor(receiver) else {
            return DEPTH_MAX;
        };
        let awaits_reply = port.awaiting.receiver().is_some() || port.offline.messages() > 0;
        (port.pressure.depth.load(Ordering::Relaxed)).max(awaits_reply.into())
    }

    /// Whether an actor must wait before its next reaction. It MUST ask again, and call [`Pressure::resume`] when it goes on.
    pub(crate) fn must_pause(&self, port: &AgentPort) -> bool {
        let Some((pressure, queue)) = port.full_queue() else {
            return false;
        };
        let now = Instant::now();
        if queue.exempt_until.is_some_and(|until| now < until) {
            return false;
        }
        let depth = if is_outbox(queue.id) {
            port.home.outboxes.depth_behind(queue.id)
        } else {
            self.depth_of(&queue.receiver)
        };
        let is_called = port.pressure.is_called.load(Ordering::Relaxed);
        if depth >= DEPTH_MAX || (depth > 0 && is_called) {
            if let Some(queue) = &mut *pressure.full() {
                queue.exempt_until = Some(now + CYCLE_EXEMPT_FOR);
            }
            return false;
        }
        port.pressure.depth.store(depth + 1, Ordering::Relaxed);
        true
    }
}
