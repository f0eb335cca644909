//! Keeps a new holder of a name from inheriting what other rows gave to the deleted one.
//!
//! Policies, grants and webhooks are written with names, and may be written before the named thing exists. When that thing is
//! deleted, the table `former` notes for each such row that it means the former holder, with its id if that is an agent:
//!
//! | row | effect | ends when |
//! |---|---|---|
//! | a policy | nothing can be created under the name | the policy's text changes |
//! | a secret | the grant is valid only for the agent with that id | the secret is granted to the name again |
//! | a webhook | it delivers only to the agent with that id | the webhook is set again |
//! | a model, server of tools, database or webhook whose secret was deleted | it does not use a later secret of that name | it is set again |
//!
//! An agent keeps its id in a backup, so a restored one has its grants and webhooks again.
//!
//! Operators are not noted here. Tokens, runs and the agents of all ledgers name them, so their names are never used again.

use std::collections::{BTreeMap, BTreeSet};

use caxton_capabilities::{Address, AgentId, ExternalKind, Name, TenantId};

use super::{
    Access, ChangeError, SecretRow, Table, hook_sender,
    mentions::{Mentions, Named},
    of_tenant,
};

/// The deleted things that one row names, each with its id if it is an agent.
pub(super) type FormerHolders = BTreeMap<String, Option<String>>;

fn policy_row(name: &Name) -> String {
    format!("policies/{name}")
}

fn secret_row(name: &Address) -> String {
    format!("secrets/{name}")
}

fn hook_row(name: &Address) -> String {
    format!("hooks/{name}")
}

/// The row of a model, server of tools, database or webhook.
fn user_row(kind: ExternalKind, name: &Address) -> String {
    match kind {
        ExternalKind::Model => format!("models/{name}"),
        ExternalKind::Tool => format!("tools/{name}"),
        ExternalKind::Database => format!("databases/{name}"),
        _ => hook_row(name),
    }
}

/// The rows of such a table that a change has replaced or removed.
fn replaced<V: Clone + PartialEq>(
    kind: ExternalKind,
    table: &Table<Address, V>,
) -> impl Iterator<Item = String> {
    let edits = table.edits().filter(|(_, before, _)| before.is_some());
    edits.map(move |(name, _, _)| user_row(kind, name))
}

/// The keys that a change has added, each with `true`, and those that it has removed.
fn added_or_removed<K: Ord + Clone, V: Clone + PartialEq>(
    table: &Table<K, V>,
) -> impl Iterator<Item = (&K, bool)> {
    let edits = table.edits();
    edits.filter_map(|(key, before, after)| {
        (before.is_some() != after.is_some()).then_some((key, after.is_some()))
    })
}

impl Access {
    /// Completes a change: notes the names that it deletes, and checks those that it creates.
    pub(crate) fn settle_names(&mut self) -> Result<(), ChangeError> {
        self.forget_replaced_rows();
        let mut notes = self.check_names()?;
        for (secret, _) in added_or_removed(&self.secrets).filter(|(_, is_added)| !is_added) {
            let name = Named::External(ExternalKind::Secret, secret).to_string();
            let users = self.naming(secret);
            notes.extend(users.map(|(kind, user)| (user_row(kind, user), name.clone())));
        }
        for (row, name) in notes {
            self.note_former(row, name, None);
        }
        Ok(())
    }

    fn forget_replaced_rows(&mut self) {
        let policies = self.policies.edits().filter_map(|(name, before, after)| {
            let is_same = after.map(|row| &row.text) == Some(&before?.text);
            (!is_same).then(|| policy_row(name))
        });
        let secrets = self.secrets.edits().filter(|(_, _, after)| after.is_none());
        let rows: Vec<String> = policies
            .chain(replaced(ExternalKind::Model, &self.models))
            .chain(replaced(ExternalKind::Tool, &self.tools))
            .chain(replaced(ExternalKind::Database, &self.databases))
            .chain(replaced(ExternalKind::Hook, &self.hooks))
            .chain(secrets.map(|(name, _, _)| secret_row(name)))
            .collect();
        for row in rows {
            self.former.remove(&row);
        }
    }

    /// Refuses the creation of a reserved name. Returns the deleted names with the policies that contain them.
    fn check_names(&self) -> Result<Vec<(String, String)>, ChangeError> {
        let senders: Vec<(Name, bool)> = added_or_removed(&self.hooks)
            .filter_map(|(hook, is_added)| Some((hook_sender(&hook.agent)?, is_added)))
            .collect();
        let external = |kind| move |(name, is_added)| (Named::External(kind, name), is_added);
        // A block is never refused, although it can add the tenant's row.
        let tenants = added_or_removed(&self.tenants)
            .filter(|(name, _)| (self.tenants.get(*name)).is_none_or(|row| row.blocked.is_none()));
        let changed = (tenants.map(|(name, is_added)| (Named::Tenant(name), is_added)))
            .chain(added_or_removed(&self.keys).map(|(name, added)| (Named::ApiKey(name), added)))
            .chain(added_or_removed(&self.secrets).map(external(ExternalKind::Secret)))
            .chain(added_or_removed(&self.models).map(external(ExternalKind::Model)))
            .chain(added_or_removed(&self.tools).map(external(ExternalKind::Tool)))
            .chain(added_or_removed(&self.databases).map(external(ExternalKind::Database)))
            .chain(added_or_removed(&self.hooks).map(external(ExternalKind::Hook)))
            .chain((senders.iter()).map(|(name, is_added)| (Named::HookSender(name), *is_added)));
        let mut deleted = Vec::new();
        for (named, is_added) in changed {
            if is_added {
                self.refuse_reserved(named)?;
            } else {
                deleted.push(named);
            }
        }
        Ok(self.policies_with(&deleted))
    }

    /// The rows of the policies that contain one of these names, each with that name.
    pub(super) fn policies_with(&self, names: &[Named<'_>]) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (policy, row) in self.policies.iter().take_while(|_| !names.is_empty()) {
            let mentions = Mentions::of(&row.text);
            let contained = names.iter().filter(|named| mentions.contains(**named));
            found.extend(contained.map(|named| (policy_row(policy), named.to_string())));
        }
        found
    }

    /// A row that means an earlier holder of the name goes on meaning that one.
    fn note_former(&mut self, row: String, name: String, id: Option<AgentId>) {
        let mut holders = self.former.get(&row).cloned().unwrap_or_default();
        (holders.entry(name)).or_insert_with(|| id.map(|id| id.to_string()));
        self.former.insert(row, holders);
    }

    fn refuse_reserved(&self, named: Named<'_>) -> Result<(), ChangeError> {
        let name = named.to_string();
        let reserves = |policy: &&Name| {
            let holders = self.former.get(&policy_row(policy));
            holders.is_some_and(|holders| holders.contains_key(&name))
        };
        match self.policies.keys().find(reserves).cloned() {
            Some(policy) => Err(ChangeError::Reserved { name, policy }),
            None => Ok(()),
        }
    }

    /// An error if a policy contains the name of a deleted tenant.
    pub fn refuse_reserved_tenant(&self, tenant: &TenantId) -> Result<(), ChangeError> {
        self.refuse_reserved(Named::Tenant(tenant))
    }

    /// An error if a policy contains the name of a deleted agent.
    pub fn refuse_reserved_agent(&self, agent: &Address) -> Result<(), ChangeError> {
        self.refuse_reserved(Named::Agent(agent))
    }

    /// Prepares the deletion of an agent: the rows that name it mean only this id from now on. Its class stays, because it protects
    /// the agent's dead letters, but no longer permits declassifying.
    pub(crate) fn retire_agent(&mut self, agent: &Address, id: AgentId) {
        let secrets = of_tenant(&self.secrets, &agent.tenant)
            .filter(|(_, row)| row.agents.contains(agent.agent.as_str()));
        let hooks =
            of_tenant(&self.hooks, &agent.tenant).filter(|(_, row)| row.agent == agent.agent);
        let policies = self.policies_with(&[Named::Agent(agent)]).into_iter();
        let rows: Vec<String> = (secrets.map(|(name, _)| secret_row(name)))
            .chain(hooks.map(|(name, _)| hook_row(name)))
            .chain(policies.map(|(row, _)| row))
            .collect();
        for row in rows {
            self.note_former(row, Named::Agent(agent).to_string(), Some(id));
        }
        if let Some(class) = self.classes.get_mut(agent) {
            class.sends = class.holds;
        }
    }

    /// Whether a row that names this agent means the one with this id. `None` stands for no agent, or a later one.
    fn means(&self, row: &str, agent: &Address, id: Option<AgentId>) -> bool {
        let holders = self.former.get(row);
        let former = holders.and_then(|all| all.get(&Named::Agent(agent).to_string()));
        former.is_none_or(|former| id.is_some_and(|id| *former == Some(id.to_string())))
    }

    /// Whether the agent of the secret's tenant with this name and id may use the secret.
    pub fn is_granted(&self, secret: &Address, agent: &Name, id: Option<AgentId>) -> bool {
        let is_granted = |row: &SecretRow| {
            let address = Address::new(secret.tenant.clone(), agent.clone());
            row.agents.contains(super::ALL_AGENTS)
                || (row.agents.contains(agent.as_str())
                    && self.means(&secret_row(secret), &address, id))
        };
        self.secrets.get(secret).is_some_and(is_granted)
    }

    /// Whether a webhook was set for the agent with this id, and not for a deleted one of the same name.
    pub fn is_hook_for(&self, hook: &Address, agent: &Address, id: AgentId) -> bool {
        self.means(&hook_row(hook), agent, Some(id))
    }

    /// The secret that a model, server of tools, database or webhook was set with; `None` if that one was deleted.
    pub fn secret_of(
        &self,
        kind: ExternalKind,
        user: &Address,
        secret: &Name,
    ) -> Option<&SecretRow> {
        let secret = Address::new(user.tenant.clone(), secret.clone());
        let is_former = self.former.get(&user_row(kind, user)).is_some_and(|all| {
            all.contains_key(&Named::External(ExternalKind::Secret, &secret).to_string())
        });
        self.secrets.get(&secret).filter(|_| !is_former)
    }

    /// Lets a grant mean whichever agent has this name now, or gets it next.
    pub(super) fn forget_former_grantee(&mut self, secret: &Address, agent: Name) {
        let (row, agent) = (
            secret_row(secret),
            Address::new(secret.tenant.clone(), agent),
        );
        if let Some(mut holders) = self.former.remove(&row) {
            holders.remove(&Named::Agent(&agent).to_string());
            if !holders.is_empty() {
                self.former.insert(row, holders);
            }
        }
    }

    /// Lets policies mean again the tenants, secrets, models, tools, databases and webhooks that a backup of this cluster brings
    /// back: they are the ones that the policies were written for.
    pub fn release_names(&mut self, restored: &Self) {
        let external = |kind| move |name| Named::External(kind, name).to_string();
        let senders = restored
            .hooks
            .keys()
            .filter_map(|hook| hook_sender(&hook.agent));
        let names: BTreeSet<String> = (restored
            .tenants
            .keys()
            .map(|name| Named::Tenant(name).to_string()))
        .chain(restored.secrets.keys().map(external(ExternalKind::Secret)))
        .chain(restored.models.keys().map(external(ExternalKind::Model)))
        .chain(restored.tools.keys().map(external(ExternalKind::Tool)))
        .chain(
            restored
                .databases
                .keys()
                .map(external(ExternalKind::Database)),
        )
        .chain(restored.hooks.keys().map(external(ExternalKind::Hook)))
        .chain(senders.map(|sender| Named::HookSender(&sender).to_string()))
        .collect();
        for row in Vec::from_iter(self.policies.keys().map(policy_row)) {
            if let Some(holders) = self.former.get_mut(&row) {
                holders.retain(|name, _| !names.contains(name));
            }
        }
    }

    /// Adds the notes of another cluster's export for the rows that this state lacks. It must precede those rows.
    pub(super) fn adopt_former(&mut self, other: &Self) {
        for (row, holders) in other.former.iter() {
            let is_own = match row.split_once('/') {
                Some(("policies", name)) => {
                    (name.parse()).is_ok_and(|name: Name| self.policies.contains_key(&name))
                }
                Some(("secrets", name)) => {
                    (name.parse()).is_ok_and(|name: Address| self.secrets.contains_key(&name))
                }
                Some(("hooks", name)) => {
                    (name.parse()).is_ok_and(|name: Address| self.hooks.contains_key(&name))
                }
                Some(("models", name)) => {
                    (name.parse()).is_ok_and(|name: Address| self.models.contains_key(&name))
                }
                Some(("tools", name)) => {
                    (name.parse()).is_ok_and(|name: Address| self.tools.contains_key(&name))
                }
                Some(("databases", name)) => {
                    (name.parse()).is_ok_and(|name: Address| self.databases.contains_key(&name))
                }
                _ => false,
            };
            if !is_own {
                self.former.insert(row.clone(), holders.clone());
            }
        }
    }
}
