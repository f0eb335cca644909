//! `caxton agent …`.

use std::{path::PathBuf, time::Duration};

use caxton_capabilities::Topic;
use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCandidates;

use super::{Deploy, Develop, Paging, Watching};
use crate::{complete, values::parse_duration};

/// `caxton agent …`.
#[derive(Subcommand, Debug)]
pub enum AgentCommand {
    /// Create a new agent project, ready to build
    New(NewAgent),
    /// Deploy agents, or show what a deployment would change
    Deploy(Box<Deploy>),
    /// Build and deploy a project after each change of its source, and follow the agent's log
    Dev(Box<Develop>),
    /// List agents
    List(ListAgents),
    /// Show details of an agent
    Show {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show the logs of agents
    Logs(Logs),
    /// Read and change the keys that an agent or an entity (TENANT/AGENT/ID) stores
    #[command(subcommand)]
    Kv(KvCommand),
    /// List and cancel the timers of an agent or an entity (TENANT/AGENT/ID)
    #[command(subcommand, alias = "timer")]
    Timers(TimerCommand),
    /// List and cancel the subscriptions of agents to topics
    #[command(subcommand, alias = "subscription", alias = "topics")]
    Subscriptions(SubscriptionCommand),
    /// Start a stopped agent
    Start(AgentRef),
    /// Stop an agent once it has handled its mailbox; durable messages are kept until it starts again
    Stop(AgentRef),
    /// Delete an agent with its versions and its state
    Delete(Delete),
    /// Roll back to an earlier version
    Rollback(Rollback),
    /// Move a pinned agent into a partition, so that it survives the loss of its node
    Unpin {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// Where it may run.
        #[command(flatten)]
        placement: super::PlacementFlags,
    },
    /// Give an agent the class of its data; it can be set before the first deployment
    Classify(ClassifyAgent),
    /// Revoke an agent or entity: it neither sends nor receives, and the session of a remote agent ends
    Revoke {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// Reason and confirmation.
        #[command(flatten)]
        options: super::IncidentOptions,
    },
    /// Reinstate a revoked agent or entity, so that it sends and receives again; a remote agent must enrol again
    Reinstate(AgentRef),
    /// Stop the programs of all tenants at once
    Freeze(Freeze),
    /// Let the programs of all tenants run again after a freeze
    Unfreeze,
    /// The commands on the device of a remote agent.
    #[command(flatten)]
    Device(super::DeviceCommand),
}

/// `caxton agent classify`.
#[derive(Args, Debug)]
pub struct ClassifyAgent {
    /// The agent.
    #[command(flatten)]
    pub agent: AgentRef,
    /// The class of what it stores and sends, and the highest that it receives
    #[arg(value_parser = CLASSES)]
    pub class: String,
    /// A lower class for what it sends: you trust its program to leave out the rest
    #[arg(long, value_name = "CLASS", value_parser = CLASSES)]
    pub declassify_to: Option<String>,
}

/// The classes of data, from the lowest.
pub(super) const CLASSES: [&str; 4] = ["public", "internal", "confidential", "restricted"];

/// The agent that a command is about.
#[derive(Args, Clone, Debug)]
pub struct AgentRef {
    /// Name, tenant/name or id of the agent
    #[arg(value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub name: String,
}

/// A language with a project template.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Lang {
    /// Rust, with the SDK in the project
    Rust,
    /// C, with bindings in the project
    C,
    /// JavaScript
    Js,
    /// TypeScript
    Ts,
    /// Python
    Python,
}

/// `caxton agent new`.
#[derive(Args, Debug)]
pub struct NewAgent {
    /// Name of the agent: 3 to 64 characters of a-z, 0-9 and hyphen
    pub name: String,
    /// Programming language
    #[arg(long, value_name = "LANG", default_value = "rust")]
    pub lang: Lang,
    /// Folder to create; if absent, the name of the agent
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// `caxton agent list`.
#[derive(Args, Debug)]
pub struct ListAgents {
    /// The flag `--limit`.
    #[command(flatten)]
    pub paging: Paging,
    /// The flag `--watch`.
    #[command(flatten)]
    pub watching: Watching,
}

/// `caxton agent logs`.
#[derive(Args, Debug)]
pub struct Logs {
    /// Names, tenant/name or ids of agents, or one entity, TENANT/AGENT/ID; without any, all agents of the tenant
    #[arg(value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub agents: Vec<String>,
    /// Keep showing new lines until Ctrl-C
    #[arg(short = 'w', long = "watch", short_alias = 'f')]
    pub follow: bool,
    /// Show only the last N lines
    #[arg(long, value_name = "N")]
    pub tail: Option<u64>,
    /// Show only lines about this message; a unique prefix is enough
    #[arg(long, value_name = "ID")]
    pub message: Option<String>,
    /// Show only lines about messages of this trace; a unique prefix is enough
    #[arg(long, value_name = "ID")]
    pub trace: Option<String>,
    /// Show only lines of this level or a more severe one; `node` is for failures that the node reports
    #[arg(long, value_name = "LEVEL", value_parser = ["debug", "info", "warn", "error", "node"])]
    pub level: Option<String>,
    /// Show only lines of the last TIME, such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub since: Option<Duration>,
    /// Show only lines that contain TEXT
    #[arg(long, value_name = "TEXT")]
    pub grep: Option<String>,
}

/// `caxton agent kv …`.
#[derive(Subcommand, Debug)]
pub enum KvCommand {
    /// Print the value of a key, exactly as it is stored
    Get {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// The key
        key: String,
    },
    /// Set a key, after the reaction that is running
    Set(SetKey),
    /// List keys with the sizes of their values
    List {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// List only keys that start with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Delete a key
    Delete {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// The key
        key: String,
        /// Delete the key only if its value has this digest, as shown by `get -o json`
        #[arg(long, value_name = "DIGEST")]
        if_digest: Option<String>,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// `caxton agent timers …`.
#[derive(Subcommand, Debug)]
pub enum TimerCommand {
    /// List the schedules and pending timers of an agent
    List {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// List only names that start with this text
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Cancel a timer
    Cancel {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// Name of the timer
        timer: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// `caxton agent subscriptions …`.
#[derive(Subcommand, Debug)]
pub enum SubscriptionCommand {
    /// List the topics of a tenant with their subscribers
    List {
        /// List only the subscribers of this topic
        #[arg(long)]
        topic: Option<Topic>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Cancel a subscription that a program has made
    Cancel {
        /// The agent.
        #[command(flatten)]
        agent: AgentRef,
        /// Name of the topic
        topic: Topic,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// `caxton agent kv set`.
#[derive(Args, Debug)]
pub struct SetKey {
    /// The agent.
    #[command(flatten)]
    pub agent: AgentRef,
    /// The key
    pub key: String,
    /// The value, or - to read it from standard input
    #[arg(
        required_unless_present = "file",
        conflicts_with = "file",
        allow_negative_numbers = true
    )]
    pub value: Option<String>,
    /// Read the value from a file, or from standard input with -
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Set the key only if its value has this digest, as shown by `get -o json`, or with `none` if it does not exist
    #[arg(long, value_name = "DIGEST")]
    pub if_digest: Option<String>,
}

/// `caxton agent delete`.
#[derive(Args, Debug)]
pub struct Delete {
    /// The agent.
    #[command(flatten)]
    pub agent: AgentRef,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// `caxton agent rollback`.
#[derive(Args, Debug)]
pub struct Rollback {
    /// The agent.
    #[command(flatten)]
    pub agent: AgentRef,
    /// Version to run; if absent, the next lower one that is no failed canary, or during a canary the current one
    #[arg(long, value_name = "N")]
    pub to: Option<u64>,
    /// Permit a version with another format of keys
    #[arg(long)]
    pub force: bool,
    /// Permit more rights, higher limits or more accepted messages than the current version has
    #[arg(long)]
    pub grant: bool,
}

/// `caxton agent freeze`.
#[derive(Args, Debug)]
#[command(
    after_help = "This is the emergency stop: no program runs until caxton agent unfreeze. While it lasts, caxton agent list,
caxton node show and caxton doctor report it."
)]
pub struct Freeze {
    /// Stop the programs of all tenants
    #[arg(long, required = true)]
    pub all: bool,
    /// Reason in one line, visible to everybody
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::Cli;

    fn parses(line: &str) -> bool {
        Cli::try_parse_from(line.split(' ')).is_ok()
    }

    #[test]
    fn freeze_stops_programs_only_with_all() {
        for line in [
            "caxton agent freeze --all --reason why --yes",
            "caxton agent unfreeze",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "caxton agent freeze billing",
            "caxton agent unfreeze billing",
            "caxton agent freeze --reason why",
            "caxton agent freeze",
            "caxton agent freeze --yes",
            "caxton agent freeze --all --undo",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
