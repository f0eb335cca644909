//! The rows in the form in which decisions look them up. Only the entries of edited rows are made again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use caxton_capabilities::{
    AccessSnapshot, Address, AgentClass, Issuers, Name, PrincipalFacts, Quota, Revoked, SharedMap,
    SharedSet, TenantId,
};
use caxton_config::identities::Identities;
use caxton_policy::Directory;

use super::{Access, OperatorRow, RoleGrant, TenantRow, deployment, hook_sender, tenants::quota};
use crate::api_keys::ListedKeys;

/// What follows from the committed rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    pub(crate) keys: ListedKeys,
    /// The keys of sessions of the console.
    pub(super) logins: SharedSet<Name>,
    pub(crate) identities: Arc<Identities>,
    directory: Directory,
    classes: SharedMap<Address, AgentClass>,
    revoked_operators: SharedSet<Name>,
    revoked_agents: SharedSet<Address>,
    revoked_versions: SharedSet<(Address, u64)>,
    revoked_tokens: Revoked,
    pub(super) blocked_tenants: SharedSet<TenantId>,
    quotas: SharedMap<TenantId, Quota>,
    /// The roles of each group in all tenants.
    group_roles: Arc<BTreeMap<String, BTreeSet<RoleGrant>>>,
}

/// Two states with the same rows are equal, also if the edits of one are not indexed yet.
impl PartialEq for Index {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Index {}

impl Index {
    pub(super) fn roles_of(&self, row: &OperatorRow) -> BTreeSet<RoleGrant> {
        let of_groups = row
            .groups
            .iter()
            .filter_map(|group| self.group_roles.get(group));
        of_groups.flatten().chain(&row.roles).cloned().collect()
    }
}

fn operator_facts(row: &OperatorRow, index: &Index) -> PrincipalFacts {
    let roles = index.roles_of(row);
    PrincipalFacts {
        groups: row.groups.iter().map(|one| one.as_str().into()).collect(),
        roles: (roles.iter())
            .filter(|held| held.tenant.is_none())
            .map(|held| held.role)
            .collect(),
        tenant_roles: (roles.iter())
            .filter_map(|held| Some((held.role, held.tenant.clone()?)))
            .collect(),
        ..PrincipalFacts::default()
    }
}

impl Access {
    /// The index of the present rows.
    pub(crate) fn index(&self) -> Index {
        let mut index = self.index.clone();
        self.index_keys(&mut index);
        let changed_groups = self.index_group_roles(&mut index);
        self.index_operators(&mut index, &changed_groups);
        for (name, _, row) in self.tenants.edits() {
            let is_blocked = row.is_some_and(|row| row.blocked.is_some());
            index.blocked_tenants.set(name, is_blocked);
            index.quotas.set(name, row.map(|row| quota(&row.quota)));
            (index.directory.tenant_owners).set(name, self.tenant_owner(name));
        }
        for (agent, _, groups) in self.groups.edits() {
            let facts = groups.map(|groups| PrincipalFacts {
                groups: groups.iter().map(|one| one.as_str().into()).collect(),
                ..PrincipalFacts::default()
            });
            index.directory.agents.set(agent, facts.map(Arc::new));
        }
        for (agent, _, class) in self.classes.edits() {
            index.classes.set(agent, class.copied());
        }
        for (agent, _, record) in self.agents.edits() {
            index.revoked_agents.set(agent, record.is_some());
        }
        for (key, _, record) in self.deployments.edits() {
            if let Some(version) = deployment(key) {
                index.revoked_versions.set(&version, record.is_some());
            }
        }
        for (token, _, record) in self.tokens.edits() {
            index.revoked_tokens.set_token(token, record.is_some());
        }
        index
    }

    fn index_keys(&self, index: &mut Index) {
        for before in self.keys.edits().filter_map(|(_, before, _)| before) {
            index.keys.remove(before);
        }
        for (name, _, row) in self.keys.edits() {
            (index.logins).set(name, row.is_some_and(|row| row.login.is_some()));
            if let Some(row) = row {
                index.keys.insert(name, row);
            }
        }
    }

    /// Returns the groups whose roles have changed.
    fn index_group_roles(&self, index: &mut Index) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        for (_, before, row) in self.tenants.edits() {
            let [before, after] = [before, row].map(|row: Option<&TenantRow>| {
                row.map(|row| row.group_roles.clone()).unwrap_or_default()
            });
            for held in before.symmetric_difference(&after) {
                let (all, (group, role)) = (Arc::make_mut(&mut index.group_roles), held);
                let roles = all.entry(group.clone()).or_default();
                if after.contains(held) {
                    roles.insert(role.clone());
                } else if roles.remove(role) && roles.is_empty() {
                    all.remove(group);
                }
                changed.insert(group.clone());
            }
        }
        changed
    }

    /// Webhooks send as operators, so policies know both by these facts.
    fn index_operators(&self, index: &mut Index, changed_groups: &BTreeSet<String>) {
        let hooks = self.hooks.edits();
        let senders: Vec<Name> = hooks
            .filter_map(|(name, _, _)| hook_sender(&name.agent))
            .collect();
        let operators = self.operators.edits().map(|(name, _, _)| name);
        let all = self
            .operators
            .iter()
            .take_while(|_| !changed_groups.is_empty());
        let members = all.filter(|(_, row)| !row.groups.is_disjoint(changed_groups));
        for name in operators
            .chain(&senders)
            .chain(self.deleted_operators.edits().map(|(name, _, _)| name))
            .chain(members.map(|(name, _)| name))
        {
            let row = self.operators.get(name);
            let facts = row.map(|row| operator_facts(row, index)).or_else(|| {
                let (address, hook) = self.hook_of_sender(name)?;
                Some(PrincipalFacts {
                    tenant: Some(address.tenant.clone()),
                    attributes: [("webhook".into(), hook.agent.as_str().into())].into(),
                    ..PrincipalFacts::default()
                })
            });
            index.directory.operators.set(name, facts.map(Arc::new));
            // SECURITY: tokens that were issued on behalf of a deleted operator end with them.
            let is_revoked = row.is_some_and(|row| row.revoked.is_some())
                || self.deleted_operators.contains_key(name);
            index.revoked_operators.set(name, is_revoked);
        }
        if self.operators.edits().next().is_some() {
            index.identities = Arc::new(self.identities());
        }
    }

    /// The operators, agents and tenants that policies can refer to.
    pub fn directory(&self) -> Directory {
        self.index().directory
    }

    /// The data besides policies on which decisions are based.
    pub(crate) fn snapshot(&self, issuers: Issuers) -> AccessSnapshot {
        let index = self.index();
        AccessSnapshot {
            epoch: self.epoch.max(1),
            operators: index.directory.operators,
            agents: index.directory.agents,
            classes: index.classes,
            revoked_operators: index.revoked_operators,
            revoked_agents: index.revoked_agents,
            revoked_versions: index.revoked_versions,
            blocked_tenants: index.blocked_tenants,
            quotas: index.quotas,
            is_frozen: self.frozen.is_some(),
            issuers,
            revoked: index.revoked_tokens,
        }
    }
}
