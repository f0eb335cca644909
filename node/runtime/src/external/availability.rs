//! Which secrets this node can use, and so which agents it can run.

use std::{
    collections::HashMap,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use caxton_access::state::{SecretRow, of_tenant};
use caxton_actors::ports::{AgentRecord, Desired, Version};
use caxton_capabilities::{Action, Address, Grant, Name, Pattern};
use caxton_cluster::checks::SecretCounts;

use super::{service::External, values::ValueError};

impl External {
    pub(super) fn failed_secrets(&self) -> MutexGuard<'_, HashMap<Address, Address>> {
        self.failed_secrets
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the secret on which an agent's last reaction has failed still cannot be used. Until then the reaction is not repeated,
    /// because its earlier calls would be.
    pub(crate) async fn still_lacks_secret(&self, agent: &Address) -> Option<String> {
        let agent = &*agent.without_entity();
        let name = self.failed_secrets().get(agent).cloned()?;
        let access = Arc::clone(&self.access.in_force().access);
        if let Some(row) = access.secrets.get(&name)
            && let Err(error) = self.values(&name, row).await
            && error.is_of_node()
        {
            return Some(format!(
                "node `{}` cannot use secret `{name}`: {error}",
                self.node
            ));
        }
        self.failed_secrets().remove(agent);
        None
    }

    /// Why this node cannot use the key of an agent's tenant, if the agent is restricted.
    pub fn lacks_tenant_key(&self, agent: &Address) -> Option<String> {
        if !self.is_restricted(agent) {
            return None;
        }
        let in_force = self.access.in_force();
        let mut keys = of_tenant(&in_force.access.tenant_keys, &agent.tenant);
        let error = keys.find_map(|(name, row)| self.tenant_keys.key(name, row).err())?;
        Some(error.to_string())
    }

    /// Why this node cannot run a version: it cannot use the key of a restricted agent's tenant, or a secret that was granted to
    /// the agent, that one of its models or tools has, or on which its last reaction has failed.
    pub(crate) fn lacks_secret(
        &self,
        agent: &Address,
        version: &Version,
        has_placeholders: bool,
    ) -> Option<String> {
        if let Some(reason) = self.lacks_tenant_key(agent) {
            return Some(reason);
        }
        let access = &self.access.in_force().access;
        let mut secrets = of_tenant(&access.secrets, &agent.tenant);
        let grants = || {
            version
                .rights
                .iter()
                .filter_map(|text| text.parse::<Grant>().ok())
        };
        let has_right = |action, name: &Address| {
            grants().any(|grant| grant.action == action && reaches(&grant.over, name))
        };
        let has_user = |secret: &Name| {
            let mut models = of_tenant(&access.models, &agent.tenant)
                .filter(|(_, row)| row.secret.as_ref() == Some(secret));
            let mut tools = of_tenant(&access.tools, &agent.tenant)
                .filter(|(_, row)| row.secret.as_ref() == Some(secret));
            let mut databases = of_tenant(&access.databases, &agent.tenant)
                .filter(|(_, row)| row.secret.as_ref() == Some(secret));
            models.any(|(name, _)| has_right(Action::Model, name))
                || databases.any(|(name, _)| has_right(Action::Database, name))
                || tools.any(|(name, _)| has_right(Action::Tool, name))
        };
        let failed = self.failed_secrets().get(&*agent.without_entity()).cloned();
        secrets.find_map(|(name, row)| {
            let error = self.values.check(row).err()?;
            // The grant of a restored agent counts here only once a reaction has failed on it.
            let is_needed = (has_placeholders && access.is_granted(name, &agent.agent, None))
                || has_user(&name.agent)
                || failed.as_ref() == Some(name);
            is_needed.then(|| format!("node `{}` cannot use secret `{name}`: {error}", self.node))
        })
    }

    /// Whether this node lacks the key or the directory of any secret, or the key of any tenant.
    pub fn has_locked_secrets(&self) -> bool {
        let access = Arc::clone(&self.access.in_force().access);
        access.secrets.values().any(|row| self.is_locked(row))
            || (access.tenant_keys.iter())
                .any(|(name, row)| self.tenant_keys.key(name, row).is_err())
    }

    /// Whether an agent may need a secret that this node cannot use. Its program is not inspected.
    pub fn may_lack_secret(&self, agent: &AgentRecord) -> bool {
        let version = agent
            .current_version()
            .filter(|_| agent.desired == Desired::Running);
        version.is_some_and(|version| self.lacks_secret(&agent.address, version, true).is_some())
    }

    /// Whether this node lacks the key or the directory of a secret.
    pub fn is_locked(&self, row: &SecretRow) -> bool {
        self.values.check(row).is_err()
    }

    /// Whether the stored value of a secret is older than `secrets.rotate_after`.
    pub fn is_value_due(&self, row: &SecretRow) -> bool {
        row.sealed.is_some()
            && Duration::from_millis(self.now_ms().saturating_sub(row.set.at_ms))
                >= self.rotate_after
    }

    /// Whether this node has no value from its directory or from AWS.
    pub fn is_missing(&self, name: &Address, row: &SecretRow) -> bool {
        match row.aws {
            Some(_) => matches!(self.aws_failure(name, row), Some((_, false))),
            None => row.sealed.is_none() && !self.values.has_file(name),
        }
    }

    /// Why this node's last request to AWS for a secret failed, and whether it still uses an earlier value.
    pub fn aws_failure(&self, name: &Address, row: &SecretRow) -> Option<(ValueError, bool)> {
        self.values.aws.as_ref()?.failure(name, row.aws.as_ref()?)
    }

    /// The secrets of the cluster as this node can use them; `None` if there are none.
    pub fn secret_counts(&self) -> Option<SecretCounts> {
        let access = Arc::clone(&self.access.in_force().access);
        let mut counts = SecretCounts {
            all: access.secrets.len(),
            without_secret: access.users_without_secret(),
            ..SecretCounts::default()
        };
        // Once for each key-encryption key: a development node looks on disk for one that it lacks.
        let mut usable = HashMap::new();
        for (name, row) in access.secrets.iter() {
            counts.due += usize::from(self.is_value_due(row));
            if row.aws.is_some() {
                counts.without_aws += usize::from(self.values.aws.is_none());
                counts.failing_in_aws += usize::from(self.aws_failure(name, row).is_some());
                continue;
            }
            let is_usable = usable
                .entry(row.sealed.as_ref().map(|sealed| &sealed.kek))
                .or_insert_with(|| self.values.check(row).is_ok());
            match (&row.sealed, *is_usable) {
                (Some(sealed), true) => {
                    counts.of_previous_key +=
                        usize::from(Some(&*sealed.kek) != self.values.keys.current_id())
                }
                (Some(_), false) => counts.locked += 1,
                (None, true) => counts.without_file += usize::from(!self.values.has_file(name)),
                (None, false) => counts.without_directory += 1,
            }
        }
        for (name, row) in access.tenant_keys.iter() {
            let Some(sealed) = &row.sealed else { continue };
            counts.tenant_keys += 1;
            if self.tenant_keys.key(name, row).is_err() {
                counts.locked_tenant_keys += 1;
            } else if Some(&*sealed.kek) != self.values.keys.current_id() {
                counts.of_previous_key += 1;
            }
        }
        (counts != SecretCounts::default()).then_some(counts)
    }
}

/// Whether a pattern covers a secret, a model, or some tool of a server.
pub fn reaches(pattern: &Pattern, name: &Address) -> bool {
    let own = name.agent.as_str();
    let names_it = |text: &str| text.split('/').next() == Some(own);
    match pattern {
        Pattern::Everything => true,
        Pattern::Tenant(tenant) => *tenant == name.tenant,
        Pattern::Thing(tenant, thing) => *tenant == name.tenant && names_it(thing.as_str()),
        Pattern::Things(tenant, prefix) => {
            *tenant == name.tenant
                && (own.starts_with(prefix.as_str()) || names_it(prefix.as_str()))
        }
        Pattern::Cluster
        | Pattern::Node
        | Pattern::Operator(_)
        | Pattern::Agent(_)
        | Pattern::Urls(_) => false,
    }
}
