//! Measures the data folder for the health checks: the size of the audit log, and the growth of everything else.
//!
//! Growth is that of the node's own files, not the loss of free space, which other programs on the disk would distort.

use std::{
    collections::VecDeque,
    fs,
    path::Path,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use caxton_cluster::checks::DiskUsage;
use caxton_environment::disk::space;

use crate::app::App;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The time between two walks through the whole data folder.
const SAMPLE_EVERY: Duration = Duration::from_secs(10 * 60);
/// The store grows in large steps, so a shorter time says nothing.
const SPAN_MIN: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Default)]
pub(crate) struct DiskMeter {
    state: Mutex<State>,
    /// For each message, without the lock.
    is_audit_full: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    usage: DiskUsage,
    sizes: Sizes,
}

/// The sizes of a folder in the last day, each with the uptime at which it had them.
#[derive(Debug, Default)]
struct Sizes(VecDeque<(Duration, u64)>);

impl Sizes {
    fn is_due(&self, uptime: Duration) -> bool {
        uptime >= self.0.back().map_or(Duration::ZERO, |(at, _)| *at) + SAMPLE_EVERY
    }

    fn add(&mut self, uptime: Duration, bytes: u64) {
        self.0.retain(|(at, _)| *at + DAY >= uptime);
        self.0.push_back((uptime, bytes));
    }

    fn daily_growth(&self) -> u64 {
        let Some(((since, before), (until, after))) = self.0.front().zip(self.0.back()) else {
            return 0;
        };
        let span = until.saturating_sub(*since);
        if span < SPAN_MIN {
            return 0;
        }
        after.saturating_sub(*before).saturating_mul(DAY.as_secs()) / span.as_secs()
    }
}

impl DiskMeter {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Measures again. Blocks.
    pub(crate) fn measure(&self, app: &App, uptime: Duration) {
        let audit_bytes = folder_bytes(app.audit.folder());
        let half_of_disk = || space(app.audit.folder()).map(|disk| disk.size / 2);
        let audit_bytes_max = app.config.audit_bytes_max.or_else(half_of_disk);
        let is_due = self.state().sizes.is_due(uptime);
        let all_bytes = is_due.then(|| folder_bytes(Path::new(&app.about.data)));
        let audit_month_bytes = app.audit.month_bytes();
        let mut state = self.state();
        if let Some(all_bytes) = all_bytes {
            state
                .sizes
                .add(uptime, all_bytes.saturating_sub(audit_bytes));
        }
        state.usage = DiskUsage {
            audit_bytes,
            audit_bytes_max: audit_bytes_max.unwrap_or(0),
            audit_month_bytes,
            other_daily_bytes: state.sizes.daily_growth(),
        };
        let is_full = state.usage.is_audit_full();
        self.is_audit_full.store(is_full, Ordering::Relaxed);
    }

    /// The last measurement.
    pub(crate) fn usage(&self) -> DiskUsage {
        self.state().usage
    }

    /// Whether the audit log had used its share of the disk at the last measurement.
    pub(crate) fn is_audit_full(&self) -> bool {
        self.is_audit_full.load(Ordering::Relaxed)
    }
}

/// The length of all files below a folder. Links are not followed, and what vanishes meanwhile counts as empty.
fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => folder_bytes(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    });
    bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_that_of_the_last_day_once_an_hour_is_known() {
        let mut sizes = Sizes::default();
        let mut at = |hours: u32, bytes| {
            sizes.add(SPAN_MIN * hours, bytes);
            sizes.daily_growth()
        };
        assert_eq!(at(1, 1_000), 0);
        assert_eq!(at(2, 1_100), 2_400);
        assert_eq!(at(25, 1_100), 100);
        assert_eq!(at(26, 1_100), 0, "the step is older than a day");
        assert_eq!(at(27, 500), 0, "the folder has shrunk");
    }
}
