//! When a leader compares its agents with their entries. A comparison reads all agents, so a large partition postpones it. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// What each agent adds to the time between two comparisons, and the longest time.
const PAUSE_PER_AGENT: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Now,
    /// Also if nothing changes any more.
    Later,
    AfterChange,
}

/// The last complete comparison.
pub(super) struct LastComparison<T> {
    entries: T,
    next: Instant,
}

impl<T: PartialEq> LastComparison<T> {
    pub(super) fn new(entries: T, agents: usize, now: Instant) -> Self {
        let pause = PAUSE_PER_AGENT.saturating_mul(u32::try_from(agents).unwrap_or(u32::MAX));
        let next = now + pause.min(PAUSE_MAX);
        Self { entries, next }
    }

    /// A staged agent runs only after a comparison, so none is postponed while there is one.
    pub(super) fn due(&self, entries: &T, now: Instant, has_staged: impl FnOnce() -> bool) -> Due {
        if *entries == self.entries {
            Due::AfterChange
        } else if now >= self.next || has_staged() {
            Due::Now
        } else {
            Due::Later
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_entries_are_compared_within_30_s_and_at_once_for_a_staged_agent() {
        let begun = Instant::now();
        for (agents, entries, seconds, has_staged, expected) in [
            (50, "same", 60, true, Due::AfterChange),
            (50, "changed", 1, false, Due::Now),
            (100_000, "changed", 29, false, Due::Later),
            (100_000, "changed", 30, false, Due::Now),
            (100_000, "changed", 0, true, Due::Now),
        ] {
            let now = begun + Duration::from_secs(seconds);
            let due = LastComparison::new("same", agents, begun).due(&entries, now, || has_staged);
            assert_eq!(due, expected, "{agents} agents after {seconds} s");
        }
    }
}
