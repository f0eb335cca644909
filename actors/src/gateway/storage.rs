//! Decides whether a tenant has room for more data. Its limit is its storage quota or its share of the disk, whichever is lower, and
//! applies to one total of all that it stores.
//!
//! | what grows | has room up to | beyond that |
//! |---|---|---|
//! | new work: a message of a client, a device or another tenant, and an operator's write | the limit | it is refused |
//! | work that was accepted before, if it adds messages | the limit and an eighth | it waits |
//! | the state alone: keys, timers and journals | the quota | the reaction fails, because waiting would free nothing |
//!
//! The eighth lets a tenant that has filled its limit with messages handle them, although a reaction may store more than its
//! message frees.

use caxton_capabilities::TenantId;

use super::{BusyWith, Gateway};
use crate::ports::{ProgramFailure, StoredBytes, TenantStorage};

/// A tenant's storage at one moment.
#[derive(Clone, Copy, Debug)]
pub struct StorageRoom {
    storage: TenantStorage,
    quota: Option<u64>,
}

/// What a reaction adds to its tenant's total, in bytes. It is negative if the reaction frees more than it stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Growth {
    pub(crate) state: i64,
    pub(crate) messages: i64,
}

/// Whether a reaction can be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fit {
    Now,
    /// When messages are handled, dead letters purged or replies and ended runs have expired.
    Later(BusyWith),
    /// Only when state is deleted, or this quota is raised.
    Never(u64),
}

const fn with_margin(limit: u64) -> u64 {
    limit.saturating_add(limit / 8)
}

impl StorageRoom {
    /// What the tenant stores.
    #[must_use]
    pub const fn stored(&self) -> StoredBytes {
        self.storage.stored
    }

    /// The total at which its new work is refused.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.quota.unwrap_or(u64::MAX).min(self.storage.disk_share)
    }

    fn within(&self, bytes: u64, widened: fn(u64) -> u64) -> Result<(), BusyWith> {
        let total = self.storage.stored.total().saturating_add(bytes);
        if self.quota.is_some_and(|quota| total > widened(quota)) {
            Err(BusyWith::StorageQuota)
        } else if total > widened(self.storage.disk_share) {
            Err(BusyWith::DiskShare)
        } else {
            Ok(())
        }
    }

    /// Checks that new work of this size fits.
    ///
    /// # Errors
    /// The limit that it would exceed.
    pub fn admit_new(&self, bytes: u64) -> Result<(), BusyWith> {
        self.within(bytes, |limit| limit)
    }

    /// The same for work that was acknowledged before.
    pub(super) fn admit_accepted(&self, bytes: u64) -> Result<(), BusyWith> {
        self.within(bytes, with_margin)
    }

    /// The quota that the state would exceed with so many more bytes.
    pub(crate) fn quota_exceeded_by_state(&self, bytes: u64) -> Option<u64> {
        let state = self.storage.stored.lasting_state().saturating_add(bytes);
        self.quota.filter(|quota| bytes > 0 && state > *quota)
    }

    pub(crate) fn fit(&self, growth: Growth) -> Fit {
        let positive = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        if let Some(quota) = self.quota_exceeded_by_state(positive(growth.state)) {
            return Fit::Never(quota);
        }
        let bytes = positive(growth.state.saturating_add(growth.messages));
        if bytes == 0 {
            return Fit::Now;
        }
        let alone = self.storage.stored.lasting_state().saturating_add(bytes);
        if let Some(quota) = self.quota.filter(|quota| alone > with_margin(*quota)) {
            return Fit::Never(quota);
        }
        // A reaction that ends messages must not wait for those behind it, so only the state counts.
        let mut room = *self;
        if growth.messages <= 0 {
            let state = self.storage.stored.lasting_state();
            room.storage.stored = StoredBytes {
                state,
                ..StoredBytes::default()
            };
        }
        room.admit_accepted(bytes)
            .map_or_else(Fit::Later, |()| Fit::Now)
    }
}

impl ProgramFailure {
    /// The state of a tenant would exceed its quota.
    pub(crate) fn storage_quota(tenant: &TenantId, quota: u64) -> Self {
        let reason = format!(
            "storage quota of tenant `{tenant}` reached: {quota} bytes; delete keys or entities, or raise it: caxton tenant quota {tenant}"
        );
        Self::lasting("quota", reason)
    }
}

impl Gateway {
    /// What a tenant stores on this node, and may store.
    #[must_use]
    pub fn storage_room(&self, tenant: &TenantId) -> StorageRoom {
        let parts = self.parts();
        StorageRoom {
            storage: parts.ledger.tenant_storage(tenant),
            quota: parts.trust.now().snapshot().quota(tenant).storage_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(state: u64, messages: u64, quota: Option<u64>, disk_share: u64) -> StorageRoom {
        let stored = StoredBytes {
            state,
            messages,
            ..StoredBytes::default()
        };
        let storage = TenantStorage { stored, disk_share };
        StorageRoom { storage, quota }
    }

    #[test]
    fn new_work_is_refused_at_the_lower_limit() {
        assert_eq!(room(300, 400, Some(800), 900).admit_new(100), Ok(()));
        assert_eq!(
            room(300, 400, Some(800), 900).admit_new(101),
            Err(BusyWith::StorageQuota)
        );
        assert_eq!(
            room(300, 400, Some(900), 800).admit_new(101),
            Err(BusyWith::DiskShare)
        );
        assert_eq!(room(300, 400, None, u64::MAX).admit_new(u64::MAX), Ok(()));
    }

    #[test]
    fn ended_runs_that_will_expire_fail_no_reaction() {
        let mut full = room(2_000, 100, Some(800), u64::MAX);
        full.storage.stored.expiring = 1_900;
        let fit = |state, messages| full.fit(Growth { state, messages });
        assert_eq!(fit(200, -100), Fit::Now);
        assert_eq!(fit(200, 100), Fit::Later(BusyWith::StorageQuota));
        assert_eq!(fit(701, -100), Fit::Never(800));
        assert_eq!(full.admit_new(1), Err(BusyWith::StorageQuota));
    }

    #[test]
    fn accepted_work_fails_only_if_waiting_cannot_help() {
        let full = room(300, 500, Some(800), u64::MAX);
        for (room, state, messages, expected) in [
            (full, 50, 50, Fit::Now),
            (full, 50, 51, Fit::Later(BusyWith::StorageQuota)),
            (full, 500, -500, Fit::Now),
            (full, 500, -1, Fit::Now),
            (full, 501, -501, Fit::Never(800)),
            (full, 0, 601, Fit::Never(800)),
            (room(900, 900, Some(800), 800), 0, 0, Fit::Now),
            (room(900, 900, Some(800), 800), -10, 10, Fit::Now),
            (
                room(900, 0, None, 800),
                1,
                0,
                Fit::Later(BusyWith::DiskShare),
            ),
        ] {
            assert_eq!(
                room.fit(Growth { state, messages }),
                expected,
                "{state} {messages}"
            );
        }
    }
}
