//! Limits of a store.

use std::time::Duration;

use super::{arrivals::ARRIVALS_MAX, expiry::KEY_DISK_BYTES, transaction::Bounds};

/// Limits of a store, which bound its disk space and memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Size of one agent's keys and values, in bytes.
    pub kv_bytes_max: u64,
    /// Dead letters that are kept; then the oldest is deleted. Each contains the complete message.
    pub dead_letters_max: u64,
    /// How long the id of a settled message is remembered.
    pub tombstone_window: Duration,
    /// Maximum number of such ids, at about 60 bytes of disk each. Idempotency keys do not count.
    pub tombstones_max: u64,
    /// Disk space for the idempotency keys of one ledger. None is deleted within the window: new ones are refused.
    pub key_bytes_max: u64,
    /// Size of the stored replies with their requests. They are kept for `tombstone_window`; above this size the oldest
    /// are deleted earlier.
    pub request_bytes_max: u64,
    /// Page cache of the database.
    pub cache_bytes: usize,
    /// A database of at most this size is verified completely whenever it is opened: about four seconds for 1 GiB.
    /// If a larger one was closed properly, each page is verified when it is read.
    pub verified_bytes_max: u64,
}

impl Default for Options {
    /// 256 MiB per agent, 10,000 dead letters, ids of a day up to a million, 24 MiB of memory, and half a second of
    /// verification.
    fn default() -> Self {
        Self {
            kv_bytes_max: 256 << 20,
            dead_letters_max: 10_000,
            tombstone_window: Duration::from_secs(24 * 60 * 60),
            tombstones_max: 1_000_000,
            key_bytes_max: 86_400_000 * KEY_DISK_BYTES,
            request_bytes_max: 256 << 20,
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
            dead_letters_max: self.dead_letters_max,
            tombstones_max: self.tombstones_max,
            tombstone_window_ms: u64::try_from(self.tombstone_window.as_millis())
                .unwrap_or(u64::MAX),
            keys_max: self.key_bytes_max / KEY_DISK_BYTES,
            request_bytes_max: self.request_bytes_max,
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

    /// The limits of a partition on a node with this many replicas. Up to eight remember as much as the node's own ledger; more share
    /// that space, down to an eighth each. One agent can receive all keyed requests, so the bound of keys stays.
    #[must_use]
    pub fn for_one_of(&self, replicas: usize) -> Self {
        let share = (replicas as u64).div_ceil(8).clamp(1, 8);
        Self {
            tombstones_max: self.tombstones_max / share,
            request_bytes_max: self.request_bytes_max / share,
            ..*self
        }
    }
}
