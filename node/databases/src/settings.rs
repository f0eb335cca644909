//! What an operator has defined of a database. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    location::{Engine, Location},
    postgres, redis,
    request::{REDIS, SQL},
};

const STATEMENTS_MAX: usize = 256;
/// Of a statement with its description. Every node keeps them in memory.
const STATEMENT_BYTES_MAX: usize = 16 << 10;
const PARAMETERS_MAX: usize = 64;
const COMMANDS_MAX: usize = 256;
const DAY_S: u64 = 86_400;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub url: Location,
    pub read_only: bool,
    /// Of PostgreSQL.
    pub statements: BTreeMap<String, NamedStatement>,
    /// The permitted commands of Redis, in upper case; empty: those for data.
    pub commands: BTreeSet<String>,
    /// Of one statement's result.
    pub rows_max: u64,
    /// Of one call, with its wait for a connection.
    pub timeout_ms: u64,
    /// Of each node.
    pub connections_max: u64,
    /// How long the server keeps the result of a durable message's write.
    pub keep_results_s: u64,
}

/// A statement that agents and their models call by its name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedStatement {
    pub description: String,
    pub sql: String,
    /// `$1`, `$2` and so on.
    pub parameters: Vec<Parameter>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Parameter {
    pub name: String,
    /// The type that the server has inferred, such as `integer` or `text[]`.
    #[serde(rename = "type")]
    pub type_name: String,
}

impl Parameter {
    fn schema(&self) -> Value {
        let of = |type_name: &str| match type_name {
            "smallint" | "integer" | "bigint" => json!({"type": "integer"}),
            "real" | "double precision" | "numeric" => json!({"type": "number"}),
            "boolean" => json!({"type": "boolean"}),
            "json" | "jsonb" => {
                json!({"description": "any JSON value; a string must contain JSON"})
            }
            "text" | "character varying" => json!({"type": "string"}),
            other => {
                json!({"type": "string", "description": format!("a value of the PostgreSQL type {other}")})
            }
        };
        match self.type_name.strip_suffix("[]") {
            Some(element) => json!({"type": "array", "items": of(element)}),
            None => of(&self.type_name),
        }
    }
}

impl NamedStatement {
    /// The JSON Schema of its arguments.
    #[must_use]
    pub fn input_schema(&self) -> String {
        let all = || self.parameters.iter();
        let properties: Map<_, _> = all().map(|one| (one.name.clone(), one.schema())).collect();
        let required: Vec<_> = all().map(|one| &one.name).collect();
        json!({"type": "object", "properties": properties, "required": required, "additionalProperties": false}).to_string()
    }

    fn check(&self, name: &str) -> Result<(), String> {
        if !is_name(name) || [SQL, REDIS].contains(&name) {
            return Err("the name of a statement has 1 to 48 of `A-Z a-z 0-9 _ -`, and is not `sql` or `redis`".to_owned());
        }
        let names: BTreeSet<_> = self
            .parameters
            .iter()
            .map(|one| &one.name)
            .filter(|name| is_name(name))
            .collect();
        let reason = if names.len() < self.parameters.len() || names.len() > PARAMETERS_MAX {
            format!(
                "it may have {PARAMETERS_MAX} parameters, with different names of 1 to 48 of `A-Z a-z 0-9 _ -`"
            )
        } else if self.sql.len() + self.description.len() > STATEMENT_BYTES_MAX {
            format!("it has more than {STATEMENT_BYTES_MAX} bytes")
        } else if let Err(reason) = postgres::check_statement(&self.sql) {
            reason
        } else {
            return Ok(());
        };
        Err(format!("statement `{name}`: {reason}"))
    }
}

fn is_name(text: &str) -> bool {
    (1..=48).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

fn within(name: &str, value: u64, bounds: RangeInclusive<u64>) -> Result<(), String> {
    let outside = || {
        format!(
            "`{name}` must be from {} to {}",
            bounds.start(),
            bounds.end()
        )
    };
    bounds.contains(&value).then_some(()).ok_or_else(outside)
}

impl Settings {
    /// With the defaults.
    #[must_use]
    pub const fn new(url: Location) -> Self {
        Self {
            url,
            read_only: false,
            statements: BTreeMap::new(),
            commands: BTreeSet::new(),
            rows_max: 10_000,
            timeout_ms: 10_000,
            connections_max: 8,
            keep_results_s: 7 * DAY_S,
        }
    }

    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// # Errors
    /// A setting is out of its bounds, or is not for this engine.
    pub fn check(&self) -> Result<(), String> {
        self.url.check_login()?;
        within("rows_max", self.rows_max, 1..=1_000_000)?;
        within("timeout_ms", self.timeout_ms, 1..=3_600_000)?;
        within("connections_max", self.connections_max, 1..=256)?;
        within("keep_results_s", self.keep_results_s, 60..=365 * DAY_S)?;
        match self.url.engine {
            Engine::Postgres if !self.commands.is_empty() => {
                return Err("only Redis has a list of commands".to_owned());
            }
            Engine::Redis if !self.statements.is_empty() => {
                return Err("only PostgreSQL has named statements".to_owned());
            }
            Engine::Postgres | Engine::Redis => {}
        }
        if self.statements.len() > STATEMENTS_MAX || self.commands.len() > COMMANDS_MAX {
            return Err(format!(
                "a database has at most {STATEMENTS_MAX} statements or {COMMANDS_MAX} commands"
            ));
        }
        self.statements
            .iter()
            .try_for_each(|(name, statement)| statement.check(name))?;
        self.commands
            .iter()
            .try_for_each(|name| redis::check_listed(name, self.read_only))
    }
}
