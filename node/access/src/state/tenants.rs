//! Tenants, their quotas and their owners.

use std::collections::BTreeMap;

use caxton_capabilities::{Name, Quota, TenantId};
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, ChangeRecord, bounded, unknown};

const TENANTS_MAX: usize = 100_000;
/// The quota of secrets, models, tools and webhooks, and its default. A secret with an API key has some 600 bytes.
const SECRET_BYTES: (&str, u64) = ("secret_bytes", 4 << 20);
/// Resources of a tenant that a quota can limit.
const QUOTAS: [&str; 7] = [
    "agents",
    "memory_bytes",
    "in_flight_bytes",
    "storage_bytes",
    "messages_per_s",
    "cpu_ms_per_s",
    SECRET_BYTES.0,
];
/// The creator of a tenant that no operator created.
pub(super) const NODE: &str = "node";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRow {
    pub quota: BTreeMap<String, u64>,
    pub made: ChangeRecord,
    pub blocked: Option<ChangeRecord>,
}

impl Access {
    /// Creates a tenant or replaces its quota. Returns whether it is new.
    pub fn set_tenant(
        &mut self,
        name: &TenantId,
        quota: BTreeMap<String, u64>,
        made: ChangeRecord,
    ) -> Result<bool, ChangeError> {
        if let Some(strange) = quota.keys().find(|key| !QUOTAS.contains(&key.as_str())) {
            let shown: String = strange.chars().take(40).collect();
            return Err(ChangeError::Invalid(format!(
                "unknown quota `{}`; expected one of {}",
                shown.escape_debug(),
                QUOTAS.join(", ")
            )));
        }
        if let Some(row) = self.tenants.get_mut(name) {
            row.quota = quota;
            if row.made.by == NODE {
                row.made = made;
            }
            return Ok(false);
        }
        bounded(self.tenants.len(), "tenants", TENANTS_MAX)?;
        let row = TenantRow {
            quota,
            made,
            blocked: None,
        };
        self.tenants.insert(name.clone(), row);
        Ok(true)
    }

    /// Blocks or unblocks a tenant. An unknown tenant is created.
    pub fn block_tenant(
        &mut self,
        name: &TenantId,
        record: ChangeRecord,
        is_blocked: bool,
    ) -> Result<(), ChangeError> {
        if !self.tenants.contains_key(name) {
            // Blocking a tenant does not make the caller its owner.
            let made = ChangeRecord {
                by: NODE.to_owned(),
                ..record.clone()
            };
            self.set_tenant(name, BTreeMap::new(), made)?;
        }
        let row = self.tenants.get_mut(name);
        let row = row.ok_or_else(|| unknown("tenant", name))?;
        row.blocked = is_blocked.then(|| row.blocked.take().unwrap_or(record));
        Ok(())
    }

    /// The bytes that the secrets, models, tools and webhooks of a tenant may have.
    pub(crate) fn secret_bytes_max(&self, tenant: &str) -> u64 {
        let row = tenant
            .parse::<TenantId>()
            .ok()
            .and_then(|tenant| self.tenants.get(&tenant));
        let quota = row.and_then(|row| row.quota.get(SECRET_BYTES.0));
        quota.copied().unwrap_or(SECRET_BYTES.1)
    }

    /// The tenants that an operator owns.
    pub fn tenants_of(&self, operator: &Name) -> Vec<TenantId> {
        let owned = |tenant: &&TenantId| self.tenant_owner(tenant).as_ref() == Some(operator);
        self.tenants.keys().filter(owned).cloned().collect()
    }

    /// The operator who created a tenant owns it.
    pub fn tenant_owner(&self, tenant: &TenantId) -> Option<Name> {
        let creator = &self.tenants.get(tenant)?.made.by;
        creator.strip_prefix("operator:")?.parse().ok()
    }
}

/// The quotas of a tenant by resource.
pub(super) fn quota(named: &BTreeMap<String, u64>) -> Quota {
    let of = |name: &str| named.get(name).copied();
    Quota {
        agents: of("agents"),
        memory_bytes: of("memory_bytes"),
        in_flight_bytes: of("in_flight_bytes"),
        storage_bytes: of("storage_bytes"),
        messages_per_s: of("messages_per_s"),
        cpu_ms_per_s: of("cpu_ms_per_s"),
    }
}
