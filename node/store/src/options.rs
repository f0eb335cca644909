//! Limits of a store.

use std::time::Duration;

use super::{arrivals::ARRIVALS_MAX, transaction::Bounds};

/// Limits of a store, which bound its disk space and memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Size of one agent's keys and values, in bytes.
    pub kv_bytes_max: u64,
    /// How long the id of a settled message is remembered, and an idempotency key with its reply.
    pub tombstone_window: Duration,
    /// Maximum number of such ids, at about 60 bytes of disk each. Idempotency keys do not count.
    pub tombstones_max: u64,
    /// Page cache of the database.
    pub cache_bytes: usize,
    /// A database of at most this size is verified completely whenever it is opened: about four seconds for 1 GiB.
    /// If a larger one was closed properly, each page is verified when it is read.
    pub verified_bytes_max: u64,
}

impl Default for Options {
    /// 256 MiB per agent, ids of a day up to a million, 24 MiB of memory, and half a second of verification.
    fn default() -> Self {
        Self {
            kv_bytes_max: 256 << 20,
            tombstone_window: Duration::from_secs(24 * 60 * 60),
            tombstones_max: 1_000_000,
            cache_bytes: 24 << 20,
            verified_bytes_max: 256 << 20,
        }
    }
}

impl Options {
    /// What operations must keep.
    pub(super) fn bounds(&self) -> Bounds {
        Bounds {
            kv_bytes_max: self.kv_bytes_max,
            tombstones_max: self.tombstones_max,
            tombstone_window_ms: u64::try_from(self.tombstone_window.as_millis())
                .unwrap_or(u64::MAX),
            arrivals_max: ARRIVALS_MAX,
        }
    }

    /// The same for a partition. Many outboxes send to it, so it recognizes fewer messages of each.
    pub(super) fn partition_bounds(&self) -> Bounds {
        Bounds {
            arrivals_max: ARRIVALS_MAX / 8,
            ..self.bounds()
        }
    }

    /// The limits of a partition on a node with this many replicas. Up to eight remember as many ids as the node's own ledger; more share
    /// that space, down to an eighth each.
    #[must_use]
    pub fn for_one_of(&self, replicas: usize) -> Self {
        let share = (replicas as u64).div_ceil(8).clamp(1, 8);
        Self {
            tombstones_max: self.tombstones_max / share,
            ..*self
        }
    }
}
