//! What a tenant had when it was deleted. A backup is older than that, so without this record a restore would lift the
//! restrictions, and return the roles and secrets, that were changed in between.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentClass, Classification, Name, TenantId};
use serde::{Deserialize, Serialize};

use super::{
    ALL_AGENTS, Access, RestoreKind, SecretRow, Table, Team, TenantRow, levels::Limits, of_tenant,
};

/// How long the deletion of a row or a tenant is remembered: as long as revocation lists keep a certificate.
pub(crate) const DELETION_KEPT_MS: u64 = 100 * 86_400_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeletedTenant {
    /// The epoch before its deletion.
    pub(super) epoch: u64,
    pub(super) row: TenantRow,
    pub(super) classes: BTreeMap<Address, AgentClass>,
    /// The levels of its quotas and its block.
    pub(super) levels: BTreeMap<String, Limits>,
    /// The roles and teams that each operator had in it.
    members: BTreeMap<Name, BTreeSet<String>>,
    /// When each secret last got a value, and each model, tool, database and webhook was changed, by the name of its row.
    #[serde(default)]
    changed_ms: BTreeMap<String, u64>,
    /// The class and the grants of each secret. The record has no values.
    #[serde(default)]
    secrets: BTreeMap<Address, (Classification, BTreeSet<String>)>,
    /// The kinds that a restore has returned since. Of the others, what is missing still went with the tenant.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) restored: BTreeSet<RestoreKind>,
}

/// The record of one deletion, with its key.
pub(super) type Deletion<'a> = (&'a String, &'a DeletedTenant);

fn changes<R>(
    kind: RestoreKind,
    rows: &Table<Address, R>,
    tenant: &TenantId,
    changed_ms: fn(&R) -> u64,
) -> Vec<(String, u64)> {
    let own = of_tenant(rows, tenant);
    own.map(|(name, row)| (format!("{kind}/{name}"), changed_ms(row)))
        .collect()
}

impl DeletedTenant {
    /// Whether this row went with the tenant.
    pub(super) fn has_row(&self, row: &str) -> bool {
        self.changed_ms.contains_key(row)
    }

    /// Whether the tenant had this row in another state than that of `changed_ms`.
    pub(super) fn has_changed(&self, row: &str, changed_ms: u64) -> bool {
        self.changed_ms
            .get(row)
            .is_some_and(|last| *last != changed_ms)
    }

    /// Takes from the secret of a backup the grants that were revoked since, and raises its class to the last one.
    pub(super) fn restrict_secret(&self, name: &Address, row: &mut SecretRow) {
        let Some((class, agents)) = self.secrets.get(name) else {
            return;
        };
        row.classification = row.classification.max(*class);
        if row.agents.contains(ALL_AGENTS) {
            row.agents.clone_from(agents);
        } else if !agents.contains(ALL_AGENTS) {
            row.agents.retain(|agent| agents.contains(agent));
        }
    }

    pub(super) fn had(&self, operator: &Name, role_or_team: &str) -> bool {
        (self.members.get(operator)).is_some_and(|held| held.contains(role_or_team))
    }
}

impl Access {
    /// Records a tenant before its deletion changes it.
    pub(super) fn remember_tenant(&mut self, name: &TenantId, row: TenantRow) {
        let expired = (self.deleted_tenants.iter())
            .filter(|(_, deleted)| deleted.epoch.saturating_add(DELETION_KEPT_MS) < self.epoch);
        for key in Vec::from_iter(expired.map(|(key, _)| key.clone())) {
            self.deleted_tenants.remove(&key);
        }
        let members = self.operators.iter().map(|(operator, row)| {
            let roles = (row.roles.iter()).filter(|role| role.tenant.as_ref() == Some(name));
            let teams = (row.groups.iter())
                .filter(|group| group.parse().is_ok_and(|team: Team| team.tenant == *name));
            let held = roles.map(ToString::to_string).chain(teams.cloned());
            (operator.clone(), BTreeSet::from_iter(held))
        });
        let classes = of_tenant(&self.classes, name).map(|(agent, class)| (agent.clone(), *class));
        let changed_ms = [
            changes(RestoreKind::Secrets, &self.secrets, name, |row| {
                row.set.at_ms
            }),
            changes(RestoreKind::Models, &self.models, name, |row| {
                row.changed.at_ms
            }),
            changes(RestoreKind::Tools, &self.tools, name, |row| {
                row.changed.at_ms
            }),
            changes(RestoreKind::Databases, &self.databases, name, |row| {
                row.changed.at_ms
            }),
            changes(RestoreKind::Hooks, &self.hooks, name, |row| {
                row.changed.at_ms
            }),
        ];
        let secrets = of_tenant(&self.secrets, name)
            .map(|(name, row)| (name.clone(), (row.classification, row.agents.clone())));
        let key = format!("{name} {}", self.epoch);
        let deleted = DeletedTenant {
            epoch: self.epoch,
            changed_ms: changed_ms.into_iter().flatten().collect(),
            secrets: secrets.collect(),
            restored: BTreeSet::new(),
            row,
            classes: classes.collect(),
            levels: (self.levels_of(name).filter(|(key, _)| !key.contains('/')))
                .map(|(key, limits)| (key.clone(), limits.clone()))
                .collect(),
            members: members.filter(|(_, held)| !held.is_empty()).collect(),
        };
        self.deleted_tenants.insert(key, deleted);
    }

    /// The deletions of tenants with this name, the earliest first.
    pub(super) fn deletions_of(&self, name: &TenantId) -> Vec<Deletion<'_>> {
        let start = format!("{name} ");
        let rows = self.deleted_tenants.range(start.clone()..);
        let mut all = Vec::from_iter(rows.take_while(|(key, _)| key.starts_with(&start)));
        all.sort_by_key(|(_, deleted)| deleted.epoch);
        all
    }
}
