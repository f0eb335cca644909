//! Tenants, their quotas and their owners.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, Name, Quota, TenantId};
use serde::{Deserialize, Serialize};

use super::{
    Access, ChangeError, ChangeRecord, Level, RoleGrant, Table, bounded, levels::Restriction,
    of_tenant, unknown,
};

const TENANTS_MAX: usize = 100_000;
/// The quota of secrets, models, tools, databases and webhooks, and its default. A secret with an API key has some 600 bytes.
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
    /// Set while the nodes erase its data. It is blocked meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleting: Option<ChangeRecord>,
    /// Groups of operators, each with a role in this tenant.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub group_roles: BTreeSet<(String, RoleGrant)>,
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
        self.refuse_deleting(name)?;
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
            deleting: None,
            group_roles: BTreeSet::new(),
        };
        self.tenants.insert(name.clone(), row);
        Ok(true)
    }

    /// Sets the quotas in `change`, after `replacement` has replaced all of them. Only a request that is more than a change
    /// makes the caller the owner of a tenant without one.
    pub fn change_tenant(
        &mut self,
        name: &TenantId,
        replacement: Option<BTreeMap<String, u64>>,
        change: BTreeMap<String, u64>,
        mut made: ChangeRecord,
        level: Level,
    ) -> Result<(), ChangeError> {
        let before = self.tenants.get(name);
        if replacement.is_none() && !change.is_empty() {
            NODE.clone_into(&mut made.by);
            made = before.map_or(made, |row| row.made.clone());
        }
        let before = before.map(|row| row.quota.clone()).unwrap_or_default();
        let is_named = |limit: &&str| replacement.is_some() || change.contains_key(*limit);
        let named = Vec::from_iter(QUOTAS.into_iter().filter(is_named));
        let mut quota = replacement.unwrap_or_else(|| before.clone());
        quota.extend(change);
        for limit in named {
            self.restrict_quota(name, limit, level, [&before, &quota])?;
        }
        self.set_tenant(name, quota, made).map(drop)
    }

    /// Records that `level` changes one limit from its value in the first quota to that in the second.
    fn restrict_quota(
        &mut self,
        tenant: &TenantId,
        limit: &str,
        level: Level,
        quotas: [&BTreeMap<String, u64>; 2],
    ) -> Result<(), ChangeError> {
        // The default is a limit of the cluster.
        let default = (limit == SECRET_BYTES.0).then_some(SECRET_BYTES.1);
        let [before, after] = quotas.map(|quota| quota.get(limit).copied().or(default));
        self.restrict(Restriction::Quota(tenant, limit), level, before, after)
    }

    /// Blocks or unblocks a tenant. An unknown tenant is created.
    pub fn block_tenant(
        &mut self,
        name: &TenantId,
        record: ChangeRecord,
        is_blocked: bool,
        level: Level,
    ) -> Result<(), ChangeError> {
        if !is_blocked {
            self.refuse_deleting(name)?;
        }
        let before = self
            .tenants
            .get(name)
            .and_then(|row| row.blocked.as_ref())
            .map(|_| 0);
        self.restrict(
            Restriction::Block(name),
            level,
            before,
            is_blocked.then_some(0),
        )?;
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

    /// An error while this tenant is being deleted.
    pub fn refuse_deleting(&self, name: &TenantId) -> Result<(), ChangeError> {
        match self.tenants.get(name) {
            Some(row) if row.deleting.is_some() => Err(ChangeError::Deleting(name.clone())),
            Some(_) | None => Ok(()),
        }
    }

    /// Blocks a tenant for good, and deletes its secrets, models, tools, databases and webhooks. [`Self::end_deletion`] follows when the
    /// nodes have erased its data.
    pub fn begin_deletion(
        &mut self,
        name: &TenantId,
        record: ChangeRecord,
        level: Level,
    ) -> Result<(), ChangeError> {
        // SECURITY: the caller could create the tenant again, without its block and its quota.
        if let Some(row) = self.tenants.get(name).filter(|row| row.deleting.is_none()) {
            let mut lifted = self.clone();
            lifted.restrict(
                Restriction::Block(name),
                level,
                row.blocked.as_ref().map(|_| 0),
                None,
            )?;
            for limit in row.quota.keys() {
                lifted.restrict_quota(name, limit, level, [&row.quota, &BTreeMap::new()])?;
            }
            self.remember_tenant(name, row.clone());
        }
        self.block_tenant(name, record.clone(), true, Level::Cluster)?;
        if let Some(row) = self.tenants.get_mut(name) {
            row.deleting.get_or_insert(record);
        }
        self.delete_rows_of(name);
        Ok(())
    }

    /// The tenants that are being deleted, each with the time at which that began.
    pub fn deletions(&self) -> Vec<(TenantId, u64)> {
        let begun = |name: &TenantId| {
            Some((
                name.clone(),
                self.tenants.get(name)?.deleting.as_ref()?.at_ms,
            ))
        };
        self.index()
            .blocked_tenants
            .iter()
            .filter_map(begun)
            .collect()
    }

    /// Frees the name of a tenant whose deletion began at this time. Revocations of its agents stay.
    pub fn end_deletion(&mut self, name: &TenantId, begun_ms: u64) {
        if !self.deletions().contains(&(name.clone(), begun_ms)) {
            return;
        }
        self.delete_rows_of(name);
        // Only now: they protect what was not erased yet.
        delete(&mut self.classes, name);
        self.destroy_keys_of(name);
        self.tenants.remove(name);
        self.forget_levels(name);
        self.delete_teams_of(name);
        // SECURITY: these roles would apply to a later tenant of the same name.
        let is_own = |grant: &RoleGrant| grant.tenant.as_ref() == Some(name);
        let holders = self
            .operators
            .iter()
            .filter(|(_, row)| row.roles.iter().any(is_own));
        for operator in Vec::from_iter(holders.map(|(operator, _)| operator.clone())) {
            if let Some(row) = self.operators.get_mut(&operator) {
                row.roles.retain(|grant| !is_own(grant));
            }
        }
    }

    fn delete_rows_of(&mut self, tenant: &TenantId) {
        delete(&mut self.secrets, tenant);
        delete(&mut self.models, tenant);
        delete(&mut self.tools, tenant);
        delete(&mut self.hooks, tenant);
        delete(&mut self.databases, tenant);
        delete(&mut self.groups, tenant);
    }

    /// The bytes that the secrets, models, tools, databases and webhooks of a tenant may have.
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

fn delete<R: Clone + PartialEq>(rows: &mut Table<Address, R>, tenant: &TenantId) {
    for name in Vec::from_iter(of_tenant(rows, tenant).map(|(name, _)| name.clone())) {
        rows.remove(&name);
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
