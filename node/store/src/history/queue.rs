//! Queue of agents' log lines for the writer, and the number of records that are not on the disk.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use caxton_api::types::LogLine;
use caxton_capabilities::{AgentId, TenantId};

/// Maximum number of waiting lines. Each program may write 20 lines per second by default.
const LINES_MAX: usize = 4_096;
/// Waiting lines that each tenant may have even when others have filled the queue: 640 a second.
const TENANT_LINES_MIN: usize = 64;

/// Lines by tenant, each in order.
pub(super) type Lines = BTreeMap<TenantId, Vec<(AgentId, LogLine)>>;

/// Log lines that wait for the writer. Adding one never blocks: a full queue drops and counts it.
#[derive(Debug, Default)]
pub struct Queue {
    open: AtomicBool,
    /// With their number.
    lines: Mutex<(Lines, usize)>,
    hops_lost: AtomicU64,
    lines_lost: AtomicU64,
}

impl Queue {
    /// Accepts lines from now on, because a writer runs.
    pub(super) fn open(&self) {
        self.open.store(true, Ordering::Release);
    }

    /// Accepts no more lines.
    pub(super) fn close(&self) {
        self.open.store(false, Ordering::Release);
    }

    /// Adds a line of an agent's log.
    pub(crate) fn line(&self, tenant: &TenantId, agent: AgentId, line: &LogLine) {
        if !self.open.load(Ordering::Acquire) {
            return;
        }
        let (lines, count) = &mut *self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let own = lines.entry(tenant.clone()).or_default();
        if *count < LINES_MAX || own.len() < TENANT_LINES_MIN {
            own.push((agent, line.clone()));
            *count += 1;
        } else {
            self.lines_lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Removes and returns the waiting lines.
    pub(super) fn take(&self) -> Lines {
        std::mem::take(&mut *self.lines.lock().unwrap_or_else(PoisonError::into_inner)).0
    }

    /// Counts hops and lines that were not written to the disk.
    pub(super) fn lost(&self, hops: u64, lines: u64) {
        self.hops_lost.fetch_add(hops, Ordering::Relaxed);
        self.lines_lost.fetch_add(lines, Ordering::Relaxed);
    }

    /// Hops and lines that are only in memory, because there were too many or the disk failed.
    pub fn losses(&self) -> (u64, u64) {
        (
            self.hops_lost.load(Ordering::Relaxed),
            self.lines_lost.load(Ordering::Relaxed),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_lines() {
        let [bank, noisy]: [TenantId; 2] = ["bank", "noisy"].map(|name| name.parse().unwrap());
        let queue = Queue::default();
        let agent = AgentId::from_uuid(uuid::Uuid::from_u128(1));
        let line = LogLine {
            sequence: 1,
            at: String::new(),
            level: "info".into(),
            text: "x".into(),
            message: None,
            trace: None,
            agent: None,
            entity: None,
        };
        queue.line(&noisy, agent, &line);
        assert!(queue.take().is_empty(), "there is no writer");
        queue.open();
        for _ in 0..LINES_MAX + 7 {
            queue.line(&noisy, agent, &line);
        }
        queue.line(&bank, agent, &line);
        assert_eq!(queue.losses(), (0, 7));
        assert!(queue.take().values().map(Vec::len).eq([1, LINES_MAX]));
        assert!(queue.take().is_empty());
    }
}
