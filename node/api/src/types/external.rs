//! Secrets, models, tools, databases and webhooks.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::whole;

/// The value of a secret in a request.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(transparent)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// A secret without its value, which no response contains.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Secret {
    /// `tenant/name`.
    pub name: String,
    /// `public`, `internal`, `confidential` or `restricted`.
    pub classification: String,
    /// `stored`; `directory` if each node reads it from a file; `aws` if from AWS Secrets Manager.
    pub source: String,
    /// Its name or ARN in AWS Secrets Manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_id: Option<String>,
    /// The field with the value, if that secret is a JSON object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_field: Option<String>,
    /// Why this node's last request for it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_failure: Option<String>,
    /// `current`; `due` if the value is older than `secrets.rotate_after`; `locked` if this node lacks its key or the settings of
    /// its source; `missing` if that source gives no value; `stale` if the last value from AWS is used during an outage.
    pub state: String,
    /// Counts its values, from 1.
    pub version: u64,
    /// The servers that it may be sent to.
    pub hosts: Vec<String>,
    /// The headers that it may be inserted in.
    pub headers: Vec<String>,
    /// Whether it may be inserted in bodies.
    pub body: bool,
    /// The commands of tools that it may be given to.
    pub commands: Vec<String>,
    /// The servers of databases that it may be sent to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<String>,
    /// The agents that it is granted to; `*` for all of the tenant.
    pub agents: Vec<String>,
    /// The models, tools, databases and webhooks that use it.
    pub used_by: Vec<String>,
    /// When its value was set.
    pub set_at: String,
    /// Who set it.
    pub set_by: String,
    /// Until when the value before the last rotation is masked, and valid for webhooks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_until: Option<String>,
    /// The id of the key-encryption key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// When its data key was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed_at: Option<String>,
}

/// The value of a secret and its terms. An absent term stays as it is, and so do the grants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The value as text. Give this, `value_base64`, `from_directory` or `from_aws`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<SecretText>,
    /// The value in base 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<SecretText>,
    /// Each node reads the value from its `secrets.directory`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_directory: bool,
    /// Each node reads the value from the secret with this name or ARN in AWS Secrets Manager. That secret needs the tag
    /// `caxton-tenant` with the name of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_aws: Option<String>,
    /// If that secret is a JSON object: its field with the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws_field: Option<String>,
    /// At first `confidential`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// Such as `api.example.com`, `*.example.com` or `http://10.1.2.3:8080`; without a scheme `https`. At first none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<String>>,
    /// At first `authorization`, `api-key` and `x-api-key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers: Option<Vec<String>>,
    /// Whether it may be inserted in bodies; at first `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<bool>,
    /// Entries of `tools.commands`; at first none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<Vec<String>>,
    /// URLs of databases, to whose servers it may be sent as a password; at first none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub databases: Option<Vec<String>>,
}

/// The next value of a secret. Without one only its data key is replaced.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SecretRotation {
    /// The value as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<SecretText>,
    /// The value in base 64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<SecretText>,
    /// How long the replaced value is still masked, and valid for webhooks: up to 30 days; absent: one.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub grace_s: Option<u64>,
}

/// What may be used of a model in one day (UTC). Absent: no limit.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ModelBudget {
    /// Calls.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub calls: Option<u64>,
    /// Tokens of prompts and completions.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub tokens: Option<u64>,
}

/// What an agent has used of a model today.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ModelUse {
    /// The agent's name.
    pub agent: String,
    /// Calls.
    pub calls: u64,
    /// Tokens, with those that calls in progress have reserved.
    pub tokens: u64,
}

/// A language model.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Model {
    /// `tenant/name`.
    pub name: String,
    /// `openai`, `openai-responses`, `anthropic` or `ollama`.
    pub provider: String,
    /// Its server.
    pub url: String,
    /// The provider's name of it.
    pub model: String,
    /// The secret with its API key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Headers of each request.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The header that takes the secret as it is, in place of the protocol's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_header: Option<String>,
    /// Fields of each request.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, serde_json::Value>,
    /// Most tokens of one completion.
    pub max_tokens: u64,
    /// The budget of all agents together.
    pub tenant_budget: ModelBudget,
    /// The budget of each agent.
    pub agent_budget: ModelBudget,
    /// Calls of all agents today.
    pub calls_today: u64,
    /// Tokens of all agents today.
    pub tokens_today: u64,
    /// The same by agent; not in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<ModelUse>,
    /// When it was added or changed.
    pub changed_at: String,
    /// By whom.
    pub changed_by: String,
}

/// Changes of a budget. An absent limit stays as it is, and `null` removes it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ModelBudgetChange {
    /// Calls.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::nullable"
    )]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub calls: Option<Option<u64>>,
    /// Tokens of prompts and completions.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::nullable"
    )]
    #[cfg_attr(test, schema(value_type = Option<u64>))]
    pub tokens: Option<Option<u64>>,
}

/// The settings of a model. An absent one stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewModel {
    /// `openai`, `openai-responses`, `anthropic` or `ollama`; required at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// At first the provider's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The provider's name of the model; at first the name in the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// A secret of the tenant that is bound to the server; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Headers of each request, without credentials. They replace the former ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// The header that takes the secret as it is; empty: the protocol's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_header: Option<String>,
    /// Fields that are merged into each request; `null` removes one of the node. They replace the former ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<BTreeMap<String, serde_json::Value>>,
    /// Most tokens of one completion; at first 4096.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub max_tokens: Option<u64>,
    /// The budget of all agents together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_budget: Option<ModelBudgetChange>,
    /// The budget of each agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_budget: Option<ModelBudgetChange>,
}

/// One tool of a server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Tool {
    /// Its name on the server.
    pub name: String,
    /// `approved`; or `new`, `changed` or `missing` since the last approval, and then hidden from agents; or `unusable`.
    pub state: String,
    /// Why it is unusable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// What the server says of it now. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The JSON Schema of its arguments. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<String>,
}

/// A server of the Model Context Protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ToolServer {
    /// `tenant/name`.
    pub name: String,
    /// Its endpoint, unless it is a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Its entry of `tools.commands`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The secret with its bearer token, or for its command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Headers of each request.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The header that takes the secret as it is, in place of the protocol's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_header: Option<String>,
    /// Set if the secret is that of an OAuth client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuthClient>,
    /// Its tools; in lists as they were approved.
    pub tools: Vec<Tool>,
    /// The revision of the protocol. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The digest of all descriptions, for an approval. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Why the server cannot be asked; `tools` are then those that were approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// When it was added, changed or approved.
    pub changed_at: String,
    /// By whom.
    pub changed_by: String,
}

/// A server of tools.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewToolServer {
    /// Its endpoint of Streamable HTTP. Give this or `command`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The name of an entry of `tools.commands` in the configuration of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// A secret of the tenant that is bound to the server or the command. Absent: the former one; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Headers of each request, without credentials. They replace the former ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// The header that takes the secret as it is; empty: the protocol's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_header: Option<String>,
    /// Makes the secret that of an OAuth client. Absent: as before if `secret` is absent too, and otherwise none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuthClient>,
}

/// How nodes get access tokens, by the grant of client credentials.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct OAuthClient {
    /// The token endpoint. The secret must be bound to its server too.
    pub token_url: String,
    /// The id of the client.
    pub client_id: String,
    /// The requested scopes, separated by spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
}

/// The approval of the descriptions that a server of tools has now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ToolApproval {
    /// The server's `digest`, as it was shown.
    pub digest: String,
}

/// A webhook.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Hook {
    /// `tenant/name`.
    pub name: String,
    /// The path that its sender posts to.
    pub path: String,
    /// The agent or entity that receives its messages.
    pub to: String,
    /// The sender of its messages.
    pub sender: String,
    /// The secret that it is signed with.
    pub secret: String,
    /// `standard` or `github`.
    pub signature: String,
    /// How long a request waits for the agent's reply; absent: it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// When it was added or changed.
    pub changed_at: String,
    /// By whom.
    pub changed_by: String,
}

/// The settings of a webhook.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewHook {
    /// The name of an agent of the tenant.
    pub to: String,
    /// The id of its entity that receives the messages; absent: the agent itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// The name of a secret of the tenant.
    pub secret: String,
    /// `standard` (Standard Webhooks) or `github` (`X-Hub-Signature-256`); absent: as before, or `standard`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
    /// Send a request, wait up to 60000 ms for the agent's reply, and return it; 0: send an inform; absent: as before, or 0.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub wait_ms: Option<u64>,
}

/// A delivery of a webhook was accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HookAccepted {
    /// Whether a delivery with this id was accepted before.
    pub duplicate: bool,
    /// The id of its message.
    pub message: String,
}

/// A call of a server, a model or a tool, or the reading of a secret, in a trace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TracedCall {
    /// `http`, `model`, `tool`, `database` or `secret`.
    pub kind: String,
    /// Method and URL without its query, or the name.
    pub target: String,
    /// The status of HTTP, `ok`, `cancelled`, `refused` by a database, or the kind of the error.
    pub outcome: String,
    /// When it began, from the start of the trace.
    pub started_us: u64,
    /// How long it took.
    pub took_us: u64,
    /// Bytes of the request.
    pub sent_bytes: u64,
    /// Bytes of the response.
    pub received_bytes: u64,
    /// Tokens of a model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<u64>,
    /// The names of the secrets that it used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}
