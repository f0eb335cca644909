//! The messages that an agent handled recently: their number, latency and processor time.
//!
//! Two windows of the wall clock take turns, so a reader sees the current window and the one before it. A message at the
//! turn of a window can be missing.

use std::{
    collections::BTreeMap,
    sync::{
        OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

/// Long enough for a percentile, short enough to follow a change.
const WINDOW_S: u64 = 5;
/// Four for each doubling, up to 134 s: under 1 KiB for each agent that has handled a message.
pub(crate) const BUCKETS: usize = 104;

#[derive(Debug)]
struct Window {
    number: AtomicU64,
    cpu_us: AtomicU64,
    failures: AtomicU32,
    counts: [AtomicU32; BUCKETS],
}

impl Default for Window {
    fn default() -> Self {
        Self {
            number: AtomicU64::new(0),
            cpu_us: AtomicU64::new(0),
            failures: AtomicU32::new(0),
            counts: std::array::from_fn(|_| AtomicU32::new(0)),
        }
    }
}

/// The recent messages of one agent.
#[derive(Debug, Default)]
pub struct RecentMessages(OnceLock<Box<[Window; 2]>>);

/// What an agent did in a period that ends now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentWork {
    /// The length of the period.
    pub period: Duration,
    /// Processor time.
    pub cpu: Duration,
    /// Messages whose reaction failed; they are also in `latencies`.
    pub failures: u32,
    /// Numbers of messages, by the microseconds within which they were handled.
    pub latencies: BTreeMap<u64, u64>,
}

impl RecentMessages {
    /// Counts a message whose reaction failed.
    pub(crate) fn add_failure(&self, now: SystemTime, latency: Duration) {
        self.add(now, latency);
        self.window(now).failures.fetch_add(1, Relaxed);
    }

    /// The window for this time, emptied if it has older messages.
    fn window(&self, now: SystemTime) -> &Window {
        let number = since_epoch(now).as_secs() / WINDOW_S;
        let [even, odd] = &**self.0.get_or_init(Box::default);
        let window = if number.is_multiple_of(2) { even } else { odd };
        if window.number.load(Relaxed) != number {
            for count in &window.counts {
                count.store(0, Relaxed);
            }
            window.cpu_us.store(0, Relaxed);
            window.failures.store(0, Relaxed);
            window.number.store(number, Relaxed);
        }
        window
    }

    /// Counts the processor time of a reaction, however it has ended.
    pub(crate) fn add_cpu(&self, now: SystemTime, cpu: Duration) {
        self.window(now).cpu_us.fetch_add(micros(cpu), Relaxed);
    }

    /// Counts a handled message.
    pub(crate) fn add(&self, now: SystemTime, latency: Duration) {
        let window = self.window(now);
        let count = window.counts.get(bucket(micros(latency)));
        if let Some(count) = count.or(window.counts.last()) {
            count.fetch_add(1, Relaxed);
        }
    }

    /// The work of the last 5 to 10 seconds.
    #[must_use]
    pub fn read(&self, now: SystemTime) -> RecentWork {
        let now = since_epoch(now);
        let current = now.as_secs() / WINDOW_S;
        let previous = current.saturating_sub(1);
        let mut work = RecentWork {
            period: now.saturating_sub(Duration::from_secs(previous * WINDOW_S)),
            ..RecentWork::default()
        };
        let windows = self.0.get().into_iter().flat_map(|both| both.iter());
        let is_recent =
            |window: &&Window| (previous..=current).contains(&window.number.load(Relaxed));
        for window in windows.filter(is_recent) {
            work.cpu += Duration::from_micros(window.cpu_us.load(Relaxed));
            work.failures = work.failures.saturating_add(window.failures.load(Relaxed));
            for (bucket, count) in (0..).zip(&window.counts) {
                if let count @ 1.. = count.load(Relaxed) {
                    *work.latencies.entry(upper_bound(bucket)).or_default() += u64::from(count);
                }
            }
        }
        work
    }
}

fn since_epoch(now: SystemTime) -> Duration {
    now.duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The bucket of a latency: its exponent, and its three highest bits.
pub(crate) fn bucket(us: u64) -> usize {
    let shift = us.checked_ilog2().unwrap_or(0).saturating_sub(2);
    usize::try_from(u64::from(shift) * 4 + (us >> shift)).unwrap_or(usize::MAX)
}

/// The longest latency in a bucket.
pub(crate) fn upper_bound(bucket: u64) -> u64 {
    let shift = (bucket / 4).saturating_sub(1);
    ((bucket - shift * 4 + 1) << shift) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
    }

    #[test]
    fn buckets_overstate_a_latency_by_at_most_a_quarter() {
        for us in (0..5_000).chain([1 << 20, 60_000_000, (1 << 27) - 1]) {
            assert!(bucket(us) < BUCKETS, "{us}");
            let bound = upper_bound(u64::try_from(bucket(us)).unwrap());
            assert!(us <= bound && bound <= us + us / 4, "{us}: {bound}");
        }
    }

    #[test]
    fn work_is_forgotten_after_two_windows() {
        let recent = RecentMessages::default();
        let (latency, cpu) = (Duration::from_micros(7), Duration::from_millis(1));
        let add = |now, latency| {
            recent.add(now, latency);
            recent.add_cpu(now, cpu);
        };
        add(at(1), latency);
        add(at(6), latency);
        add(at(6), Duration::MAX);
        let work = recent.read(at(8));
        assert_eq!((work.period, work.cpu), (Duration::from_secs(8), cpu * 3));
        assert_eq!(work.latencies, [(7, 2), ((1 << 27) - 1, 1)].into());
        assert_eq!(recent.read(at(10)).cpu, cpu * 2);
        assert!(recent.read(at(15)).latencies.is_empty());
        add(at(21), latency);
        assert_eq!(recent.read(at(22)).latencies, [(7, 1)].into());
    }

    #[test]
    fn failures_count_as_work_until_they_are_old() {
        let recent = RecentMessages::default();
        recent.add_failure(at(1), Duration::from_micros(7));
        let work = recent.read(at(8));
        assert_eq!((work.failures, work.latencies), (1, [(7, 1)].into()));
        recent.add(at(11), Duration::ZERO);
        assert_eq!(recent.read(at(12)).failures, 0);
    }
}
