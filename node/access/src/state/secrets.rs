//! Secrets: their sealed values, where a node may send them, and which agents may use them.

use std::collections::BTreeSet;

use caxton_capabilities::{
    Address, Classification,
    ExternalKind::{self, Database, Hook, Model, Tool},
    Name, WebOrigin,
};
use caxton_databases::Location;
use caxton_keys::secrets::Sealed;
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, ChangeRecord, of_tenant, unknown};

/// The grantee that stands for all agents of the tenant.
pub const ALL_AGENTS: &str = "*";

/// Where a node may send a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Binding {
    pub hosts: BTreeSet<WebOrigin>,
    /// Names in lower case.
    pub headers: BTreeSet<String>,
    pub body: bool,
    /// Entries of `tools.commands`.
    pub commands: BTreeSet<Name>,
    /// Servers of databases, as `Location::server` spells them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub databases: BTreeSet<String>,
}

impl Binding {
    pub fn has_host(&self, origin: &WebOrigin) -> bool {
        self.hosts.iter().any(|host| host.includes(origin))
    }

    /// Whether the value may be sent to this server in this header.
    pub fn allows(&self, origin: &WebOrigin, header: &str) -> bool {
        self.has_host(origin) && self.headers.contains(header)
    }
}

/// The value before a rotation, which is still masked, and valid for webhooks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreviousValue {
    pub sealed: Sealed,
    pub until_ms: u64,
}

/// Where a value is in AWS Secrets Manager.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsSource {
    /// The name or the ARN of the secret there.
    pub id: String,
    /// If that is a JSON object: its field with the value.
    pub field: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretRow {
    /// Counts the values, from 1.
    pub version: u64,
    pub classification: Classification,
    pub binding: Binding,
    /// Names of agents, or [`ALL_AGENTS`]. Some may be those of deleted agents: [`Access::is_granted`] decides.
    pub agents: BTreeSet<String>,
    /// Random; the key of its placeholders.
    pub salt: String,
    /// `None`: each node reads the value from `aws`, or else from its `secrets.directory`.
    pub sealed: Option<Sealed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws: Option<AwsSource>,
    pub previous: Option<PreviousValue>,
    /// Who set the value, and when.
    pub set: ChangeRecord,
    /// When an operator last changed the row.
    pub changed_ms: u64,
}

impl SecretRow {
    /// What its value is sealed with.
    ///
    /// SECURITY: an edited backup cannot move the value to another tenant, host or classification.
    pub fn context(&self, name: &Address) -> Vec<u8> {
        let Binding {
            hosts,
            headers,
            body,
            commands,
            databases,
        } = &self.binding;
        let mut context = serde_json::json!([
            "caxton secret 1",
            name,
            self.classification,
            hosts,
            headers,
            body,
            commands
        ]);
        // The values of 0.1 were sealed without this item.
        if let Some(items) = context.as_array_mut().filter(|_| !databases.is_empty()) {
            items.push(serde_json::json!(databases));
        }
        context.to_string().into_bytes()
    }

    fn check(&self) -> Result<(), ChangeError> {
        let class = self.classification;
        if class >= Classification::Confidential && self.agents.contains(ALL_AGENTS) {
            return Err(ChangeError::Invalid(format!(
                "a {class} secret is granted only to named agents; an internal one can be granted to all"
            )));
        }
        let plain = self
            .binding
            .databases
            .iter()
            .find(|server| !Location::has_tls(server));
        if let Some(server) = plain.filter(|_| class == Classification::Restricted) {
            return Err(ChangeError::Invalid(format!(
                "a restricted secret is sent only with TLS, not to `{server}`"
            )));
        }
        let is_loose = |host: &&WebOrigin| !host.is_tls() || host.is_pattern();
        match self
            .binding
            .hosts
            .iter()
            .find(is_loose)
            .filter(|_| class == Classification::Restricted)
        {
            Some(host) => Err(ChangeError::Invalid(format!(
                "a restricted secret is sent only with `https` to named hosts, not to `{host}`"
            ))),
            None => Ok(()),
        }
    }
}

impl Access {
    /// # Errors
    /// The secret does not exist.
    pub fn secret(&self, name: &Address) -> Result<&SecretRow, ChangeError> {
        self.secrets
            .get(name)
            .ok_or_else(|| unknown("secret", name))
    }

    /// Creates or replaces a secret, if its row is still `before`.
    ///
    /// # Errors
    /// The row has changed, or the new one contradicts its classification.
    pub fn set_secret(
        &mut self,
        name: &Address,
        before: Option<&SecretRow>,
        row: SecretRow,
    ) -> Result<(), ChangeError> {
        if self.secrets.get(name) != before {
            return Err(ChangeError::Changed {
                kind: "secret",
                name: name.to_string(),
            });
        }
        row.check()?;
        self.secrets.insert(name.clone(), row);
        Ok(())
    }

    /// Replaces the row of a secret by one with other data keys, if it is still `before`.
    pub fn replace_secret(&mut self, name: &Address, before: &SecretRow, next: &SecretRow) -> bool {
        let row = self.secrets.get_mut(name).filter(|row| *row == before);
        row.map(|row| row.clone_from(next)).is_some()
    }

    /// Grants a secret to an agent or to [`ALL_AGENTS`], or revokes that grant.
    ///
    /// # Errors
    /// The secret does not exist, or its classification forbids the grant.
    pub fn set_granted(
        &mut self,
        name: &Address,
        agent: &str,
        is_granted: bool,
        now_ms: u64,
    ) -> Result<(), ChangeError> {
        let before = self.secret(name)?.clone();
        if !is_granted && agent != ALL_AGENTS && before.agents.contains(ALL_AGENTS) {
            return Err(ChangeError::Invalid(format!(
                "secret `{name}` is granted to all agents: revoke `*`, and grant it to the others"
            )));
        }
        if let Ok(agent) = agent.parse() {
            self.forget_former_grantee(name, agent);
        }
        let mut row = SecretRow {
            changed_ms: now_ms,
            ..before.clone()
        };
        let has_changed = if is_granted {
            row.agents.insert(agent.to_owned())
        } else {
            row.agents.remove(agent)
        };
        if has_changed {
            return self.set_secret(name, Some(&before), row);
        }
        // A misspelt name must not look like a revocation.
        is_granted
            .then_some(())
            .ok_or_else(|| unknown("grant", format!("{name} to {agent}")))
    }

    /// The number of models, tools, databases and webhooks whose secret was deleted.
    pub fn users_without_secret(&self) -> usize {
        let models = (self.models.iter()).map(|(name, row)| (Model, name, row.secret.as_ref()));
        let tools = (self.tools.iter()).map(|(name, row)| (Tool, name, row.secret.as_ref()));
        let databases =
            (self.databases.iter()).map(|(name, row)| (Database, name, row.secret.as_ref()));
        let hooks = (self.hooks.iter()).map(|(name, row)| (Hook, name, Some(&row.secret)));
        let all = models.chain(tools).chain(databases).chain(hooks);
        all.filter(|(kind, user, secret)| {
            secret.is_some_and(|secret| self.secret_of(*kind, user, secret).is_none())
        })
        .count()
    }

    /// The models, tools, databases and webhooks that use a secret, each as `KIND NAME`.
    pub fn users_of(&self, secret: &Address) -> Vec<String> {
        self.naming(secret)
            .filter(|(kind, user)| self.secret_of(*kind, user, &secret.agent).is_some())
            .map(|(kind, user)| format!("{kind} {}", user.agent))
            .collect()
    }

    /// Those that contain the name of a secret. They may mean a deleted one.
    pub(super) fn naming<'a>(
        &'a self,
        secret: &'a Address,
    ) -> impl Iterator<Item = (ExternalKind, &'a Address)> {
        let models = of_tenant(&self.models, &secret.tenant)
            .map(|(name, row)| (Model, name, row.secret.as_ref()));
        let tools = of_tenant(&self.tools, &secret.tenant)
            .map(|(name, row)| (Tool, name, row.secret.as_ref()));
        let hooks = of_tenant(&self.hooks, &secret.tenant)
            .map(|(name, row)| (Hook, name, Some(&row.secret)));
        let databases = of_tenant(&self.databases, &secret.tenant)
            .map(|(name, row)| (Database, name, row.secret.as_ref()));
        let all = models.chain(tools).chain(databases).chain(hooks);
        all.filter(|(_, _, used)| *used == Some(&secret.agent))
            .map(|(kind, name, _)| (kind, name))
    }
}
