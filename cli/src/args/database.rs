//! `caxton database …`.

use std::{path::PathBuf, time::Duration};

use caxton_api::resources;
use clap::{Args, Subcommand, ValueHint};

use crate::{complete, values::parse_duration};

/// `caxton database …`.
#[derive(Subcommand, Debug)]
pub enum DatabaseCommand {
    /// Add a database of PostgreSQL or Redis, or change its settings
    Add(Box<AddDatabase>),
    /// Show a database with its named statements, and try to log in
    Show {
        /// Name or tenant/name of the database
        #[arg(add = complete::names(&resources::DATABASE))]
        name: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: super::Watching,
    },
}

/// `caxton database add`.
#[derive(Args, Debug)]
#[command(
    after_help = "Settings that are not given stay as they are. In the file of statements, each follows a line `-- name: NAME(PARAMETER, …)`, and the comments between them describe it."
)]
pub struct AddDatabase {
    /// The name that agents use, or tenant/name
    pub name: String,
    /// Its server, without a password: postgres://USER@HOST/DATABASE or rediss://HOST. With ?sslmode=disable, and with redis://, there is no TLS
    #[arg(long, value_hint = ValueHint::Url)]
    pub url: Option<String>,
    /// The name of the secret with its password, which must be bound to the server; '' removes the former one
    #[arg(long, value_name = "NAME", add = complete::names(&resources::SECRET))]
    pub secret: Option<String>,
    /// Agents can only read
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub read_only: Option<bool>,
    /// A file of named SQL statements, which are also tools for models. They replace the former ones
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub statements: Option<PathBuf>,
    /// A command of Redis that agents may send; repeatable. The list replaces the former one, and '' restores the commands for data
    #[arg(long = "command", value_name = "NAME", value_delimiter = ',')]
    pub commands: Vec<String>,
    /// Most rows of one statement's result [default: 10000]
    #[arg(long, value_name = "N", help_heading = "Limits")]
    pub max_rows: Option<u64>,
    /// The time of one call, with its wait for a connection [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = "Limits")]
    pub call_timeout: Option<Duration>,
    /// Most connections of each node [default: 8]
    #[arg(long, value_name = "N", help_heading = "Limits")]
    pub max_connections: Option<u64>,
    /// How long the server keeps the result of a durable message's write, so that a repetition does not write again [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = "Limits")]
    pub keep_results: Option<Duration>,
}
