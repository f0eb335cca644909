//! The access state: operators, keys, tenants, policies, secrets and revocations, and the changes to them. Pure: a change is
//! made on a copy, which shares all other rows, and the caller commits the edited ones.
//!
//! - `operators`: operators, their deployment keys and API keys
//! - `lineage`: which credentials have created a key, certificate, token or grant
//! - `levels`: who can loosen a quota, block, revocation or class
//! - `logins`: passwords, and the keys of sessions of the console
//! - `tenants`: tenants and quotas; `deleted_tenants`: what they had at their deletion
//! - `tenant_keys`: the keys of restricted content
//! - `groups`: the groups of agents
//! - `teams`: groups of operators that belong to a tenant, and the roles of groups
//! - `policies`: policy documents
//! - `revocations`: revoked tokens, agents and versions
//! - `secrets`: sealed secrets, their bindings and grants
//! - `external`: models, servers of tools, databases and webhooks
//! - `former`: what rows gave to deleted holders of names; `mentions`: the names in a policy
//! - `restore`: what a backup adds
//! - `table`, `rows`: the rows of one kind, and their names
//! - `index`: the form that decisions are based on

use std::collections::BTreeSet;

use caxton_capabilities::{Address, AgentClass, Name, TenantId, TokenId};
use serde::{Deserialize, Serialize};

mod deleted_tenants;
mod external;
mod former;
mod groups;
mod index;
mod levels;
mod lineage;
mod logins;
mod mentions;
mod operators;
mod policies;
mod restore;
mod revocations;
mod rows;
mod secrets;
mod table;
mod teams;
mod tenant_keys;
mod tenants;

pub(crate) use deleted_tenants::DELETION_KEPT_MS;
pub use external::{
    Budget, DatabaseRow, HookRow, ModelRow, OAuthClient, Provider, RequestHeaders, Signature,
    ToolRow, ToolServer, hook_sender, of_tenant,
};
pub use levels::Level;
pub use lineage::{Creation, CreationKind, Descendants, Lineage};
pub use operators::{KeyRow, OperatorRow, RoleGrant};
pub use policies::PolicyRow;
pub use restore::{Reach, RestoreKind, RestoreReport, Wanted};
pub use revocations::deployment;
pub use rows::RowError;
pub(crate) use rows::{Class, Edited};
pub use secrets::{ALL_AGENTS, AwsSource, Binding, PreviousValue, SecretRow};
pub use table::Table;
pub use teams::Team;
pub use tenant_keys::TenantKeyRow;
pub use tenants::TenantRow;

/// Who made a change, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    pub by: String,
    pub at_ms: u64,
    #[serde(default)]
    pub reason: String,
}

/// The access state. As JSON it is the export in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    /// Increases with each change.
    pub epoch: u64,
    pub operators: Table<Name, OperatorRow>,
    pub keys: Table<Name, KeyRow>,
    pub tenants: Table<TenantId, TenantRow>,
    pub policies: Table<Name, PolicyRow>,
    pub tokens: Table<TokenId, ChangeRecord>,
    pub agents: Table<Address, ChangeRecord>,
    /// `TENANT/AGENT@NUMBER`.
    pub deployments: Table<String, ChangeRecord>,
    pub frozen: Option<ChangeRecord>,
    #[serde(default)]
    pub secrets: Table<Address, SecretRow>,
    #[serde(default)]
    pub models: Table<Address, ModelRow>,
    #[serde(default)]
    pub tools: Table<Address, ToolRow>,
    #[serde(default)]
    pub hooks: Table<Address, HookRow>,
    #[serde(default)]
    pub databases: Table<Address, DatabaseRow>,
    /// The groups of each agent that has any.
    #[serde(default)]
    pub groups: Table<Address, BTreeSet<Name>>,
    /// The class of each agent that was given one. It outlasts the agent, like its dead letters.
    #[serde(default)]
    pub classes: Table<Address, AgentClass>,
    #[serde(default)]
    pub tenant_keys: Table<Address, TenantKeyRow>,
    /// The names of deleted operators, which are never used again.
    #[serde(default)]
    deleted_operators: Table<Name, ()>,
    /// By `NAME CREATED_MS`.
    #[serde(default)]
    deleted_tenants: Table<String, deleted_tenants::DeletedTenant>,
    /// For policies, secrets and webhooks, by the names of their rows: the deleted things that they still name.
    #[serde(default)]
    former: Table<String, former::FormerHolders>,
    #[serde(default)]
    lineages: Table<Creation, Lineage>,
    /// For restrictions that a level below the cluster has set: the limit of each level.
    #[serde(default)]
    levels: Table<String, levels::Limits>,
    /// Deleted keys of deployers, by id. They verify the versions that run, and sign nothing new.
    #[serde(default)]
    pub(crate) retired_deployers: Table<String, operators::RetiredDeployer>,
    /// How often all sessions of the console were ended. A session ends when this changes.
    #[serde(default)]
    pub sign_outs: u64,
    #[serde(skip)]
    index: index::Index,
}

/// The change was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("{kind} `{name}` not found")]
    Unknown { kind: &'static str, name: String },
    #[error("{kind} `{name}` already exists")]
    Exists { kind: &'static str, name: String },
    #[error("{kind} `{name}` was changed meanwhile: try again")]
    Changed { kind: &'static str, name: String },
    #[error(
        "tenant `{0}` is being deleted: its name is free when `caxton tenant list` no longer shows it"
    )]
    Deleting(TenantId),
    #[error(
        "tenant `{0}` does not exist, or only through its agents: `caxton tenant create {0}` creates it"
    )]
    NotCreated(TenantId),
    #[error("group `{0}` not found: no operator is in it, and the name of a team is NAME@TENANT")]
    NoGroup(String),
    #[error(
        "operator `{0}` was deleted, and the name of an operator is never used again: choose another name"
    )]
    DeletedOperator(Name),
    #[error(
        "{name} was deleted, and policy `{policy}` still contains its name: change or delete that policy, or choose another name"
    )]
    Reserved { name: String, policy: Name },
    #[error("{what} was set with authority over {level}, which its loosening needs too")]
    SetAbove { what: String, level: Level },
    #[error("limit of {max} {what} reached")]
    Full { what: &'static str, max: usize },
    #[error(
        "the policy is at version {current}, not {wanted}: read the current one, and try again"
    )]
    Version { current: u64, wanted: u64 },
    #[error("{0}")]
    Invalid(String),
}

/// Checks that there is room for one more than `count`.
fn bounded(count: usize, what: &'static str, max: usize) -> Result<(), ChangeError> {
    if count < max {
        Ok(())
    } else {
        Err(ChangeError::Full { what, max })
    }
}

fn unknown(kind: &'static str, name: impl ToString) -> ChangeError {
    let name = name.to_string();
    ChangeError::Unknown { kind, name }
}

impl Access {
    /// Decodes an export; no bytes are an empty one.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_slice(bytes)
    }

    /// The export.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("rows have only text keys")
    }
}

#[cfg(test)]
mod tests;
