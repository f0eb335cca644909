//! Evicts the instance of an idle agent. Its actor stays, with its conversations and timers, and starts a new instance for the next
//! message. Entities leave with their actors instead (`entity.rs`).
//!
//! A reaction only sets a flag, and the gateway's tick turns that into a time. So no message reads the clock for this, and an eviction
//! is up to two ticks late.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::{actor::AgentState, message::AgentMessage};
use crate::gateway::AgentPort;

/// When the instance of an agent was last used.
#[derive(Debug, Default)]
pub(crate) struct Idle {
    /// Whether it was used since the last tick.
    was_used: AtomicBool,
    /// The first tick after its last use; `None` once its eviction is requested.
    since: Mutex<Option<Instant>>,
}

impl Idle {
    /// Begins the idle time again.
    pub(super) fn note_use(&self) {
        // Senders read the port, so its cache lines are not written for each message.
        if !self.was_used.load(Ordering::Relaxed) {
            self.was_used.store(true, Ordering::Relaxed);
        }
    }

    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn was_used_after_request(&self) -> bool {
        let since = self.since();
        since.is_some() || self.was_used.load(Ordering::Relaxed)
    }
}

impl AgentPort {
    /// Requests the eviction of the agent's instance, once, if its idle time is over. Called at each tick.
    pub(crate) fn evict_if_idle(&self, now: Instant) {
        let mut since = self.idle.since();
        if self.idle.was_used.swap(false, Ordering::Relaxed) {
            *since = Some(now);
        }
        let is_over = |since: &mut Instant| {
            let version = self.version();
            let idle_ms = version.idle_after_ms.filter(|_| !version.is_remote());
            idle_ms.is_some_and(|ms| now.duration_since(*since) >= Duration::from_millis(ms))
        };
        if since.take_if(is_over).is_some() {
            // The next actor begins the idle time again.
            let _ended = self.mailbox.send_unmetered(AgentMessage::Evict);
        }
    }
}

impl AgentState {
    /// Ends the instance, unless the request has waited behind a reaction.
    pub(super) fn evict_instance(&mut self) {
        // A canary gets fewer messages, so more of its latencies would include a start. Its end begins the idle time again.
        if self.canary.is_some() || self.arguments.port.idle.was_used_after_request() {
            return;
        }
        // Otherwise deployments and entities could fill the sandbox before the next message.
        if let Some(instance) = self.instance.take() {
            self.slot = instance.into_slot();
        }
        self.end_instances();
    }
}
