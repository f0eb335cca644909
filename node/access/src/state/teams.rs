//! Teams: groups of operators that belong to a tenant, and the roles that groups have in tenants.
//!
//! A team is the group `NAME@TENANT`. Its members have it in their rows like any other group. The tenant in its name keeps its owner from
//! the groups of administrators and of an identity provider.

use std::{collections::BTreeSet, fmt, str::FromStr};

use caxton_capabilities::{Name, Role, TenantId};

use super::{Access, ChangeError, OperatorRow, RoleGrant, bounded, unknown};

/// Of one operator. Each is a parent of the principal in every decision.
pub(super) const GROUPS_MAX: usize = 64;
/// Roles of groups in one tenant.
const ROLES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Team {
    name: Name,
    pub tenant: TenantId,
}

impl FromStr for Team {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, tenant) = text
            .split_once('@')
            .filter(|_| text.len() <= 64)
            .unwrap_or_default();
        let parts = name.parse().ok().zip(tenant.parse().ok());
        let (name, tenant) = parts.ok_or("expected `NAME@TENANT` of at most 64 characters; other groups are set with `caxton operator set`")?;
        Ok(Self { name, tenant })
    }
}

impl fmt::Display for Team {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.tenant)
    }
}

impl Access {
    /// Replaces the members of a team. Without members it is deleted, with its roles.
    pub fn set_team(&mut self, team: &Team, members: &BTreeSet<Name>) -> Result<(), ChangeError> {
        self.active_tenant(&team.tenant)?;
        let group = team.to_string();
        for member in members {
            let row = self
                .operators
                .get(member)
                .ok_or_else(|| unknown("operator", member))?;
            if !row.groups.contains(&group) {
                bounded(row.groups.len(), "groups of one operator", GROUPS_MAX)?;
            }
        }
        if members.is_empty() {
            // A misspelt name must not look like a removed access.
            let has_role = (self.tenants.values().flat_map(|row| &row.group_roles))
                .any(|(holder, _)| *holder == group);
            if !has_role && !self.has_operator_in(&group) {
                return Err(ChangeError::NoGroup(group));
            }
            self.delete_groups(|other| other == group);
        }
        let changed = self
            .operators
            .iter()
            .filter(|(name, row)| members.contains(name) != row.groups.contains(&group));
        for name in Vec::from_iter(changed.map(|(name, _)| name.clone())) {
            if let Some(row) = self.operators.get_mut(&name)
                && !row.groups.remove(&group)
            {
                row.groups.insert(group.clone());
            }
        }
        Ok(())
    }

    /// Gives a group a role in a tenant, or takes it away.
    pub fn set_group_role(
        &mut self,
        tenant: &TenantId,
        group: &str,
        role: Role,
        is_held: bool,
    ) -> Result<(), ChangeError> {
        self.active_tenant(tenant)?;
        // SECURITY: the members of a later group with that name would get the role.
        let is_known = self.has_operator_in(group);
        if is_held && !is_known {
            return Err(ChangeError::NoGroup(group.to_owned()));
        }
        let held = (
            group.to_owned(),
            RoleGrant {
                role,
                tenant: Some(tenant.clone()),
            },
        );
        let roles = &mut self
            .tenants
            .get_mut(tenant)
            .ok_or_else(|| unknown("tenant", tenant))?
            .group_roles;
        if !is_held {
            // A misspelt name must not look like a revocation.
            return (roles.remove(&held) || is_known)
                .then_some(())
                .ok_or_else(|| unknown("role", format!("{} of {group}", held.1)));
        }
        if !roles.contains(&held) {
            bounded(roles.len(), "roles of groups in a tenant", ROLES_MAX)?;
        }
        roles.insert(held);
        Ok(())
    }

    /// A group of an identity provider can have an `@` too.
    pub(super) fn is_team(&self, group: &str) -> bool {
        (group.parse()).is_ok_and(|team: Team| self.tenants.contains_key(&team.tenant))
    }

    pub(super) fn has_operator_in(&self, group: &str) -> bool {
        (self.operators.values()).any(|row| row.groups.contains(group))
    }

    fn active_tenant(&self, tenant: &TenantId) -> Result<(), ChangeError> {
        self.refuse_deleting(tenant)?;
        let missing = || ChangeError::NotCreated(tenant.clone());
        self.tenants
            .contains_key(tenant)
            .then_some(())
            .ok_or_else(missing)
    }

    /// SECURITY: they would otherwise belong to a later tenant of the same name.
    pub(super) fn delete_teams_of(&mut self, tenant: &TenantId) {
        self.delete_groups(|group| group.parse().is_ok_and(|team: Team| team.tenant == *tenant));
    }

    fn delete_groups(&mut self, is_deleted: impl Fn(&str) -> bool) {
        let members = self
            .operators
            .iter()
            .filter(|(_, row)| row.groups.iter().any(|group| is_deleted(group)));
        for name in Vec::from_iter(members.map(|(name, _)| name.clone())) {
            if let Some(row) = self.operators.get_mut(&name) {
                row.groups.retain(|group| !is_deleted(group));
            }
        }
        let tenants = self
            .tenants
            .iter()
            .filter(|(_, row)| row.group_roles.iter().any(|(group, _)| is_deleted(group)));
        for name in Vec::from_iter(tenants.map(|(name, _)| name.clone())) {
            if let Some(row) = self.tenants.get_mut(&name) {
                row.group_roles.retain(|(group, _)| !is_deleted(group));
            }
        }
    }

    /// The roles of an operator, with those of their groups.
    pub fn roles_of(&self, row: &OperatorRow) -> BTreeSet<RoleGrant> {
        self.index().roles_of(row)
    }
}
