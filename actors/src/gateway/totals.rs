//! Counts of rare events for the node's metrics. What happens with each message is counted in the traces, whose counters the cores do
//! not share.

use std::sync::atomic::AtomicU64;

/// Events on this node since its start.
#[derive(Debug, Default)]
pub struct Totals {
    /// Calls that returned an error to their program.
    pub calls_failed: AtomicU64,
    /// Timers and occurrences of schedules that fired.
    pub timers_fired: AtomicU64,
    /// Canaries that the node rolled back.
    pub canaries_rolled_back: AtomicU64,
}
