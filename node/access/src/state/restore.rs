//! What a restore asks for, and how it adds the rows of a backup. `plan` selects those rows.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentClass, TenantId, UnknownWord, vocabulary};
use serde::{Deserialize, Serialize};

use super::{Access, CreationKind, Table, Team, TenantRow};

vocabulary!(
    /// A kind of the things in a backup.
    RestoreKind, "kind" {
        Agents = "agents",
        Tenants = "tenants",
        /// Teams, and the roles of operators and groups in a tenant.
        Roles = "roles",
        Secrets = "secrets",
        Models = "models",
        Tools = "tools",
        Databases = "databases",
        Hooks = "hooks",
        Operators = "operators",
        Policies = "policies",
    }
);

impl RestoreKind {
    /// The word for one thing of this kind.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Agents => "agent",
            Self::Tenants => "tenant",
            Self::Roles => "role",
            Self::Secrets => "secret",
            Self::Models => "model",
            Self::Tools => "tool server",
            Self::Databases => "database",
            Self::Hooks => "webhook",
            Self::Operators => "operator",
            Self::Policies => "policy document",
        }
    }
}

/// The part of a backup that a restore is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    #[default]
    Everything,
    Tenant(TenantId),
    /// Some agents or entities of these tenants.
    AgentsOf(BTreeSet<TenantId>),
}

impl Reach {
    pub fn includes(&self, tenant: &TenantId) -> bool {
        match self {
            Self::Everything => true,
            Self::Tenant(only) => only == tenant,
            Self::AgentsOf(tenants) => tenants.contains(tenant),
        }
    }
}

/// What an operator wants from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub reach: Reach,
    /// Empty: all kinds.
    pub only: BTreeSet<RestoreKind>,
    /// The agents that will be restored.
    pub agents: BTreeSet<Address>,
    /// The agents that exist, and will get entities.
    pub agents_of_entities: BTreeSet<Address>,
    /// The name of the one agent, if it is restored under another one.
    pub copy: Option<Address>,
}

impl Wanted {
    pub fn includes(&self, kind: RestoreKind) -> bool {
        self.only.is_empty() || self.only.contains(&kind)
    }
}

/// What a restore does to the access state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    pub added: BTreeMap<RestoreKind, usize>,
    /// What it leaves out, and why.
    pub left_out: Vec<String>,
    /// What it changes besides, such as the block of a tenant.
    pub notes: Vec<String>,
    /// Tenants whose names belong to later ones. Their agents must not be restored.
    pub replaced_tenants: BTreeSet<TenantId>,
    /// Whether the backup is one of this cluster.
    pub is_own: bool,
}

impl Access {
    /// Adds the rows that [`Self::plan_restore`] has selected, or a part of them. A row that exists only becomes stricter, or gains
    /// the selected roles. API keys are never added: they may have been revoked after the backup.
    pub fn adopt(&mut self, other: &Self) {
        fn add<K: Ord + Clone, V: Clone + PartialEq>(own: &mut Table<K, V>, other: &Table<K, V>) {
            for (key, row) in other.iter() {
                own.add(key.clone(), row.clone());
            }
        }
        self.adopt_former(other);
        for (key, record) in other.deleted_tenants.iter() {
            self.deleted_tenants.insert(key.clone(), record.clone());
        }
        for name in other.deleted_operators.keys() {
            if !self.operators.contains_key(name) {
                self.deleted_operators.add(name.clone(), ());
            }
        }
        for (name, row) in other.operators.iter() {
            if let Some(own) = self.operators.get_mut(name) {
                own.roles.extend(row.roles.iter().cloned());
                own.groups.extend(row.groups.iter().cloned());
            } else if !self.deleted_operators.contains_key(name) {
                self.operators.insert(name.clone(), row.clone());
            }
        }
        for (name, row) in other.tenants.iter() {
            self.adopt_tenant(name, row);
        }
        for (agent, class) in other.classes.iter() {
            let own = self.classes.get(agent).unwrap_or(class);
            let stricter = AgentClass {
                holds: own.holds.max(class.holds),
                sends: own.sends.max(class.sends),
            };
            if self.classes.get(agent) != Some(&stricter) {
                self.classes.insert(agent.clone(), stricter);
            }
        }
        add(&mut self.policies, &other.policies);
        add(&mut self.tokens, &other.tokens);
        add(&mut self.agents, &other.agents);
        add(&mut self.deployments, &other.deployments);
        add(&mut self.secrets, &other.secrets);
        add(&mut self.models, &other.models);
        add(&mut self.tools, &other.tools);
        add(&mut self.hooks, &other.hooks);
        add(&mut self.databases, &other.databases);
        add(&mut self.groups, &other.groups);
        add(&mut self.levels, &other.levels);
        add(&mut self.lineages, &other.lineages);
        add(&mut self.retired_deployers, &other.retired_deployers);
        self.adopt_tenant_keys(other);
    }

    fn adopt_tenant(&mut self, name: &TenantId, row: &TenantRow) {
        let Some(own) = self.tenants.get_mut(name) else {
            return self.tenants.insert(name.clone(), row.clone());
        };
        let before = (own.quota.clone(), own.blocked.is_some());
        for (limit, most) in &row.quota {
            let own = own.quota.entry(limit.clone()).or_insert(*most);
            *own = (*own).min(*most);
        }
        own.blocked = own.blocked.take().or_else(|| row.blocked.clone());
        own.group_roles.extend(row.group_roles.iter().cloned());
        if before != (own.quota.clone(), own.blocked.is_some()) {
            self.forget_levels(name);
        }
    }

    /// The things in this state of a backup, each with its kind and, if it has one, its tenant.
    pub fn contents(&self) -> Vec<(RestoreKind, Option<TenantId>, String)> {
        fn named<R>(
            kind: RestoreKind,
            rows: &Table<Address, R>,
        ) -> impl Iterator<Item = (RestoreKind, Option<TenantId>, String)> {
            rows.keys()
                .map(move |name| (kind, Some(name.tenant.clone()), name.to_string()))
        }
        let mut all = Vec::new();
        for (name, row) in self.tenants.iter() {
            all.push((RestoreKind::Tenants, Some(name.clone()), name.to_string()));
            let roles = row
                .group_roles
                .iter()
                .map(|(group, role)| format!("{role} of group {group}"));
            all.extend(roles.map(|text| (RestoreKind::Roles, Some(name.clone()), text)));
        }
        for (name, row) in self.operators.iter() {
            all.push((RestoreKind::Operators, None, name.to_string()));
            for role in row.roles.iter().filter(|role| role.tenant.is_some()) {
                all.push((
                    RestoreKind::Roles,
                    role.tenant.clone(),
                    format!("{role} of operator {name}"),
                ));
            }
            for team in row
                .groups
                .iter()
                .filter_map(|group| group.parse::<Team>().ok())
            {
                all.push((
                    RestoreKind::Roles,
                    Some(team.tenant.clone()),
                    format!("team {team} of operator {name}"),
                ));
            }
        }
        all.extend(
            self.policies
                .keys()
                .map(|name| (RestoreKind::Policies, None, name.to_string())),
        );
        all.extend(named(RestoreKind::Secrets, &self.secrets));
        all.extend(named(RestoreKind::Models, &self.models));
        all.extend(named(RestoreKind::Tools, &self.tools));
        all.extend(named(RestoreKind::Databases, &self.databases));
        all.extend(named(RestoreKind::Hooks, &self.hooks));
        all
    }

    /// Removes what no restore adds, and makes up most of a large state: API keys, with their sources.
    pub fn strip_keys(&mut self) {
        self.keys = Table::default();
        self.forget_lineages(|_, creation, _| creation.kind != CreationKind::Password);
    }
}
