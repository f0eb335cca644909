//! What a restore takes from the record of a deleted tenant, and what it notes there.

use std::collections::BTreeSet;

use caxton_capabilities::TenantId;

use super::{Planner, RestoreKind};
use crate::state::{Access, Table, TenantRow, deleted_tenants::DeletedTenant};

/// The kinds that a tenant can return without.
const OPTIONAL: [RestoreKind; 6] = [
    RestoreKind::Roles,
    RestoreKind::Secrets,
    RestoreKind::Models,
    RestoreKind::Tools,
    RestoreKind::Databases,
    RestoreKind::Hooks,
];

impl<'a> Planner<'a> {
    /// Finds the deletions of a tenant that the backup does not know. A backup of another cluster has only those of its very tenant.
    pub(super) fn find_deletions(&mut self, name: &TenantId) {
        let saved = self.backup.tenants.get(name);
        let mut all = self.own.deletions_of(name);
        all.retain(|(key, last)| {
            let is_same = saved.is_some_and(|row| row.made.at_ms == last.row.made.at_ms);
            let is_running = is_same && saved.is_some_and(|row| row.deleting.is_some());
            (is_same || self.report.is_own)
                && (is_running || !self.backup.deleted_tenants.contains_key(*key))
        });
        self.deletions.insert(name.clone(), all);
    }

    /// What a tenant had at each of its deletions since the backup.
    pub(super) fn records(
        &self,
        tenant: &TenantId,
    ) -> impl Iterator<Item = &'a DeletedTenant> + use<'a> {
        let all = self.deletions.get(tenant).cloned().unwrap_or_default();
        all.into_iter().map(|(_, last)| last)
    }

    /// What it had at the deletion that its things of this kind went with, if they have not returned since.
    pub(super) fn record(&self, kind: RestoreKind, tenant: &TenantId) -> Option<&'a DeletedTenant> {
        self.records(tenant)
            .find(|last| !last.restored.contains(&kind))
    }

    /// Adds the quotas, blocks and classes that deleted tenants were given after the backup.
    pub(super) fn later_restrictions(&mut self) {
        if self.is_only_of_cluster() {
            return;
        }
        for name in &self.whole {
            for last in self.records(name) {
                let mut later = Access::default();
                let row = TenantRow {
                    group_roles: BTreeSet::new(),
                    ..last.row.clone()
                };
                later.tenants.insert(name.clone(), row);
                for (agent, class) in last.classes.iter().filter(|_| self.wanted.copy.is_none()) {
                    later.classes.insert(agent.clone(), *class);
                }
                self.rows.adopt(&later);
            }
        }
        for (name, row) in Table::clone(&self.rows.tenants).iter() {
            let present = self.own.tenants.get(name);
            if present.is_none() {
                self.restore_levels(name);
            }
            self.note_stricter(name, row, present);
        }
    }

    fn restore_levels(&mut self, name: &TenantId) {
        let levels = self.backup.levels_of(name);
        let levels = levels.map(|(key, limits)| (key.clone(), limits.clone()));
        let saved = (self.backup.tenants.get(name)).map(|row| (row, levels.collect()));
        let last = self
            .records(name)
            .map(|last| (&last.row, last.levels.clone()));
        (self.rows).merge_levels(name, &Vec::from_iter(saved.into_iter().chain(last)));
    }

    /// Reports a block, and the quotas that are lower than the tenant has them in the cluster, or else in the backup.
    fn note_stricter(&mut self, name: &TenantId, row: &TenantRow, present: Option<&TenantRow>) {
        let known = present.or(self.backup.tenants.get(name));
        let lower = row.quota.iter().filter(|(limit, most)| {
            known.is_none_or(|known| known.quota.get(*limit).is_none_or(|known| known > most))
        });
        let mut stricter =
            Vec::from_iter(lower.map(|(limit, most)| format!("the quota {limit} of {most}")));
        if row.blocked.is_some() && present.is_none_or(|present| present.blocked.is_none()) {
            stricter.insert(0, "a block".to_owned());
        }
        if !stricter.is_empty() {
            self.report.notes.push(format!(
                "tenant {name} gets {}, which it had in the backup or at its deletion",
                stricter.join(" and ")
            ));
        }
    }

    /// Records which kinds return now. What is missing of those later was deleted on its own.
    pub(super) fn note_restored_kinds(&mut self) {
        let asked = BTreeSet::from_iter(OPTIONAL.into_iter().filter(|kind| self.is_asked(*kind)));
        for &(key, last) in self.deletions.values().flatten() {
            if !asked.is_subset(&last.restored) {
                let mut record = DeletedTenant::clone(last);
                record.restored.extend(&asked);
                (self.rows.deleted_tenants).insert(key.clone(), record);
            }
        }
    }
}
