//! `caxton secret …`, `caxton model …`, `caxton tool …` and `caxton hook …`: what connects agents to the outside.

use std::{path::PathBuf, time::Duration};

use caxton_api::resources;
use clap::{ArgGroup, Args, Subcommand, ValueHint};
use clap_complete::ArgValueCandidates;

use super::Watching;
use crate::{complete, values::parse_duration};

/// `caxton secret …`.
#[derive(Subcommand, Debug)]
pub enum SecretCommand {
    /// Create a secret, or replace its value and terms at once
    Set(SetSecret),
    /// Replace the value of a secret without interrupting its agents
    Rotate(RotateSecret),
    /// Let an agent use the placeholder of a secret
    Grant {
        /// Name or tenant/name of the secret
        #[arg(add = complete::names(&resources::SECRET))]
        name: String,
        /// An agent of the secret's tenant, or '*' for all
        #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
        to: String,
    },
    /// Revoke the grant of a secret
    Revoke {
        /// Name or tenant/name of the secret
        #[arg(add = complete::names(&resources::SECRET))]
        name: String,
        /// The agent, or '*'
        #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
        from: String,
    },
}

/// Where the value of a secret is read.
#[derive(Args, Debug)]
pub struct ValueSource {
    /// Read the value from this file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, group = "source")]
    pub file: Option<PathBuf>,
    /// Read the value from standard input; a terminal does not show it
    #[arg(long, group = "source")]
    pub stdin: bool,
    /// Keep every byte. Otherwise text becomes UTF-8 with Unix line ends, and loses its last line end
    #[arg(long)]
    pub binary: bool,
}

/// `caxton secret set`.
#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("source").required(true),
    after_help = "Terms that are not given stay as they are, and so do the grants. A list that is given replaces the former one, and --host '' clears it."
)]
pub struct SetSecret {
    /// Name or tenant/name of the secret
    pub name: String,
    /// The value.
    #[command(flatten)]
    pub source: ValueSource,
    /// Store no value: each node reads it from the file TENANT/NAME or TENANT.NAME in its `secrets.directory`
    #[arg(long, group = "source")]
    pub from_directory: bool,
    /// Store no value: each node reads it from this secret in AWS Secrets Manager, which has the tag caxton-tenant=TENANT
    #[arg(
        long,
        value_name = "NAME_OR_ARN",
        group = "source",
        conflicts_with = "binary"
    )]
    pub from_aws: Option<String>,
    /// If that secret is a JSON object: its field with the value
    #[arg(long, value_name = "FIELD", requires = "from_aws")]
    pub aws_field: Option<String>,
    /// A server that it may be sent to, such as api.example.com, '*.example.com' or http://10.1.2.3:8080; repeatable
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// A header that it may be inserted in; repeatable [default: authorization, api-key, x-api-key]
    #[arg(long = "header", value_name = "NAME", value_delimiter = ',')]
    pub headers: Vec<String>,
    /// It may be inserted in bodies. A program can then make the server store or publish it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub body: Option<bool>,
    /// An entry of the nodes' `tools.commands` that it may be given to; repeatable
    #[arg(long = "command", value_name = "ENTRY", value_delimiter = ',')]
    pub commands: Vec<String>,
    /// A database to whose server it may be sent as the password, such as postgres://db.example.com; repeatable
    #[arg(long = "database", value_name = "URL")]
    pub databases: Vec<String>,
    /// How it is protected [default: confidential]
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = super::agent::CLASSES)]
    pub classification: Option<String>,
}

/// `caxton secret rotate`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("source").required(true))]
pub struct RotateSecret {
    /// Name or tenant/name of the secret
    #[arg(add = complete::names(&resources::SECRET))]
    pub name: String,
    /// The value.
    #[command(flatten)]
    pub source: ValueSource,
    /// Keep the value, and only encrypt it with a new data key; the cluster does that by itself every 90 days
    #[arg(long, group = "source")]
    pub data_key: bool,
    /// How long the old value is still masked, and valid for webhooks [default: 1d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "data_key")]
    pub grace: Option<Duration>,
}

/// `caxton model …`.
#[derive(Subcommand, Debug)]
pub enum ModelCommand {
    /// Add a language model, or change its settings
    Add(Box<AddModel>),
    /// Show a model, its budgets, and what each agent has used today
    Show {
        /// Name or tenant/name of the model
        #[arg(add = complete::names(&resources::MODEL))]
        name: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
}

/// A number, or `none` for no limit.
#[derive(Clone, Copy, Debug)]
pub struct Most(pub Option<u64>);

fn parse_most(text: &str) -> Result<Most, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Most(None));
    }
    let number = text
        .replace('_', "")
        .parse()
        .map_err(|_other| "expected a whole number, or none".to_owned())?;
    Ok(Most(Some(number)))
}

/// The headers of a model or a server of tools.
#[derive(Args, Debug)]
pub struct HeaderFlags {
    /// A header of each request, without credentials; repeatable. The list replaces the former one, and '' clears it
    #[arg(long = "header", value_name = "NAME: VALUE")]
    pub headers: Vec<String>,
    /// The header that takes the secret as it is, such as api-key; '' returns to the protocol's own
    #[arg(long, value_name = "NAME")]
    pub secret_header: Option<String>,
}

/// `caxton model add`.
#[derive(Args, Debug)]
#[command(
    after_help = "Settings that are not given stay as they are. Budgets are for one day (UTC) in the whole cluster; `none` lifts one."
)]
pub struct AddModel {
    /// The name that agents use, or tenant/name
    pub name: String,
    /// The protocol of its server; many servers have that of openai
    #[arg(long, ignore_case = true, value_parser = ["openai", "openai-responses", "anthropic", "ollama"])]
    pub provider: Option<String>,
    /// Its server [default: the provider's own]
    #[arg(long, value_hint = ValueHint::Url)]
    pub url: Option<String>,
    /// The provider's name of the model [default: NAME]
    #[arg(long, value_name = "ID")]
    pub model: Option<String>,
    /// The name of the secret with its API key, which must be bound to the server
    #[arg(long, value_name = "NAME", add = complete::names(&resources::SECRET))]
    pub secret: Option<String>,
    /// The headers of its requests.
    #[command(flatten)]
    pub headers: HeaderFlags,
    /// A field of each request, such as reasoning_effort=low or options.num_ctx=32768; repeatable. The value is JSON or text, and null
    /// removes a field. The list replaces the former one, and '' clears it
    #[arg(long = "field", value_name = "NAME=VALUE")]
    pub fields: Vec<String>,
    /// Most tokens of one completion [default: 4096]
    #[arg(long, value_name = "N")]
    pub max_tokens: Option<u64>,
    /// Tokens of all agents together
    #[arg(long, value_name = "N", value_parser = parse_most, help_heading = "Budgets")]
    pub tenant_tokens: Option<Most>,
    /// Calls of all agents together
    #[arg(long, value_name = "N", value_parser = parse_most, help_heading = "Budgets")]
    pub tenant_calls: Option<Most>,
    /// Tokens of each agent
    #[arg(long, value_name = "N", value_parser = parse_most, help_heading = "Budgets")]
    pub agent_tokens: Option<Most>,
    /// Calls of each agent
    #[arg(long, value_name = "N", value_parser = parse_most, help_heading = "Budgets")]
    pub agent_calls: Option<Most>,
}

/// `caxton tool …`.
#[derive(Subcommand, Debug)]
pub enum ToolCommand {
    /// Add a server of the Model Context Protocol, and approve the tools that it has now
    #[command(group = ArgGroup::new("endpoint").required(true))]
    Add {
        /// The name that agents use, or tenant/name
        name: String,
        /// Its endpoint of Streamable HTTP
        #[arg(long, value_hint = ValueHint::Url, group = "endpoint")]
        url: Option<String>,
        /// The name of an entry of `tools.commands` in the configuration file of the nodes
        #[arg(long, value_name = "ENTRY", group = "endpoint")]
        command: Option<String>,
        /// The name of the secret that is its bearer token, or that the command receives; '' removes the former one
        #[arg(long, value_name = "NAME", add = complete::names(&resources::SECRET))]
        secret: Option<String>,
        /// Get access tokens as this OAuth client, whose secret is --secret
        #[arg(
            long,
            value_name = "ID",
            requires = "oauth_token_url",
            help_heading = "OAuth"
        )]
        oauth_client_id: Option<String>,
        /// The token endpoint of the authorization server
        #[arg(long, value_name = "URL", requires = "oauth_client_id", value_hint = ValueHint::Url, help_heading = "OAuth")]
        oauth_token_url: Option<String>,
        /// The requested scopes, separated by spaces
        #[arg(
            long,
            value_name = "SCOPES",
            requires = "oauth_client_id",
            help_heading = "OAuth"
        )]
        oauth_scope: Option<String>,
        /// The headers of its requests.
        #[command(flatten)]
        headers: HeaderFlags,
    },
    /// Show the tools that a server has now, and whether they are approved
    Show {
        /// Name or tenant/name of the server
        #[arg(add = complete::names(&resources::TOOL_SERVER))]
        name: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Approve the new and changed tools of a server, after showing them
    Approve {
        /// Name or tenant/name of the server
        #[arg(add = complete::names(&resources::TOOL_SERVER))]
        name: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

/// `caxton hook …`.
#[derive(Subcommand, Debug)]
pub enum HookCommand {
    /// Add or replace a webhook: signed requests to /api/v1/hooks/NAME become messages to an agent
    Add {
        /// A name that no other tenant's webhook has, or tenant/name
        name: String,
        /// The agent that receives the messages, or an entity, TENANT/AGENT/ID
        #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
        to: String,
        /// The name of the secret that the sender signs with
        #[arg(long, value_name = "NAME", add = complete::names(&resources::SECRET))]
        secret: String,
        /// Standard Webhooks, or X-Hub-Signature-256 [default: as before, or standard]
        #[arg(long, ignore_case = true, value_parser = ["standard", "github"])]
        signature: Option<String>,
        /// Send a request instead of an inform, wait up to so long (at most 1m) for the reply, and return its content; 0s sends an inform [default: as before, or 0s]
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        wait: Option<Duration>,
    },
}
