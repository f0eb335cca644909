//! Decides which rows of a backup a restore adds, and which it leaves out. Pure.
//!
//! - A tenant that the cluster lacks returns whole: with its quota, roles, secrets, models, tools, databases and webhooks.
//! - What was deleted on its own and not with its tenant, such as a leaked secret, returns only if its kind is named. So does
//!   what was changed between the backup and the tenant's deletion.
//! - Restrictions come with the agents that they restrict, whatever kinds are named, and no restore loosens one.

mod deleted;
mod externals;
mod operators;

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentClass, TenantId};

use super::{Reach, RestoreKind, RestoreReport, Wanted};
use crate::state::{
    Access, ChangeError, Table, Team, TenantRow,
    deleted_tenants::{DeletedTenant, Deletion},
    deployment,
    mentions::Named,
    tenants::NODE,
};

/// The decisions of one restore.
struct Planner<'a> {
    own: &'a Access,
    backup: &'a Access,
    wanted: &'a Wanted,
    /// The epoch at which this cluster has deleted the row with this name, within the last 100 days.
    deleted_at: &'a dyn Fn(&str) -> Option<u64>,
    /// The tenants that return whole.
    whole: BTreeSet<TenantId>,
    /// Each time that this cluster has deleted a tenant of a name since the backup, the earliest first.
    deletions: BTreeMap<TenantId, Vec<Deletion<'a>>>,
    /// The names that are left out, by kind and reason.
    omitted: BTreeMap<(RestoreKind, &'static str), Vec<String>>,
    rows: Access,
    report: RestoreReport,
}

impl Access {
    /// The rows of `backup` that a restore adds to this state by [`Self::adopt`], and its report.
    pub(crate) fn plan_restore(
        &self,
        backup: &Self,
        wanted: &Wanted,
        is_own: bool,
        deleted_at: &dyn Fn(&str) -> Option<u64>,
    ) -> Result<(Self, RestoreReport), ChangeError> {
        let mut planner = Planner {
            own: self,
            backup,
            wanted,
            deleted_at,
            whole: BTreeSet::new(),
            deletions: BTreeMap::new(),
            omitted: BTreeMap::new(),
            rows: Self::default(),
            report: RestoreReport {
                is_own,
                ..RestoreReport::default()
            },
        };
        planner.tenants()?;
        planner.restrictions()?;
        planner.later_restrictions();
        planner.policies();
        planner.operators();
        planner.externals();
        planner.note_restored_kinds();
        Ok(planner.finish())
    }
}

impl Planner<'_> {
    fn count(&mut self, kind: RestoreKind, added: usize) {
        if added > 0 {
            *self.report.added.entry(kind).or_default() += added;
        }
    }

    fn omit(&mut self, kind: RestoreKind, why: &'static str, name: impl ToString) {
        (self.omitted.entry((kind, why)).or_default()).push(name.to_string());
    }

    fn is_only_of_cluster(&self) -> bool {
        let is_of_cluster =
            |kind: &RestoreKind| matches!(kind, RestoreKind::Operators | RestoreKind::Policies);
        !self.wanted.only.is_empty() && self.wanted.only.iter().all(is_of_cluster)
    }

    fn reaches(&self, tenant: &TenantId) -> bool {
        self.wanted.reach.includes(tenant) && !self.report.replaced_tenants.contains(tenant)
    }

    /// Whether a missing thing is restored. One that this cluster `has_deleted` on its own needs its kind to be named.
    fn takes(&mut self, kind: RestoreKind, has_deleted: bool, name: impl ToString) -> bool {
        self.takes_unless(
            kind,
            has_deleted.then_some("deleted since the backup"),
            name,
        )
    }

    /// The same for any reason why a thing should not return unasked.
    fn takes_unless(
        &mut self,
        kind: RestoreKind,
        why_not: Option<&'static str>,
        name: impl ToString,
    ) -> bool {
        if self.wanted.only.contains(&kind) {
            return true;
        }
        let why_not = why_not.or((!self.is_asked(kind)).then_some("not part of an agent"));
        if let Some(why) =
            why_not.filter(|_| self.wanted.only.is_empty() && self.wanted.copy.is_none())
        {
            self.omit(kind, why, name);
        }
        why_not.is_none()
    }

    /// SECURITY: an operator who restores one agent does not expect a secret, a webhook or a role to be valid again.
    fn is_asked(&self, kind: RestoreKind) -> bool {
        let is_whole =
            self.wanted.only.is_empty() && !matches!(self.wanted.reach, Reach::AgentsOf(_));
        is_whole || self.wanted.only.contains(&kind)
    }

    /// Whether this cluster has deleted a missing thing on its own, and not with its tenant. `is_recorded`: it has a record
    /// of a deletion.
    fn has_deleted(
        &self,
        (kind, tenant): (RestoreKind, &TenantId),
        is_recorded: bool,
        was_gone: impl Fn(&DeletedTenant) -> bool,
    ) -> bool {
        match self.record(kind, tenant) {
            Some(last) => was_gone(last),
            // It has returned with an earlier restore.
            None if self.records(tenant).next().is_some() => true,
            None => !self.whole.contains(tenant) && (self.report.is_own || is_recorded),
        }
    }

    fn tenants(&mut self) -> Result<(), ChangeError> {
        let (own, backup, wanted) = (self.own, self.backup, self.wanted);
        let mut names = BTreeSet::from_iter(
            backup
                .contents()
                .into_iter()
                .filter_map(|(_, tenant, _)| tenant),
        );
        names.extend(wanted.agents.iter().map(|agent| agent.tenant.clone()));
        for name in names.iter().filter(|name| wanted.reach.includes(name)) {
            let (present, saved) = (own.tenants.get(name), backup.tenants.get(name));
            if wanted.reach == Reach::Everything && saved.is_some_and(|row| row.deleting.is_some())
            {
                self.report
                    .left_out
                    .push(format!("tenant {name}, which was being deleted"));
                self.report.replaced_tenants.insert(name.clone());
                continue;
            }
            own.refuse_deleting(name)?;
            let is_other = present
                .zip(saved)
                .is_some_and(|(present, saved)| present.made.at_ms != saved.made.at_ms);
            // A tenant that only its agents had created gets a new record when an operator first sets it.
            let is_later =
                is_other && self.report.is_own && saved.is_some_and(|row| row.made.by != NODE);
            if is_later && wanted.reach == Reach::Everything {
                let text = format!(
                    "tenant {name}, whose name a later tenant has: `--tenant {name}` restores it into that one"
                );
                self.report.left_out.push(text);
                self.report.replaced_tenants.insert(name.clone());
                continue;
            }
            let is_gone = present.is_none()
                && (saved.is_some() || (self.deleted_at)(&format!("tenants/{name}")).is_some());
            if is_gone || is_later {
                self.whole.insert(name.clone());
            }
            self.find_deletions(name);
            if let Some(saved) = saved {
                self.tenant(
                    name,
                    saved,
                    present.is_none() || is_later || (is_other && !self.report.is_own),
                );
            }
        }
        Ok(())
    }

    /// Selects the row of a tenant: with `is_restricted` its quota and block, and the roles of its groups.
    fn tenant(&mut self, name: &TenantId, saved: &TenantRow, is_restricted: bool) {
        let (own, backup) = (self.own, self.backup);
        let present = own.tenants.get(name);
        if self.is_only_of_cluster() {
            return;
        }
        let mut row = TenantRow {
            deleting: None,
            group_roles: BTreeSet::new(),
            ..saved.clone()
        };
        if !is_restricted {
            (row.quota, row.blocked) = Default::default();
        }
        let is_missing =
            |held: &&(String, _)| present.is_none_or(|row| !row.group_roles.contains(*held));
        for held in saved.group_roles.iter().filter(is_missing) {
            let (group, role) = held;
            // SECURITY: the members of a later group with that name would get the role.
            let is_own_team = group.parse().is_ok_and(|team: Team| team.tenant == *name);
            let has_members = own.has_operator_in(group)
                || (self.wanted.reach == Reach::Everything && backup.has_operator_in(group));
            if !is_own_team && !has_members {
                self.report.left_out.push(format!(
                    "role {role} of group {group}, which has no operators"
                ));
            } else if self.takes(
                RestoreKind::Roles,
                self.has_deleted((RestoreKind::Roles, name), false, |last| {
                    !last.row.group_roles.contains(held)
                }),
                format!("{role} of group {group}"),
            ) {
                row.group_roles.insert(held.clone());
                self.count(RestoreKind::Roles, 1);
            }
        }
        if present.is_none() {
            self.count(RestoreKind::Tenants, 1);
        }
        self.rows.tenants.insert(name.clone(), row);
    }

    /// Selects the revocations, and the classes, groups and keys of the wanted agents.
    fn restrictions(&mut self) -> Result<(), ChangeError> {
        let (own, backup, wanted) = (self.own, self.backup, self.wanted);
        // The revocations of this cluster are newer than those in its backups, and stay when a tenant is deleted.
        if !self.report.is_own {
            self.rows.tokens = selected(&backup.tokens, |_| true);
            self.rows.agents = selected(&backup.agents, |agent| self.reaches(&agent.tenant));
            self.rows.deployments = selected(&backup.deployments, |key| {
                deployment(key).is_none_or(|(agent, _)| self.reaches(&agent.tenant))
            });
            self.rows.deleted_operators = selected(&backup.deleted_operators, |_| true);
        }
        let is_restored = |agent: &Address| {
            self.reaches(&agent.tenant)
                && (wanted.agents.contains(agent) || wanted.agents_of_entities.contains(agent))
        };
        let is_whole = |name: &Address| {
            self.whole.contains(&name.tenant) && self.rows.tenants.contains_key(&name.tenant)
        };
        let is_copied = wanted.copy.is_some();
        let classes = selected(&backup.classes, |agent| {
            !is_copied && (is_restored(agent) || is_whole(agent))
        });
        let groups = selected(&backup.groups, |agent| {
            !is_copied && is_restored(agent) && (!self.report.is_own || is_whole(agent))
        });
        let tenants = BTreeSet::from_iter(
            (wanted.agents.iter().chain(&wanted.agents_of_entities)).map(|agent| &agent.tenant),
        );
        let keys = selected(&backup.tenant_keys, |name| {
            self.reaches(&name.tenant) && (tenants.contains(&name.tenant) || is_whole(name))
        });
        (self.rows.classes, self.rows.groups, self.rows.tenant_keys) = (classes, groups, keys);
        let Some((source, copy)) = wanted.agents.first().zip(wanted.copy.as_ref()) else {
            return Ok(());
        };
        own.refuse_reserved_agent(copy)?;
        let deleted = self
            .records(&source.tenant)
            .filter(|_| self.whole.contains(&source.tenant));
        let classes = [own, backup]
            .into_iter()
            .filter_map(|state| state.classes.get(source))
            .chain(deleted.filter_map(|last| last.classes.get(source)));
        if let Some(holds) = classes.map(|class| class.holds).max() {
            (self.rows.classes).insert(
                copy.clone(),
                AgentClass {
                    holds,
                    sends: holds,
                },
            );
        }
        let mut revoked = Access::default();
        for state in [own, &self.rows] {
            for (agent, record) in state
                .agents
                .iter()
                .filter(|(agent, _)| *agent.without_entity() == *source)
            {
                let entity = agent.entity.clone();
                (revoked.agents).insert(
                    Address {
                        entity,
                        ..copy.clone()
                    },
                    record.clone(),
                );
            }
            for (key, record) in state.deployments.iter() {
                if let Some((_, number)) = deployment(key).filter(|(agent, _)| agent == source) {
                    (revoked.deployments).insert(format!("{copy}@{number}"), record.clone());
                }
            }
        }
        self.rows.adopt(&revoked);
        for (policy, _) in own.policies_with(&[Named::Agent(source)]) {
            let policy = policy.trim_start_matches("policies/");
            (self.report.left_out).push(format!(
                "the rules of policy {policy} that name {source}, which do not apply to {copy}"
            ));
        }
        Ok(())
    }

    fn policies(&mut self) {
        let (own, backup, wanted) = (self.own, self.backup, self.wanted);
        for (name, row) in backup
            .policies
            .iter()
            .filter(|(name, _)| !own.policies.contains_key(*name))
        {
            let has_deleted =
                self.report.is_own || (self.deleted_at)(&format!("policies/{name}")).is_some();
            // They can restrict any agent.
            let is_needed = !has_deleted && !wanted.agents.is_empty();
            if is_needed || self.takes(RestoreKind::Policies, has_deleted, name) {
                self.rows.policies.insert(name.clone(), row.clone());
                self.count(RestoreKind::Policies, 1);
            }
        }
    }

    fn finish(mut self) -> (Access, RestoreReport) {
        const NAMED_MAX: usize = 10;
        let added = BTreeSet::from_iter(
            self.rows
                .edited(&Access::default())
                .into_iter()
                .map(|(name, _)| name),
        );
        self.rows.former = selected(&self.backup.former, |row| added.contains(row));
        for ((kind, why), mut names) in self.omitted {
            if let Some(more) = names.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
                names.truncate(NAMED_MAX);
                names.push(format!("and {more} more"));
            }
            let text = format!(
                "{} {} ({why}); `--only {kind}` restores that kind",
                kind.noun(),
                names.join(", ")
            );
            self.report.left_out.push(text);
        }
        (self.rows, self.report)
    }
}

fn selected<K: Ord + Clone, V: Clone + PartialEq>(
    rows: &Table<K, V>,
    is_wanted: impl Fn(&K) -> bool,
) -> Table<K, V> {
    let wanted = rows.iter().filter(|(key, _)| is_wanted(key));
    wanted
        .map(|(key, row)| (key.clone(), row.clone()))
        .collect()
}
