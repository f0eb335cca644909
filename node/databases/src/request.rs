//! The JSON of a call, checked against the settings of its database. Pure.
//!
//! | operation | arguments |
//! |---|---|
//! | `sql` | `{"statements": [{"sql": "…", "parameters": […], "expect_rows": 1}]}` |
//! | `redis` | `{"commands": [["SET", "key", {"base64": "…"}]]}` |
//! | the name of a statement | its parameters by their names |

use std::collections::BTreeMap;

use caxton_egress::{CallFailure, FailureKind};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{
    location::Engine,
    postgres::{self, Statement},
    redis::{self, Command},
    settings::{NamedStatement, Settings},
};

pub const SQL: &str = "sql";
pub const REDIS: &str = "redis";
/// Statements or commands of one call.
const STEPS_MAX: usize = 1_000;

/// A call that its database permits.
#[derive(Debug)]
pub struct Request(pub(crate) Work);

#[derive(Debug)]
pub(crate) enum Work {
    Transaction(Vec<Statement>),
    Named(Statement),
    Commands(Vec<Command>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transaction<'a> {
    #[serde(borrow)]
    statements: Vec<Step<'a>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step<'a> {
    sql: String,
    #[serde(borrow, default)]
    parameters: Vec<&'a RawValue>,
    expect_rows: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Commands<'a> {
    #[serde(borrow)]
    commands: Vec<Vec<&'a RawValue>>,
}

fn invalid(reason: impl AsRef<str>) -> CallFailure {
    FailureKind::Invalid.because(reason)
}

fn parsed<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, CallFailure> {
    serde_json::from_str(json).map_err(|error| invalid(format!("invalid arguments: {error}")))
}

fn bounded<T>(steps: Vec<T>, what: &str) -> Result<impl Iterator<Item = T>, CallFailure> {
    if (1..=STEPS_MAX).contains(&steps.len()) {
        Ok(steps.into_iter())
    } else {
        Err(invalid(format!("a call has 1 to {STEPS_MAX} {what}")))
    }
}

impl Step<'_> {
    fn checked(self) -> Result<Statement, String> {
        postgres::check_statement(&self.sql)?;
        if self.parameters.len() > postgres::PARAMETERS_MAX {
            return Err(format!(
                "a statement has at most {} parameters",
                postgres::PARAMETERS_MAX
            ));
        }
        let parameters = self.parameters.into_iter().map(postgres::Parameter::parse);
        Ok(Statement {
            sql: self.sql,
            parameters: parameters.collect::<Result<_, _>>()?,
            expected_rows: self.expect_rows,
        })
    }
}

fn bound(
    named: &NamedStatement,
    mut arguments: BTreeMap<String, &RawValue>,
) -> Result<Statement, String> {
    let parameters = named.parameters.iter().map(|parameter| {
        let value = arguments
            .remove(&parameter.name)
            .ok_or_else(|| format!("the argument `{}` is missing", parameter.name))?;
        postgres::Parameter::parse(value)
    });
    let parameters = parameters.collect::<Result<_, _>>()?;
    match arguments.keys().next() {
        Some(unknown) => Err(format!("the statement has no parameter `{unknown}`")),
        None => Ok(Statement {
            sql: named.sql.clone(),
            parameters,
            expected_rows: None,
        }),
    }
}

impl Request {
    /// # Errors
    /// The arguments are malformed, or the database does not have or permit the operation.
    pub fn parse(
        settings: &Settings,
        operation: &str,
        arguments: &str,
    ) -> Result<Self, CallFailure> {
        Ok(Self(match (settings.url.engine, operation) {
            (Engine::Postgres, SQL) => {
                let steps = bounded(
                    parsed::<Transaction<'_>>(arguments)?.statements,
                    "statements",
                )?;
                Work::Transaction(
                    steps
                        .map(Step::checked)
                        .collect::<Result<_, _>>()
                        .map_err(invalid)?,
                )
            }
            (Engine::Redis, REDIS) => {
                let commands = bounded(parsed::<Commands<'_>>(arguments)?.commands, "commands")?;
                Work::Commands(
                    commands
                        .map(|words| redis::permitted(settings, &words))
                        .collect::<Result<_, _>>()?,
                )
            }
            (Engine::Postgres, REDIS) => {
                return Err(invalid("the database is PostgreSQL, which takes SQL"));
            }
            (Engine::Redis, _) => {
                return Err(invalid("the database is Redis, which takes only commands"));
            }
            (Engine::Postgres, name) => {
                let missing = || {
                    FailureKind::NotFound.because(format!("the database has no statement `{name}`"))
                };
                let named = settings.statements.get(name).ok_or_else(missing)?;
                Work::Named(bound(named, parsed(arguments)?).map_err(invalid)?)
            }
        }))
    }

    /// What it does, for the audit log: the first word of each statement or command, and no value.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut words: Vec<String> = match &self.0 {
            Work::Transaction(statements) => statements
                .iter()
                .map(|one| postgres::verb(&one.sql))
                .collect(),
            Work::Named(statement) => vec![postgres::verb(&statement.sql)],
            Work::Commands(commands) => commands.iter().map(|one| one.name.clone()).collect(),
        };
        words.sort_unstable();
        words.dedup();
        words.truncate(8);
        words.join(", ")
    }
}
