//! Limits messages in flight. A message above a limit is refused at once and never waits.

use std::{
    collections::HashMap,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use caxton_capabilities::TenantId;

use super::meter::CpuMeter;
use crate::entities::TenantInstances;

/// Limits of messages in flight. Each costs memory.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// Largest content of one message. The node holds it once, the program's memory once more.
    pub message_bytes_max: usize,
    /// Messages that may wait for one agent: about 600 bytes each, and their content.
    pub mailbox_max: usize,
    /// Durable messages that may wait in one mailbox or outbox of a ledger, before their senders are refused or paused.
    pub queue_max: u64,
    /// Total content of one tenant's messages in flight, in bytes. All of it may be resident.
    pub tenant_bytes_max: usize,
    /// Instances that the entities of all tenants share.
    pub entity_instances_max: usize,
}

/// The limit that was reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BusyWith {
    /// The agent's mailbox is full.
    Mailbox,
    /// The tenant's messages in flight have reached their total size.
    TenantBytes,
    /// The rate limit of the sender's token or of the receiver's terms is reached.
    Rate,
    /// A quota of the receiver's tenant is reached.
    Quota,
    /// Too many entities of the tenant have work.
    Entities,
    /// The agent is restarting.
    Restarting,
    /// Too many messages to the receiver's node are waiting.
    Lane,
    /// The tenant stores as much as its quota permits.
    StorageQuota,
    /// The tenant stores its share of a disk that is filling.
    DiskShare,
    /// Too many messages of the agent wait for one of its receivers.
    Ahead,
    /// The agent's mailbox is full, and it waits for another agent, at this depth (see `pressure`).
    Waiting(u8),
}

impl BusyWith {
    /// The reason, with the setting that limits it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Mailbox => "its mailbox is full (messages.mailbox_max)",
            Self::TenantBytes => {
                "its tenant has too many bytes in flight (messages.tenant_in_flight_bytes_max)"
            }
            Self::Quota => {
                "a quota of its tenant is reached: messages_per_s or in_flight_bytes (caxton tenant quota)"
            }
            Self::Rate => "the rate limit of the sender's token or of the receiver is reached",
            Self::Restarting => "the agent is restarting: send the message again",
            Self::Entities => {
                "too many entities of its tenant have messages: send the message again"
            }
            Self::Lane => "too many messages to its node are waiting",
            Self::StorageQuota => {
                "the storage quota of its tenant is reached (caxton tenant quota): let agents handle their messages, purge dead letters, wait until stored replies expire, or raise the quota"
            }
            Self::DiskShare => {
                "its tenant has used its share of a disk that is filling (caxton doctor): free space, or purge dead letters"
            }
            Self::Ahead => {
                "it is paused, because too many of its messages wait for another agent (caxton agent show)"
            }
            Self::Waiting(_) => "its mailbox is full, and it waits for another agent",
        }
    }
}

/// Content is counted in units of this many bytes, at least one for each message.
const UNIT_BYTES: usize = 1_024;

/// The budget of one tenant for messages in flight.
#[derive(Clone, Debug)]
pub(crate) struct TenantBudget {
    /// The units in use. Not a semaphore: no one waits for units, and its lock would be taken for each message.
    used: Arc<AtomicUsize>,
    /// The total number of units.
    units: usize,
    /// Processor time used by the tenant's programs.
    pub(crate) cpu: Arc<CpuMeter>,
    pub(crate) entities: Arc<TenantInstances>,
}

/// Reserved bytes of a tenant's budget. They are released when this is dropped.
#[derive(Debug)]
#[must_use = "the bytes are released as soon as this is dropped"]
pub(crate) struct ReservedBytes {
    used: Arc<AtomicUsize>,
    units: usize,
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        self.used.fetch_sub(self.units, Relaxed);
    }
}

impl TenantBudget {
    /// Reserves `bytes`.
    pub(crate) fn enter(&self, bytes: usize) -> Result<ReservedBytes, BusyWith> {
        let units = bytes.div_ceil(UNIT_BYTES).max(1);
        let mut used = self.used.load(Relaxed);
        loop {
            let after = used.saturating_add(units);
            if after > self.units {
                return Err(BusyWith::TenantBytes);
            }
            match self
                .used
                .compare_exchange_weak(used, after, Relaxed, Relaxed)
            {
                Ok(_) => break,
                Err(now) => used = now,
            }
        }
        Ok(ReservedBytes {
            used: Arc::clone(&self.used),
            units,
        })
    }

    /// Bytes in flight now, in whole units.
    pub(crate) fn in_flight(&self) -> usize {
        self.used.load(Relaxed).saturating_mul(UNIT_BYTES)
    }
}

/// One budget for each tenant that has an agent.
#[derive(Debug, Default)]
pub(crate) struct TenantBudgets(RwLock<HashMap<TenantId, TenantBudget>>);

impl TenantBudgets {
    pub(crate) fn of(&self, tenant: &TenantId, limits: &AdmissionLimits) -> TenantBudget {
        let mut budgets = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let units = limits.tenant_bytes_max.div_ceil(UNIT_BYTES);
        budgets
            .entry(tenant.clone())
            .or_insert_with(|| TenantBudget {
                used: Arc::default(),
                units,
                cpu: Arc::default(),
                entities: Arc::new(TenantInstances::new(limits.entity_instances_max)),
            })
            .clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_in_flight_are_released_when_the_message_is_done() {
        let limits = AdmissionLimits {
            entity_instances_max: 2,
            message_bytes_max: 4_096,
            mailbox_max: 1,
            queue_max: 1,
            tenant_bytes_max: 4_096,
        };
        let budgets = TenantBudgets::default();
        let budget = budgets.of(&"acme".parse().unwrap(), &limits);
        let first = budget.enter(3_000).unwrap();
        assert_eq!(budget.enter(2_000).err(), Some(BusyWith::TenantBytes));
        assert!(
            budgets
                .of(&"other".parse().unwrap(), &limits)
                .enter(4_000)
                .is_ok(),
            "tenants have separate budgets"
        );
        drop(first);
        assert!(
            budgets
                .of(&"acme".parse().unwrap(), &limits)
                .enter(4_096)
                .is_ok()
        );
    }

    #[test]
    fn empty_message_counts_towards_the_quota() {
        let limits = AdmissionLimits {
            entity_instances_max: 2,
            message_bytes_max: 1,
            mailbox_max: 1,
            queue_max: 1,
            tenant_bytes_max: 1_024,
        };
        let budget = TenantBudgets::default().of(&"acme".parse().unwrap(), &limits);
        let _held = budget.enter(0).unwrap();
        assert!(budget.enter(0).is_err());
    }
}
