//! The operators that a restore adds, and the roles that it returns to existing ones.

use caxton_capabilities::{Name, TenantId};

use super::{Planner, Reach, RestoreKind, selected};
use crate::state::{CreationKind, OperatorRow, Team, operators::RetiredDeployer};

impl Planner<'_> {
    pub(super) fn operators(&mut self) {
        let (own, backup, wanted) = (self.own, self.backup, self.wanted);
        for (name, saved) in backup.operators.iter() {
            let present = own.operators.get(name);
            let is_whole = present.is_none()
                && !matches!(wanted.reach, Reach::Tenant(_))
                && wanted.includes(RestoreKind::Operators);
            let row = if own.deleted_operators.contains_key(name) {
                if self.wanted.reach == Reach::Everything && wanted.includes(RestoreKind::Operators)
                {
                    self.report
                        .left_out
                        .push(format!("operator {name}, who was deleted"));
                }
                continue;
            } else if is_whole {
                saved.clone()
            } else {
                let is_same = present.is_none_or(|row| row.made.at_ms == saved.made.at_ms);
                self.missing_roles(name, saved, present, is_same)
            };
            let has_roles = !row.roles.is_empty() || !row.groups.is_empty();
            // A revoked operator's agents have no authority either.
            if present.is_none() && (is_whole || has_roles || saved.revoked.is_some()) {
                let password = CreationKind::Password.named(name);
                if let Some(lineage) = backup.lineage(&password) {
                    self.rows.lineages.insert(password, lineage.clone());
                }
                self.count(RestoreKind::Operators, 1);
            } else if !has_roles {
                continue;
            }
            self.rows.operators.insert(name.clone(), row);
        }
        // The restored versions must verify, whether or not their deployers return.
        if !self.report.is_own && !wanted.agents.is_empty() {
            self.rows.retired_deployers = selected(&backup.retired_deployers, |_| true);
            for (operator, row) in backup.operators.iter() {
                for (id, public) in &row.deployers {
                    let (operator, public) = (operator.clone(), public.clone());
                    (self.rows.retired_deployers)
                        .insert(id.clone(), RetiredDeployer { operator, public });
                }
            }
        }
    }

    /// The row of an operator with only the roles and teams in tenants that are restored for them.
    fn missing_roles(
        &mut self,
        name: &Name,
        saved: &OperatorRow,
        present: Option<&OperatorRow>,
        is_same: bool,
    ) -> OperatorRow {
        let mut takes = |tenant: Option<&TenantId>, noun: &str, held: &str| {
            let Some(tenant) = tenant.filter(|tenant| self.reaches(tenant)) else {
                return false;
            };
            let what = format!("{noun}{held} of operator {name}");
            if !is_same {
                (self.report.left_out).push(format!(
                    "{what}, whose name another operator has in this cluster"
                ));
                return false;
            }
            // Another cluster keeps no record of a role that it has taken from an operator.
            let has_deleted =
                self.has_deleted((RestoreKind::Roles, tenant), present.is_some(), |last| {
                    !last.had(name, held)
                });
            let is_taken = self.takes(RestoreKind::Roles, has_deleted, what);
            self.count(RestoreKind::Roles, is_taken.into());
            is_taken
        };
        let mut row = saved.clone();
        row.roles.retain(|role| {
            present.is_none_or(|row| !row.roles.contains(role))
                && takes(role.tenant.as_ref(), "", &role.to_string())
        });
        row.groups.retain(|group| {
            let tenant = group.parse().ok().map(|team: Team| team.tenant);
            present.is_none_or(|row| !row.groups.contains(group))
                && takes(tenant.as_ref(), "team ", group)
        });
        row
    }
}
