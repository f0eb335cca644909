//! Counts the events in the audit log's queue, and those that were dropped.
//!
//! A caller that waits for its event is refused when the queue is full. So events that nobody waits for may use only a
//! part of the queue, and denials, which strangers and programs can cause in any number, half of that part.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use caxton_audit::{Ending, Event};

/// Queued events that nobody waits for: a quarter of the queue.
const UNDER_WAY_MAX: usize = 1_024;
/// Denials and failures among them.
const REFUSALS_MAX: usize = UNDER_WAY_MAX / 2;

/// Numbers of queued and dropped events.
#[derive(Debug, Default)]
pub(super) struct PendingEvents {
    under_way: AtomicUsize,
    missing: AtomicU64,
    /// Calls that wait until their event is on disk.
    awaited: AtomicUsize,
    has_failed: AtomicBool,
}

/// A call that waits for the log. It is counted until this is dropped.
#[derive(Debug)]
pub(super) struct Awaited<'a>(&'a PendingEvents);

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.awaited.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PendingEvents {
    /// Reserves room for an event that nobody waits for. If there is none, the event is counted as missing.
    pub(super) fn enter(&self, event: &Event) -> bool {
        let most = match event.outcome.result {
            Ending::Success => UNDER_WAY_MAX,
            Ending::Denied | Ending::Failure => REFUSALS_MAX,
        };
        let has_room = self.under_way.fetch_add(1, Ordering::Relaxed) < most;
        if !has_room {
            self.release();
            self.missed(event);
        }
        has_room
    }

    /// Counts a call that waits for its event.
    pub(super) fn wait(&self) -> Awaited<'_> {
        self.awaited.fetch_add(1, Ordering::Relaxed);
        Awaited(self)
    }

    /// Events in the queue.
    pub(super) fn queued(&self) -> usize {
        let awaited = self.awaited.load(Ordering::Relaxed);
        awaited.saturating_add(self.under_way.load(Ordering::Relaxed))
    }

    /// Stores whether the last events could not be written.
    pub(super) fn set_failed(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::Relaxed);
    }

    /// Whether the last events could not be written.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Releases the room of an event.
    pub(super) fn release(&self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }

    /// Counts a dropped event. Only the first of a series is logged.
    pub(super) fn missed(&self, event: &Event) {
        if self.missing.fetch_add(1, Ordering::Relaxed) == 0 {
            let kind = event.event_type.as_str();
            tracing::error!(
                kind,
                "the audit log's queue is full: an event was dropped and counted"
            );
        }
    }

    /// Adds events that were not written.
    pub(super) fn add_missing(&self, events: u64) {
        self.missing.fetch_add(events, Ordering::Relaxed);
    }

    /// Returns the number of missing events and resets it.
    pub(super) fn take_missing(&self) -> u64 {
        self.missing.swap(0, Ordering::Relaxed)
    }
}
