//! Databases of agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::whole;

/// A database of PostgreSQL or Redis.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Database {
    /// `tenant/name`.
    pub name: String,
    /// `postgres` or `redis`.
    pub engine: String,
    /// Its server, user and database.
    pub url: String,
    /// The secret with its password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Whether agents can only read.
    pub read_only: bool,
    /// The names of its statements.
    pub statement_names: Vec<String>,
    /// Its named statements. Not in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statements: BTreeMap<String, NamedStatement>,
    /// The permitted commands of Redis; empty: those for data.
    pub commands: Vec<String>,
    /// Most rows of one statement's result.
    pub rows_max: u64,
    /// The time of one call.
    pub timeout_ms: u64,
    /// Most connections of each node.
    pub connections_max: u64,
    /// How long the server keeps the result of a durable message's write.
    pub keep_results_s: u64,
    /// Why the node cannot log in or cannot write. Not in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// When it was added or changed.
    pub changed_at: String,
    /// By whom.
    pub changed_by: String,
}

/// A statement that agents call by its name, and that is a tool for their models.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NamedStatement {
    /// What it does, for a model.
    #[serde(default)]
    pub description: String,
    /// One statement, with the parameters `$1`, `$2` and so on.
    pub sql: String,
    /// The names of these parameters.
    #[serde(default)]
    pub parameters: Vec<String>,
}

/// The settings of a database. Absent ones stay as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewDatabase {
    /// `postgres://USER@HOST/DATABASE` or `rediss://HOST`, without a password. `?sslmode=disable` and `redis://` have no TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A secret of the tenant that is bound to the server; empty: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Whether agents can only read; at first false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// The named statements of PostgreSQL. They replace the former ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statements: Option<BTreeMap<String, NamedStatement>>,
    /// The permitted commands of Redis; empty: those for data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<Vec<String>>,
    /// Most rows of one statement's result; at first 10000.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub rows_max: Option<u64>,
    /// The time of one call; at first 10000.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub timeout_ms: Option<u64>,
    /// Most connections of each node; at first 8.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub connections_max: Option<u64>,
    /// How long the server keeps the result of a durable message's write; at first 7 days.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "whole::option"
    )]
    pub keep_results_s: Option<u64>,
}
