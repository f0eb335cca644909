//! How much disk space the audit log will take in the next month. Pure.

use std::{collections::VecDeque, time::Duration};

/// Disk space of an event in a compressed segment, with its 64 bytes in the tree.
const EVENT_DISK_BYTES: u64 = 110;
/// The rate is that of this time.
const WINDOW: Duration = Duration::from_secs(600);
/// A shorter burst after the start counts as spread over this time.
const WINDOW_MIN: Duration = Duration::from_secs(60);
const SAMPLE_EVERY: Duration = Duration::from_secs(10);
const DAY_S: u64 = 24 * 60 * 60;

/// Recent sizes of the log, each with the uptime at which it had them.
#[derive(Debug)]
pub(super) struct Growth {
    sizes: VecDeque<(Duration, u64)>,
    retention_days: u64,
}

impl Growth {
    pub(super) fn new(size: u64, retention_days: u32) -> Self {
        Self {
            sizes: [(Duration::ZERO, size)].into(),
            retention_days: retention_days.into(),
        }
    }

    /// The bytes that 30 days at the current rate add to a log with these lines, less those that retention frees.
    pub(super) fn month_bytes(&mut self, uptime: Duration, deleted: u64, size: u64) -> u64 {
        while self
            .sizes
            .get(1)
            .is_some_and(|(at, _)| *at + WINDOW <= uptime)
        {
            self.sizes.pop_front();
        }
        let (since, before) = self.sizes.front().copied().unwrap_or((uptime, size));
        if self
            .sizes
            .back()
            .is_none_or(|(at, _)| *at + SAMPLE_EVERY <= uptime)
        {
            self.sizes.push_back((uptime, size));
        }
        let seconds = uptime.saturating_sub(since).max(WINDOW_MIN).as_secs();
        let daily = size.saturating_sub(before) * DAY_S / seconds;
        // A segment is deleted up to two days after the time of its first line.
        let until_steady =
            (daily * (self.retention_days + 2)).saturating_sub(size.saturating_sub(deleted));
        (daily * 30).min(until_steady) * EVENT_DISK_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_follows_the_rate_until_retention_bounds_it() {
        let day = 1_000 * DAY_S;
        let check = |retention, held: u64, expected_days: u64| {
            let mut growth = Growth::new(held - 100_000, retention);
            let bytes = growth.month_bytes(Duration::from_secs(100), 0, held);
            assert_eq!(bytes, expected_days * day * EVENT_DISK_BYTES);
        };
        check(365, day, 30);
        check(7, day, 8);
        check(7, 9 * day, 0);
    }

    #[test]
    fn burst_is_forgotten_after_ten_minutes() {
        let mut growth = Growth::new(0, 365);
        let mut at = |seconds| growth.month_bytes(Duration::from_secs(seconds), 0, 50_000);
        assert!(at(10) > at(300));
        assert_eq!(at(610), 0);
    }
}
