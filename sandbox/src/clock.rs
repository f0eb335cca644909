//! Measures the processor time of reactions.
//!
//! It uses real time, not the runtime's: a program uses processor time even if a test pauses tokio's
//! clock. The first poll, which is the only one of most reactions, is timed by the monotonic clock (25 ns to read); later ones
//! by the thread's processor clock, which stands still while the thread waits for a core.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

#[expect(
    clippy::disallowed_methods,
    reason = "a program's deadline is real time, whichever runtime polls it"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The clock of file times.
#[expect(
    clippy::disallowed_methods,
    reason = "only compared with times of files, which the system takes from the same clock"
)]
pub(crate) fn wall() -> SystemTime {
    SystemTime::now()
}

/// The first poll ends at the first interruption. What it takes beyond this may be time in which its thread waited for a core.
const FIRST_POLL_NANOS: u64 = 1_000_000;

/// Processor time of the running reaction. Written by the thread that polls it, and read by the same thread
/// in the program's epoch callback; the atomics only satisfy `Sync`.
#[derive(Debug)]
pub(crate) struct PollClock {
    origin: Instant,
    spent: AtomicU64,
    poll_from: AtomicU64,
    /// Whether the first poll is still to come: it began with the reaction.
    is_new: AtomicBool,
    slow: AtomicBool,
    /// The length of the first poll, once the thread's clock is used.
    first: AtomicU64,
    /// When the current wait for a reply began; 0 if there is none.
    wait_from: AtomicU64,
    /// The length of the waits that have ended.
    waited: AtomicU64,
}

impl PollClock {
    pub(crate) fn new() -> Self {
        Self {
            origin: now(),
            spent: AtomicU64::new(0),
            poll_from: AtomicU64::new(0),
            is_new: AtomicBool::new(false),
            slow: AtomicBool::new(false),
            first: AtomicU64::new(0),
            wait_from: AtomicU64::new(0),
            waited: AtomicU64::new(0),
        }
    }

    /// Starts a new reaction, which is polled at once.
    pub(crate) fn reset(&self, now: Instant) {
        self.spent.store(0, Relaxed);
        self.slow.store(false, Relaxed);
        self.poll_from.store(self.since_origin(now), Relaxed);
        self.is_new.store(true, Relaxed);
        self.waited.store(0, Relaxed);
    }

    pub(crate) fn wait_begins(&self) {
        self.wait_from
            .store(self.since_origin(now()).max(1), Relaxed);
    }

    /// Returns the length of this wait.
    pub(crate) fn wait_ends(&self) -> Duration {
        let nanos = self.waiting_nanos();
        self.waited.fetch_add(nanos, Relaxed);
        self.wait_from.store(0, Relaxed);
        Duration::from_nanos(nanos)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.wait_from.load(Relaxed) != 0
    }

    /// How long the reaction has waited for replies so far.
    pub(crate) fn waited(&self) -> Duration {
        Duration::from_nanos(self.waiting_nanos() + self.waited.load(Relaxed))
    }

    fn waiting_nanos(&self) -> u64 {
        match self.wait_from.load(Relaxed) {
            0 => 0,
            from => self.since_origin(now()).saturating_sub(from),
        }
    }

    /// Switches to the thread's processor clock. Must not be called within a poll.
    pub(crate) fn use_thread_clock(&self) {
        if !self.slow.swap(true, Relaxed) {
            self.first.store(self.spent.load(Relaxed), Relaxed);
        }
    }

    pub(crate) fn poll_begins(&self) {
        if self.is_new.load(Relaxed) {
            self.is_new.store(false, Relaxed);
        } else {
            self.poll_from.store(self.read(), Relaxed);
        }
    }

    /// Ends the poll. Returns the reaction's processor time so far.
    pub(crate) fn poll_ends(&self) -> Duration {
        let spent = self.nanos();
        self.spent.store(spent, Relaxed);
        Duration::from_nanos(spent)
    }

    /// The reaction's processor time so far, within a poll.
    #[cfg(test)]
    pub(crate) fn in_poll(&self) -> Duration {
        Duration::from_nanos(self.nanos())
    }

    /// The processor time that counts against the reaction's limits so far, within a poll. A busy machine does not add to it.
    pub(crate) fn charged(&self) -> Duration {
        let all = self.nanos();
        let first = if self.slow.load(Relaxed) {
            self.first.load(Relaxed)
        } else {
            all
        };
        Duration::from_nanos(all - first.saturating_sub(FIRST_POLL_NANOS))
    }

    /// Processor time of all polls that have ended.
    pub(crate) fn spent(&self) -> Duration {
        Duration::from_nanos(self.spent.load(Relaxed))
    }

    fn nanos(&self) -> u64 {
        let poll = self.read().saturating_sub(self.poll_from.load(Relaxed));
        self.spent.load(Relaxed).saturating_add(poll)
    }

    fn read(&self) -> u64 {
        if self.slow.load(Relaxed) {
            let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
            let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
            let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
            return seconds.saturating_mul(1_000_000_000).saturating_add(nanos);
        }
        self.since_origin(now())
    }

    fn since_origin(&self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.origin);
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_poll_that_has_waited_for_a_core_is_charged_one_interruption() {
        let wait = Duration::from_secs(10);
        let clock = PollClock {
            origin: now().checked_sub(wait).unwrap(),
            ..PollClock::new()
        };
        clock.reset(clock.origin);
        clock.poll_begins();
        assert_eq!(clock.charged(), Duration::from_millis(1));
        assert!(clock.poll_ends() >= wait);

        for _ in 0..2 {
            clock.use_thread_clock();
            clock.poll_begins();
            let begun = clock.in_poll();
            while clock.in_poll() < begun + Duration::from_millis(2) {}
            clock.poll_ends();
        }
        clock.poll_begins();
        let charged = clock.charged();
        assert!((Duration::from_millis(5)..wait).contains(&charged));
    }
}
