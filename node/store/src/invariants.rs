//! Assertions that run in every build, where rows are written and read.
//!
//! A broken invariant is a fault of Caxton, never the result of what a tenant or a peer has sent: that stays an error of its operation.
//! It does not panic, because the other ledgers of the node are sound. Instead nothing of the open entry is stored:
//!
//! - The leader of a partition ends its leadership, and loads its agents again from the committed rows.
//! - The ledger of the node refuses writes for a moment, and then continues from its committed rows.
//! - A replica is replaced by the rows of its leader.
//!
//! Each is logged and counted, and the count raises an alert.

use std::sync::atomic::{AtomicU64, Ordering};

static BROKEN: AtomicU64 = AtomicU64::new(0);

/// The text of the log line.
pub const LOG_MESSAGE: &str = "an invariant of the store is broken: please report this fault";

/// An invariant that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an invariant of the store is broken: {0}")]
pub struct BrokenInvariant(&'static str);

/// Asserts an invariant, whose text says what must hold.
///
/// # Errors
/// It does not hold. The caller MUST store nothing that depends on it.
pub fn require(holds: bool, invariant: &'static str) -> Result<(), BrokenInvariant> {
    if holds {
        return Ok(());
    }
    BROKEN.fetch_add(1, Ordering::Relaxed);
    tracing::error!(invariant, "{LOG_MESSAGE}");
    Err(BrokenInvariant(invariant))
}

/// How often an invariant was broken in this process.
#[must_use]
pub fn broken_count() -> u64 {
    BROKEN.load(Ordering::Relaxed)
}
