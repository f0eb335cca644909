//! What a tenant had when it was deleted. A backup is older than that, so without this record a restore would lift the
//! restrictions, and return the roles and secrets, that were changed in between.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentClass, Name, TenantId};
use serde::{Deserialize, Serialize};

use super::{Access, Team, TenantRow, levels::Limits, of_tenant};

/// How long the deletion of a row or a tenant is remembered: as long as revocation lists keep a certificate.
pub(crate) const DELETION_KEPT_MS: u64 = 100 * 86_400_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeletedTenant {
    /// The epoch before its deletion. A row that was deleted by then did not go with the tenant.
    pub(super) epoch: u64,
    pub(super) row: TenantRow,
    pub(super) classes: BTreeMap<Address, AgentClass>,
    /// The levels of its quotas and its block.
    pub(super) levels: BTreeMap<String, Limits>,
    /// The roles and teams that each operator had in it.
    members: BTreeMap<Name, BTreeSet<String>>,
}

impl DeletedTenant {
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
        let key = format!("{name} {}", row.made.at_ms);
        let deleted = DeletedTenant {
            epoch: self.epoch,
            row,
            classes: classes.collect(),
            levels: (self.levels_of(name).filter(|(key, _)| !key.contains('/')))
                .map(|(key, limits)| (key.clone(), limits.clone()))
                .collect(),
            members: members.filter(|(_, held)| !held.is_empty()).collect(),
        };
        self.deleted_tenants.insert(key, deleted);
    }

    /// The first deleted tenant of this name that was created at this time or later.
    pub(super) fn deleted_tenant(&self, name: &TenantId, made_ms: u64) -> Option<&DeletedTenant> {
        let start = format!("{name} ");
        let rows = self.deleted_tenants.range(start.clone()..);
        rows.take_while(|(key, _)| key.starts_with(&start))
            .map(|(_, deleted)| deleted)
            .filter(|deleted| deleted.row.made.at_ms >= made_ms)
            .min_by_key(|deleted| deleted.row.made.at_ms)
    }
}
