//! What tenants store, as the ledgers of a node count it.

use serde::{Deserialize, Serialize};

/// The bytes that one tenant stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredBytes {
    /// The keys of its agents and entities, with their timers, journals and records of runs.
    pub state: u64,
    /// Messages in the mailboxes of its agents, and those that its agents have left in outboxes.
    pub messages: u64,
    /// Dead letters.
    pub dead_letters: u64,
    /// Idempotency keys with their replies.
    pub requests: u64,
    /// The part of `state` that is in ended runs which only wait for their deletion.
    pub expiring: u64,
}

impl StoredBytes {
    /// What a message counts besides its envelope: the row of its id, and the keys of both rows.
    pub const MESSAGE: u64 = 96;

    /// The part of the state that stays until it is deleted.
    #[must_use]
    pub const fn lasting_state(&self) -> u64 {
        self.state.saturating_sub(self.expiring)
    }

    /// The sum of all kinds.
    #[must_use]
    pub const fn total(&self) -> u64 {
        (self.state.saturating_add(self.messages))
            .saturating_add(self.dead_letters)
            .saturating_add(self.requests)
    }
}

/// A tenant's use of the disk of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TenantStorage {
    /// Its committed rows in all ledgers on that disk, also in the partitions that other nodes lead.
    pub stored: StoredBytes,
    /// The most that one tenant may store there now. It shrinks as the disk fills.
    pub disk_share: u64,
}

impl Default for TenantStorage {
    fn default() -> Self {
        Self {
            stored: StoredBytes::default(),
            disk_share: u64::MAX,
        }
    }
}

/// The committed messages that wait in one mailbox or outbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct QueueSize {
    /// Their number.
    pub messages: u64,
    /// The size of their envelopes.
    pub bytes: u64,
}
