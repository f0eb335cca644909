//! `caxton agent deploy` and `caxton agent dev`, with the settings of a deployment as flags.

use std::{fmt, ops::RangeInclusive, path::PathBuf, time::Duration};

use crate::{error::CliError, exit::Exit, explain};
use caxton_capabilities::EntityTerms;
use clap::Args;
use std::collections::BTreeMap;

use crate::values::{millis, parse_duration, parse_pair};

/// `caxton agent deploy`.
#[derive(Args, Clone, Debug, Default)]
#[command(
    after_help = "A new version keeps the settings of the current one, except those that flags change; --reset starts from the defaults. A \
project takes them from its caxton.toml instead, which `caxton agent new` writes.

Limits and their units: caxton node limits"
)]
pub struct Deploy {
    /// What to deploy: FILE.wasm, the folder of a project, demo:NAME, sha256:DIGEST or its beginning, or - for standard input; if absent, the project in this folder or above it
    #[arg(value_name = "TARGET", value_hint = clap::ValueHint::AnyPath)]
    pub targets: Vec<String>,
    /// Name of the agent; if absent, that of the project, file or demo
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// The settings.
    #[command(flatten)]
    pub settings: SettingFlags,
    /// Start from the default settings instead of those of the current version
    #[arg(long)]
    pub reset: bool,
    /// Allow the new version more rights, higher limits or more accepted messages than the current one
    #[arg(long, help_heading = "Access")]
    pub grant: bool,
    /// Show what would change without deploying; exit 8 if something would
    #[arg(long = "dry-run", help_heading = "Safety")]
    pub plan: bool,
    /// Deploy only if this is the current version; 0 means "does not exist yet"
    #[arg(long, value_name = "N", help_heading = "Safety")]
    pub if_version: Option<u64>,
    /// Send this share of the conversations to the new version at first, such as 10%. It is rolled back if its errors or its latency rise
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, help_heading = "Safety")]
    pub canary: Option<u64>,
    /// The time after which a canary becomes the current version; if absent, 10m
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration, requires = "canary", help_heading = "Safety")]
    pub canary_for: Option<Duration>,
    /// Permit a program that declares an earlier format of keys than the stored one; also delete the surviving entities of a lost agent with this name
    #[arg(long, help_heading = "Safety")]
    pub force: bool,
    /// Where a new agent may run.
    #[command(flatten)]
    pub placement: PlacementFlags,
    /// Keep a new agent on one node, without copies: that of --node, or the node that receives the command
    #[arg(long, conflicts_with_all = ["labels", "spread"], help_heading = "Placement")]
    pub pinned: bool,
    /// Deploy the program of a project as it is, without its build command
    #[arg(long)]
    pub no_build: bool,
    /// Show the output of the build command also if it succeeds
    #[arg(short, long)]
    pub verbose: bool,
    /// Whether `caxton agent dev` deploys.
    #[arg(skip)]
    pub is_development: bool,
}

/// The settings of a deployment. An empty value resets a list to its default.
#[derive(Args, Clone, Debug, Default)]
pub struct SettingFlags {
    /// Resource limit (repeatable), such as memory=100MiB or wall=2s
    #[arg(long = "limit", value_name = "NAME=VALUE", value_parser = parse_pair, help_heading = "Limits")]
    pub limits: Vec<(String, String)>,
    /// Short for --limit memory=SIZE
    #[arg(long, value_name = "SIZE", help_heading = "Limits")]
    pub memory: Option<String>,
    /// Interaction protocol to enforce: request, query or contract-net; repeatable
    #[arg(long = "protocol", value_name = "PROTOCOL", help_heading = "Program")]
    pub protocols: Vec<String>,
    /// Service name under which other agents find it; repeatable
    #[arg(long = "service", value_name = "SERVICE", help_heading = "Program")]
    pub services: Vec<String>,
    /// What the agent does; with it the agent is a tool of MCP and is served by A2A. An empty value removes it and the schema
    #[arg(long, value_name = "TEXT", help_heading = "Program")]
    pub description: Option<String>,
    /// JSON Schema of its arguments as a tool; without it, the tool takes a text
    #[arg(long, value_name = "JSON", help_heading = "Program")]
    pub input_schema: Option<String>,
    /// Topic to which the agent is subscribed; repeatable
    #[arg(long = "topic", value_name = "TOPIC", help_heading = "Program")]
    pub topics: Vec<String>,
    /// Schedule, NAME=CRON and optionally a time zone, such as 'nightly=30 2 * * * Europe/Vienna'; repeatable. These replace all earlier schedules
    #[arg(long = "schedule", value_name = "NAME=CRON", help_heading = "Program")]
    pub schedules: Vec<String>,
    /// Right of the agent's capability token, `ACTION PATTERN`, such as 'send acme/*', 'http GET https://api.example.com/v1/*',
    /// 'model NAME' or 'tool SERVER/*'; repeatable. By default, to send within its tenant
    #[arg(long = "right", value_name = "RIGHT", help_heading = "Access")]
    pub rights: Vec<String>,
    /// Accept messages only from these senders: TENANT/*, TENANT/AGENT, operator:NAME; repeatable
    #[arg(long = "accept-from", value_name = "PATTERN", help_heading = "Access")]
    pub accept_from: Vec<String>,
    /// Accept only this performative; repeatable
    #[arg(long = "accept", value_name = "ACT", help_heading = "Access")]
    pub accept: Vec<String>,
    /// Maximum rate of messages from one sender, N/SECONDS
    #[arg(long, value_name = "RATE", help_heading = "Access")]
    pub accept_rate: Option<String>,
    /// Accept messages from operators only if they are signed
    #[arg(long, help_heading = "Access")]
    pub accept_signed: bool,
    /// Variable of the program's environment, NAME=VALUE; repeatable. Other users of this machine can see it in the list of processes: prefer --env-file. Secrets are refused
    #[arg(long = "env", value_name = "NAME=VALUE", help_heading = "Program")]
    pub variables: Vec<TypedVariable>,
    /// File with variables of the program's environment, one NAME=VALUE a line; repeatable, later files and --env replace earlier values
    #[arg(long = "env-file", value_name = "FILE", value_hint = clap::ValueHint::FilePath, help_heading = "Program")]
    pub variable_files: Vec<PathBuf>,
    /// The agent and each of its entities leave memory after this time without a message; by default 10m for the agent and 30s for
    /// entities. `never` applies only to the agent
    #[arg(long, value_name = "DURATION", value_parser = SettingFlags::parse_idle_ms, help_heading = "Program")]
    pub idle_after: Option<u64>,
    /// Store the results of HTTP, model and tool calls, so that no finished call is made again; the default for a new agent
    #[arg(long, help_heading = "Program")]
    pub journal: bool,
    /// Store no results of HTTP, model and tool calls, so that a finished call is made again after a crash
    #[arg(long, conflicts_with = "journal", help_heading = "Program")]
    pub no_journal: bool,
    /// Serve entities, TENANT/AGENT/ID: each exists from its first message, with its own keys, mailbox and timers
    #[arg(long, help_heading = "Entities")]
    pub entities: bool,
    /// Refuse messages to entities; their data is kept
    #[arg(long, conflicts_with_all = ["entities", "entities_max", "expire_after"], help_heading = "Entities")]
    pub no_entities: bool,
    /// Maximum number of entities; by default 1000000
    #[arg(long, value_name = "N", help_heading = "Entities")]
    pub entities_max: Option<u64>,
    /// An entity without timers is deleted this long after its last successful reaction, such as 30d; by default `never`
    #[arg(long, value_name = "DURATION", value_parser = parse_expiry, help_heading = "Entities")]
    pub expire_after: Option<Expiry>,
}

/// The value of `--expire-after`; `None` for `never`.
#[derive(Clone, Copy, Debug)]
pub struct Expiry(pub Option<Duration>);

impl SettingFlags {
    /// The value of `--idle-after` as the API takes it: milliseconds, and 0 for `never`.
    pub(crate) fn parse_idle_ms(text: &str) -> Result<u64, String> {
        if text == "never" {
            return Ok(0);
        }
        duration_in(text, &EntityTerms::IDLE_AFTER_MS, "1ms to 1d, or `never`").map(millis)
    }
}

fn duration_in(
    text: &str,
    range_ms: &RangeInclusive<u64>,
    bounds: &str,
) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|time| range_ms.contains(&millis(*time)))
        .ok_or_else(|| format!("it must be {bounds}"))
}

fn parse_expiry(text: &str) -> Result<Expiry, String> {
    (text != "never")
        .then(|| {
            duration_in(
                text,
                &EntityTerms::EXPIRE_AFTER_MS,
                "1s to 3650d, or `never`",
            )
        })
        .transpose()
        .map(Expiry)
}

/// The value of `--env` as typed, not yet checked.
#[derive(Clone, PartialEq, Eq)]
pub struct TypedVariable(pub String);

impl From<String> for TypedVariable {
    fn from(typed: String) -> Self {
        Self(typed)
    }
}

/// Shows nothing: the value may be a secret that is refused later.
impl fmt::Debug for TypedVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// `caxton agent dev`.
#[derive(Args, Debug)]
#[command(
    after_help = "After each change of a source file the project is built and deployed again. While the build or the deployment fails, the last \
good version keeps running. Ctrl-C ends the command and leaves the agent deployed."
)]
pub struct Develop {
    /// Folder of the project; if absent, this folder or the nearest above it with a caxton.toml
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub folder: Option<PathBuf>,
    /// Send this text to the agent after each deployment, and show the reply
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub send: Option<String>,
    /// Name of the agent; if absent, that of the project
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// The settings.
    #[command(flatten)]
    pub settings: SettingFlags,
    /// Allow new versions more rights, higher limits or more accepted messages than the current one
    #[arg(long, help_heading = "Access")]
    pub grant: bool,
}

/// Where an agent may run.
#[derive(Args, Clone, Debug, Default)]
pub struct PlacementFlags {
    /// Use only these nodes; repeatable. `agent deploy` with a single one pins a new agent to it
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',', help_heading = "Placement", add = clap_complete::ArgValueCandidates::new(crate::complete::nodes))]
    pub nodes: Vec<String>,
    /// Use only nodes with this label in their node.labels; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label, help_heading = "Placement")]
    pub labels: Vec<(String, String)>,
    /// Run agents whose names differ only by a number on different nodes
    #[arg(long, help_heading = "Placement")]
    pub spread: bool,
}

fn parse_percent(text: &str) -> Result<u64, &'static str> {
    let number = text.trim_end_matches('%').trim_end().parse().ok();
    number
        .filter(|number| (1..=99).contains(number))
        .ok_or("expected a whole number from 1% to 99%")
}

impl PlacementFlags {
    /// The labels that a node must have.
    ///
    /// # Errors
    /// A key has two values, which no node can have.
    pub fn labels(&self) -> Result<BTreeMap<String, String>, CliError> {
        let mut all = BTreeMap::new();
        for (key, value) in &self.labels {
            if let Some(other) = all
                .insert(key.clone(), value.clone())
                .filter(|other| other != value)
            {
                let what = format!(
                    "--label gives `{key}` the values `{other}` and `{value}`, and a node has only one"
                );
                return Err(CliError::new(&explain::USAGE, Exit::Usage, what)
                    .fix("give those nodes a common label, or name them with --node"));
            }
        }
        Ok(all)
    }
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text
        .split_once('=')
        .ok_or("expected KEY=VALUE, such as zone=a")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_values_of_variables() {
        let settings = SettingFlags {
            variables: vec!["KEY=hunter2".to_owned().into()],
            ..SettingFlags::default()
        };
        assert!(!format!("{settings:?}").contains("hunter2"));
    }
}
