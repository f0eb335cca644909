//! Models, servers of tools, databases and webhooks.
//!
//! Their names are `TENANT/NAME`, in the form of an agent's address.

use std::collections::BTreeMap;

use caxton_capabilities::{Address, EntityId, Name, TenantId, UnknownWord, vocabulary};
use caxton_egress::{CallFailure, ServerHeaders};
use serde::{Deserialize, Serialize};

use super::{Access, ChangeError, ChangeRecord, Table, bounded};

/// Webhooks of all tenants: a delivery searches their names.
const HOOKS_MAX: usize = 8_192;
/// Servers of tools of one tenant: each can be a process on each node.
const TOOL_SERVERS_MAX: usize = 32;
/// Databases of one tenant: each has connections on each node.
const DATABASES_MAX: usize = 32;
/// How the name of a webhook's sender begins.
pub(super) const SENDER_PREFIX: &str = "hook-";

vocabulary!(
    /// The protocol of a model's server.
    Provider, "provider" {
        Openai = "openai",
        OpenaiResponses = "openai-responses",
        Anthropic = "anthropic",
        Ollama = "ollama",
    }
);

vocabulary!(
    /// How the sender of a webhook signs.
    Signature, "signature" {
        /// Standard Webhooks.
        Standard = "standard",
        /// `X-Hub-Signature-256`.
        Github = "github",
    }
);

/// What may be used of a model in one day. `None`: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    pub calls: Option<u64>,
    pub tokens: Option<u64>,
}

/// The headers of each request to a model or a server of tools. Names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestHeaders {
    pub plain: BTreeMap<String, String>,
    /// The one that takes the secret, in place of the protocol's own.
    pub of_secret: Option<String>,
}

impl RequestHeaders {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// # Errors
    /// One of them is not permitted.
    pub fn parsed(&self) -> Result<ServerHeaders, CallFailure> {
        ServerHeaders::parse(&self.plain, self.of_secret.as_deref())
    }

    /// The header with the secret, for a protocol that has it in `usual`.
    pub fn secret_header<'a>(&'a self, usual: &'a str) -> &'a str {
        self.of_secret.as_deref().unwrap_or(usual)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ModelRow {
    pub provider: Provider,
    pub url: String,
    /// The provider's name of it.
    pub model: String,
    pub secret: Option<Name>,
    #[serde(default, skip_serializing_if = "RequestHeaders::is_empty")]
    pub headers: RequestHeaders,
    /// A JSON object for each request. It is kept as text, so that its numbers stay as they were signed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fields: String,
    /// Of one completion.
    pub tokens_max: u64,
    pub tenant_budget: Budget,
    /// Of each agent.
    pub agent_budget: Budget,
    pub changed: ChangeRecord,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ToolServer {
    Url(String),
    /// An entry of `tools.commands`.
    Command(Name),
}

/// How nodes get access tokens for a server of tools.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OAuthClient {
    pub token_url: String,
    pub client_id: String,
    pub scope: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ToolRow {
    pub server: ToolServer,
    pub secret: Option<Name>,
    #[serde(default, skip_serializing_if = "RequestHeaders::is_empty")]
    pub headers: RequestHeaders,
    /// Set if the secret is that of an OAuth client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuthClient>,
    /// The digest of each tool's description, as an operator has approved it.
    pub approved: BTreeMap<String, String>,
    pub changed: ChangeRecord,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseRow {
    pub settings: caxton_databases::Settings,
    /// It has the password.
    pub secret: Option<Name>,
    pub changed: ChangeRecord,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HookRow {
    /// The receiver, in the same tenant.
    pub agent: Name,
    /// Its entity; `None`: the agent itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<EntityId>,
    pub secret: Name,
    pub signature: Signature,
    /// How long a request waits for the agent's reply; `None`: it does not.
    pub wait_ms: Option<u64>,
    pub changed: ChangeRecord,
}

impl HookRow {
    /// The agent or entity that receives the messages of the webhook with this name.
    pub fn receiver(&self, hook: &Address) -> Address {
        Address {
            entity: self.entity.clone(),
            ..Address::new(hook.tenant.clone(), self.agent.clone())
        }
    }
}

/// The operator as which a webhook sends; `None` if its name is too long for that.
pub fn hook_sender(hook: &Name) -> Option<Name> {
    format!("{SENDER_PREFIX}{hook}").parse().ok()
}

/// The rows of one tenant.
pub fn of_tenant<'a, R>(
    rows: &'a Table<Address, R>,
    tenant: &'a TenantId,
) -> impl Iterator<Item = (&'a Address, &'a R)> {
    let rows = rows.range(Address::new(tenant.clone(), Name::first())..);
    rows.take_while(move |(name, _)| name.tenant == *tenant)
}

/// Programs call the statements of a database as `NAME/STATEMENT`, as they call tools.
fn shared_name(kind: &'static str, name: &Address) -> ChangeError {
    ChangeError::Exists {
        kind,
        name: name.to_string(),
    }
}

impl Access {
    /// Creates or replaces a server of tools.
    ///
    /// # Errors
    /// A limit is reached.
    pub fn set_tool(&mut self, name: &Address, row: ToolRow) -> Result<(), ChangeError> {
        if self.databases.contains_key(name) {
            return Err(shared_name("database", name));
        }
        if !self.tools.contains_key(name)
            && of_tenant(&self.tools, &name.tenant).count() >= TOOL_SERVERS_MAX
        {
            return Err(ChangeError::Full {
                what: "servers of tools in a tenant",
                max: TOOL_SERVERS_MAX,
            });
        }
        self.tools.insert(name.clone(), row);
        Ok(())
    }

    /// Creates or replaces a database.
    ///
    /// # Errors
    /// A server of tools has its name, or a limit is reached.
    pub fn set_database(&mut self, name: &Address, row: DatabaseRow) -> Result<(), ChangeError> {
        if self.tools.contains_key(name) {
            return Err(shared_name("server of tools", name));
        }
        if !self.databases.contains_key(name) {
            bounded(
                of_tenant(&self.databases, &name.tenant).count(),
                "databases in a tenant",
                DATABASES_MAX,
            )?;
        }
        self.databases.insert(name.clone(), row);
        Ok(())
    }

    /// The webhook with this name: it is unique in the cluster, because its URL has no tenant.
    pub fn hook(&self, name: &Name) -> Option<(&Address, &HookRow)> {
        let mut named = self.hooks.iter().filter(|(hook, _)| hook.agent == *name);
        // A restore can bring a second one, or an operator with the sender's name, whose roles it must not get.
        let is_sender_free =
            hook_sender(name).is_some_and(|sender| !self.operators.contains_key(&sender));
        named
            .next()
            .filter(|_| is_sender_free && named.next().is_none())
    }

    /// The webhook that sends as this operator.
    pub(super) fn hook_of_sender(&self, operator: &Name) -> Option<(&Address, &HookRow)> {
        let hook = operator.as_str().strip_prefix(SENDER_PREFIX)?;
        (self.hooks.iter()).find(|(name, _)| name.agent.as_str() == hook)
    }

    /// Creates or replaces a webhook.
    ///
    /// # Errors
    /// The name is taken or too long, or a limit is reached.
    pub fn set_hook(&mut self, name: &Address, row: HookRow) -> Result<(), ChangeError> {
        let too_long = || {
            ChangeError::Invalid(format!(
                "the name of a webhook has at most {} characters",
                64 - SENDER_PREFIX.len()
            ))
        };
        let sender = hook_sender(&name.agent).ok_or_else(too_long)?;
        self.refuse_deleted_operator(&sender)?;
        if self.operators.contains_key(&sender) {
            return Err(ChangeError::Exists {
                kind: "operator",
                name: sender.to_string(),
            });
        }
        if self
            .hooks
            .keys()
            .any(|other| other.agent == name.agent && other != name)
        {
            return Err(ChangeError::Exists {
                kind: "another tenant's webhook",
                name: name.agent.to_string(),
            });
        }
        if !self.hooks.contains_key(name) {
            bounded(self.hooks.len(), "webhooks", HOOKS_MAX)?;
        }
        self.hooks.insert(name.clone(), row);
        Ok(())
    }
}

impl ModelRow {
    /// The members of `fields`.
    pub fn parsed_fields(&self) -> serde_json::Map<String, serde_json::Value> {
        serde_json::from_str(&self.fields).unwrap_or_default()
    }
}

impl Provider {
    /// The header in which its protocol sends the key.
    pub const fn key_header(self) -> &'static str {
        match self {
            Self::Anthropic => "x-api-key",
            Self::Openai | Self::OpenaiResponses | Self::Ollama => "authorization",
        }
    }
}
