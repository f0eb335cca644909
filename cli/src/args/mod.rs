//! The command line: commands, flags and their help, as data for clap. No command is run here.

mod access;
mod agent;
mod audit;
mod backup;
mod cluster;
mod console;
mod database;
mod deploy;
mod device;
#[cfg(test)]
mod documented_tests;
mod entity;
pub mod examples;
mod external;
mod machine;
mod message;
mod node;
mod plain;
mod policy;
#[cfg(test)]
mod reference;
mod remote;
mod run;
pub mod scope;
mod security;
mod token;
mod tools;
mod tree;

use std::path::PathBuf;

use caxton_api::resources;
use clap::{Args, Parser, Subcommand};
use clap_complete::ArgValueCandidates;

use crate::{
    complete,
    context::Wanted,
    render::{Format, terminal::Color},
};

pub use access::{
    ApiKeyCommand, CreateApiKey, GroupRole, MakeCertificate, OperatorCommand, QuotaFlags,
    RevokeCommand, RevokeOptions, SetOperator, TenantCommand,
};
pub use agent::{
    AgentCommand, AgentRef, ClassifyAgent, Delete, Freeze, KvCommand, Lang, ListAgents, Logs,
    NewAgent, Rollback, SetKey, SubscriptionCommand, TimerCommand,
};
pub use audit::{AuditCommand, EventFilter, VerifyAudit};
pub use backup::{Backup, Restore};
pub use cluster::{ClusterCommand, DevCommand, InitCluster, Wait};
pub use console::{ConsoleCommand, OpenConsole, SetPassword};
pub use database::{AddDatabase, DatabaseCommand};
pub use deploy::{Deploy, Develop, Expiry, PlacementFlags, SettingFlags, TypedVariable};
pub use device::{
    CertCommand, Connect, DeviceCommand, DeviceFlags, Enroll, KeyStoreFlag, Unenroll, network,
};
pub use entity::{DeleteEntities, EntityCommand};
pub use external::{
    AddModel, HookCommand, ModelCommand, Most, RotateSecret, SecretCommand, SetSecret, ToolCommand,
    ValueSource,
};
pub use machine::{
    Api, Bench, BenchPart, Completion, ConfigCommand, ContextAdd, ContextCommand, Demo, Doctor,
    Method, Shell, StoreCommand,
};
pub use message::{
    DeadLetterCommand, LetterBatch, LetterFilter, MessageCommand, PublishArgs, Purge, Replay,
    SendArgs, Stream, TraceCommand, TraceFilter, TraceRef,
};
pub use node::{ActorCommand, NodeCommand, NodeFlags, Start, StartProxy};
pub use plain::Plain;
pub use policy::{ApplyPolicy, CheckAccess, ExplainRequest, PolicyCommand, PolicyFiles};
pub use remote::{
    CreateEnrollToken, EnrollTokenCommand, GroupCommand, GroupMember, IncidentOptions,
    ListSessions, SessionCommand, SessionRef,
};
pub use run::{ApprovalCommand, Decide, ListByAgent, RunCommand, Until};
pub use security::{
    CaLocation, Crl, EmergencyRotate, GenCert, InitCa, ListFormat, MoveKeys, PassphraseFrom,
    Reason, RenewCert, Retire, Revoke, RotateIntermediate, RotateRoot, SecurityCommand,
    SetCrlLifetime, ShowSecurity, UnlockedFolder, Verify, folder_for_output,
};
pub use token::{Attenuate, CreateToken, KeyFor, TokenCommand, TokenTerms};
pub use tools::{Bundle, DebugCommand, McpCommand, ServeMcp, SortBy, Top};
pub(crate) use tree::read;
pub use tree::{common_options, invocation, parse, tree};

/// Run agents that you cannot fully trust, on your own machines.
#[derive(Parser, Debug)]
#[command(
    name = "caxton",
    version,
    disable_help_subcommand = true,
    max_term_width = 100
)]
pub struct Cli {
    /// The global flags.
    #[command(flatten)]
    pub global: Global,
    /// The command; without one, a short introduction is shown.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The global flags.
#[derive(Args, Clone, Debug, Default)]
pub struct Global {
    /// Use this context instead of the current one [env: CAXTON_CONTEXT]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Node", add = ArgValueCandidates::new(complete::contexts))]
    pub context: Option<String>,
    /// Address of the node; replaces the address in the context and keeps its CA and credentials. Several addresses of one cluster, separated by commas, are tried in order [env: CAXTON_SERVER]
    #[arg(long, global = true, value_name = "URL", help_heading = "Node")]
    pub server: Option<String>,
    /// Trust only the certificates in this PEM file [env: CAXTON_CA_FILE]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Node")]
    pub ca_file: Option<PathBuf>,
    /// Read the API key from this file [env: CAXTON_API_KEY holds the key itself]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Node")]
    pub api_key_file: Option<PathBuf>,
    /// Connect over the local socket to the node that uses this data folder, as the user that runs it or as root: to diagnose
    /// or freeze the node, even while it refuses all other requests
    #[arg(long, global = true, value_name = "DIR", help_heading = "Node", value_hint = clap::ValueHint::DirPath,
        conflicts_with_all = ["context", "server", "ca_file", "api_key_file"])]
    pub local: Option<PathBuf>,
    /// Tenant of names that are given without one, and of lists; commands for the whole cluster refuse the flag [env: CAXTON_TENANT]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Node", add = complete::names(&resources::TENANT))]
    pub tenant: Option<String>,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        default_value = "table",
        hide_default_value = true,
        help_heading = "Output"
    )]
    pub output: Format,
    /// When to use colours; NO_COLOR, CLICOLOR_FORCE and TERM=dumb are respected
    #[arg(
        long,
        global = true,
        value_name = "WHEN",
        default_value = "auto",
        hide_default_value = true,
        help_heading = "Output"
    )]
    pub color: Color,
    /// Hide progress and hints
    #[arg(short, long, global = true, help_heading = "Output")]
    pub quiet: bool,
    /// Never prompt; fail where input is required
    #[arg(long, global = true, help_heading = "Output")]
    pub no_input: bool,
    /// Filter the JSON output with a jq expression; strings are printed without quotes
    #[arg(long, global = true, value_name = "EXPR", help_heading = "Output")]
    pub jq: Option<String>,
    /// Do not show long text in a pager [env: CAXTON_PAGER or PAGER name the pager]
    #[arg(long, global = true, help_heading = "Output")]
    pub no_pager: bool,
    /// Whether the command has `--dry-run`, and only shows what it would do.
    #[arg(skip)]
    pub is_dry_run: bool,
}

impl Global {
    /// The flags that select a node and credentials.
    #[must_use]
    pub fn wanted(&self) -> Wanted {
        Wanted {
            context: self.context.clone(),
            server: self.server.clone(),
            ca_file: self.ca_file.clone(),
            api_key_file: self.api_key_file.clone(),
            tenant: self.tenant.clone(),
        }
    }
}

/// The commands.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// `list`, `show` or `delete` of a resource, which `tree` adds.
    #[command(skip)]
    Plain(Plain),
    /// Start, list and show nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Show and manage the cluster and its members
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Start and stop a development cluster on this machine
    #[command(subcommand)]
    Dev(DevCommand),
    /// Create, list, attenuate and verify join tokens and capability tokens
    #[command(subcommand)]
    Token(Box<TokenCommand>),
    /// Manage a certificate authority: issue, renew, revoke and rotate certificates
    #[command(subcommand)]
    Security(Box<SecurityCommand>),
    /// Manage operators: roles, groups, keys and certificates
    #[command(subcommand)]
    Operator(OperatorCommand),
    /// Create and list API keys
    #[command(subcommand)]
    Apikey(ApiKeyCommand),
    /// Create, limit and block tenants
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Revoke a capability token, a join token, an API key, an operator, an agent or a deployment
    #[command(subcommand)]
    Revoke(RevokeCommand),
    /// Create, deploy and manage agents
    #[command(subcommand)]
    Agent(Box<AgentCommand>),
    /// List, show and delete the entities of an agent
    #[command(subcommand, alias = "entities")]
    Entity(EntityCommand),
    /// Create, list and revoke tokens with which devices enrol as remote agents
    #[command(subcommand)]
    EnrollToken(EnrollTokenCommand),
    /// List and terminate the sessions of remote agents
    #[command(subcommand)]
    Session(SessionCommand),
    /// List groups, and add and remove their remote agents
    #[command(subcommand)]
    Group(GroupCommand),
    /// Send messages, follow their delivery and replay dead letters
    #[command(subcommand)]
    Message(MessageCommand),
    /// List, await and cancel the runs of durable messages
    #[command(subcommand, alias = "runs")]
    Run(RunCommand),
    /// Approve or refuse the calls that policies hold
    #[command(subcommand, alias = "approvals")]
    Approval(ApprovalCommand),
    /// Store credentials that agents use without seeing them
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Add language models for agents, with budgets
    #[command(subcommand)]
    Model(ModelCommand),
    /// Add tools of the Model Context Protocol for agents
    #[command(subcommand)]
    Tool(ToolCommand),
    /// Add databases of PostgreSQL and Redis for agents
    #[command(subcommand)]
    Database(DatabaseCommand),
    /// Add webhooks that send messages to agents
    #[command(subcommand)]
    Hook(HookCommand),
    /// List and show recent traces
    #[command(subcommand)]
    Trace(TraceCommand),
    /// List, export and verify the audit log
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Lint, test, apply and explain access policies
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Write an encrypted backup of all agents and their data
    Backup(Backup),
    /// Restore agents from a backup
    Restore(Restore),
    /// Check or export the store of a stopped node
    #[command(subcommand)]
    Store(StoreCommand),
    /// Manage contexts: the nodes to connect to, with credentials
    #[command(subcommand)]
    Context(ContextCommand),
    /// Show, validate, reload or generate a node's configuration
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Call the REST API with the context's credentials
    Api(Api),
    /// Run a demo on temporary nodes: a refund with an approval and a crash, or a word count
    Demo(Demo),
    /// Benchmark a node, next to the limits of this machine
    Bench(Bench),
    /// Diagnose problems of this machine, its context and the whole cluster
    Doctor(Doctor),
    /// Show the cluster live: problems, messages per second, latency, the busiest agents
    Top(Top),
    /// Open the web console in a browser
    #[command(subcommand)]
    Console(ConsoleCommand),
    /// Collect facts for a report of a problem
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Let a language model use the cluster, through the Model Context Protocol
    #[command(subcommand)]
    Mcp(McpCommand),
    /// Show the identity you are authenticated as
    Whoami,
    /// Explain an error code
    Explain {
        /// Error code; all codes are listed if absent
        #[arg(add = ArgValueCandidates::new(complete::codes))]
        code: Option<String>,
    },
    /// Generate a completion script for a shell
    Completion(Completion),
    /// Generate the manual pages
    Man {
        /// Folder to write to; if absent, the page of `caxton` goes to standard output
        dir: Option<PathBuf>,
    },
    /// Print the version
    Version,
    /// Show help for a command or a topic
    Help {
        /// Print the command tree as JSON
        #[arg(long)]
        json: bool,
        /// Command, or topic: options, production, environment, exit-codes
        #[arg(value_name = "COMMAND")]
        of: Vec<String>,
    },
}

/// Limits the length of a list.
#[derive(Args, Clone, Copy, Debug)]
pub struct Paging {
    /// Maximum number of items to list
    #[arg(long, value_name = "N", default_value = "all", value_parser = parse_limit)]
    pub limit: usize,
}

fn parse_limit(text: &str) -> Result<usize, std::num::ParseIntError> {
    if text == "all" {
        Ok(usize::MAX)
    } else {
        text.parse()
    }
}

/// Repeats the output.
#[derive(Args, Clone, Copy, Debug)]
pub struct Watching {
    /// Refresh every second until Ctrl-C; with -o json, one document per line
    #[arg(short, long)]
    pub watch: bool,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_tree_is_valid() {
        tree().debug_assert();
    }

    #[test]
    fn dead_letters_are_selected_by_the_same_flags_for_each_batch() {
        let cli = Cli::command();
        let flags = |action: &str| {
            let path = ["message", "dead-letters", action];
            let command = path
                .iter()
                .try_fold(&cli, |command, word| command.find_subcommand(word));
            let arguments = command.unwrap().get_arguments();
            let flags = arguments.filter(|argument| argument.get_long().is_some());
            let with_help =
                flags.map(|flag| format!("{}: {}", flag.get_id(), flag.get_help().unwrap()));
            with_help.collect::<Vec<_>>()
        };
        let purge = flags("purge");
        assert_eq!(purge, flags("replay"));
        for flag in ["all", "dry_run", "yes", "agent", "until"] {
            let start = format!("{flag}: ");
            assert!(
                purge.iter().any(|with_help| with_help.starts_with(&start)),
                "{flag}"
            );
        }
    }

    #[test]
    fn each_command_and_flag_has_help() {
        fn walk(command: &clap::Command, path: &str) {
            for argument in command.get_arguments() {
                assert!(
                    argument.get_help().is_some(),
                    "{path} {}",
                    argument.get_id()
                );
            }
            for inner in command.get_subcommands() {
                let path = format!("{path} {}", inner.get_name());
                assert!(inner.get_about().is_some(), "{path}");
                walk(inner, &path);
            }
        }
        walk(&Cli::command(), "caxton");
    }

    #[test]
    fn no_flag_takes_a_secret_as_its_value() {
        fn walk(command: &clap::Command) {
            for argument in command.get_arguments() {
                let name = argument.get_long().unwrap_or_default();
                let secret = ["key", "token", "password", "passphrase", "secret"]
                    .iter()
                    .any(|w| name.contains(w));
                let is_switch = !argument.get_action().takes_values();
                // A number of bytes or of a model's tokens, an address, or the name of a secret or of a key's store.
                let is_other = name.ends_with("-tokens")
                    || name.ends_with("-url")
                    || ["secret", "secret-bytes", "secret-header", "key-store"].contains(&name);
                let harmless =
                    is_switch || is_other || name.ends_with("-file") || name == "idempotency-key";
                assert!(!secret || harmless, "--{name}");
            }
            command.get_subcommands().for_each(walk);
        }
        walk(&Cli::command());
    }
}
