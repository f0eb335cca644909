//! Commands for this machine: contexts, configuration, store, completion, checks, demo, benchmark; and `api`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum, ValueHint};
use clap_complete::ArgValueCandidates;

use super::NodeFlags;
use crate::complete;

/// `caxton context …`.
#[derive(Subcommand, Debug)]
pub enum ContextCommand {
    /// Add or replace a context
    Add(ContextAdd),
    /// List contexts; * marks the current one
    List,
    /// Select the current context
    #[command(alias = "use")]
    Select {
        /// Name of the context
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: String,
    },
    /// Show a context, without its key
    Show {
        /// Name of the context; the current one if absent
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: Option<String>,
    },
    /// Delete a context with its credentials
    Delete {
        /// Name of the context
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// `caxton context add`.
#[derive(Args, Debug)]
#[command(
    after_help = "The context stores the values of --server, --ca-file, --api-key-file (- for standard input) and --tenant."
)]
pub struct ContextAdd {
    /// Name of the context
    pub name: String,
    /// Make it the current context
    #[arg(long)]
    pub select: bool,
    /// Authenticate with the client certificate in this PEM file, leaf first, instead of an API key
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "certificate_key_file")]
    pub certificate: Option<PathBuf>,
    /// Private key of the certificate (PEM, 0600)
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "certificate")]
    pub certificate_key_file: Option<PathBuf>,
}

/// `caxton store …`.
#[derive(Subcommand, Debug)]
pub enum StoreCommand {
    /// Verify the data folder of a stopped node; exit 8 if it is damaged
    #[command(
        after_help = "Reads every page, row and program. Opens the store as a start does, so its log files change: check a copy of a backup."
    )]
    Check {
        /// The settings that the node is started with.
        #[command(flatten)]
        flags: NodeFlags,
    },
    /// Export the contents of the data folder of a stopped node as NDJSON
    #[command(
        after_help = "The node numbers each acknowledged change with a `sequence`, which grows and is never reused. The export has each agent, \
key, message and program with the sequence of its last change, so a script that recorded the acknowledgements can check \
that nothing was lost. Contents are exported as length and SHA-256. A finished message is listed for \
`messages.dedupe_window`, one day by default, and only until a million messages have followed it."
    )]
    Export {
        /// The settings that the node is started with.
        #[command(flatten)]
        flags: NodeFlags,
    },
    /// Print the content of a file from an encrypted data folder
    #[command(
        after_help = "The key is `encryption.key_file` of the configuration, or CAXTON_ENCRYPTION_KEY_FILE. The node may be running."
    )]
    Decrypt {
        /// The file, in its data folder
        #[arg(value_hint = ValueHint::FilePath)]
        file: PathBuf,
        /// Configuration file of the node
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        config: Option<PathBuf>,
    },
}

/// `caxton config …`.
#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Show the configuration that a node started here would use
    Show {
        /// Settings of the node.
        #[command(flatten)]
        flags: Box<NodeFlags>,
        /// Show where each value comes from
        #[arg(long)]
        origin: bool,
    },
    /// Validate a configuration file; exit 8 if it has errors
    Validate {
        /// Configuration file
        #[arg(value_hint = clap::ValueHint::FilePath)]
        file: PathBuf,
    },
    /// Make a running node read its configuration again; an invalid one changes nothing
    Reload {
        /// Name of the node; if absent, the node of the context
        #[arg(long, value_name = "NAME", add = ArgValueCandidates::new(complete::nodes))]
        node: Option<String>,
    },
    /// Print a configuration file with every setting and its default
    Example,
}

/// An HTTP method.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
#[value(rename_all = "UPPER")]
pub enum Method {
    /// Read a resource
    Get,
    /// Create a resource or run an action
    Post,
    /// Create or replace a resource
    Put,
    /// Delete a resource
    Delete,
}

/// `caxton api`.
#[derive(Args, Debug)]
#[command(after_help = "In a pipe, the response body is written unchanged.")]
pub struct Api {
    /// HTTP method
    #[arg(ignore_case = true)]
    pub method: Method,
    /// Path with its query string
    pub path: String,
    /// Request body: text, @FILE, or - for standard input
    #[arg(long, value_name = "DATA")]
    pub data: Option<String>,
    /// Media type of the request body
    #[arg(long, value_name = "TYPE", default_value = crate::client::JSON)]
    pub content_type: String,
}

/// `caxton demo`.
#[derive(Args, Debug)]
#[command(
    after_help = "Without arguments, it starts three temporary nodes. An agent talks to a stand-in for a model, has its refund held and \
approved, loses its node, and refunds once. Then its receipt is verified.\n\n\
With FILE, --nodes or --keep, it counts words instead: a dispatcher sends the text to counters in Rust, C, JavaScript and Python."
)]
pub struct Demo {
    /// Text file whose words are counted, or - for standard input
    #[arg(value_hint = clap::ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Count words on this many nodes, of a built-in text without FILE; with 3, one node is killed meanwhile
    #[arg(long, value_name = "N", value_parser = ["1", "3"], conflicts_with = "keep")]
    pub nodes: Option<String>,
    /// Count words, and leave the node running
    #[arg(long)]
    pub keep: bool,
}

/// `caxton bench`.
#[derive(Args, Debug)]
#[command(
    after_help = "Starts temporary nodes; a node that is already running is not affected. Each figure is shown next to a physical limit \
measured in the same run. Use an otherwise idle machine."
)]
pub struct Bench {
    /// Parts to measure; all if absent
    #[arg(value_enum)]
    pub parts: Vec<BenchPart>,
    /// Duration of each part
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = crate::values::parse_duration)]
    pub time: Duration,
    /// Numbers of agents that the part `agents` starts. `partitions` uses the least; `deployments`, `entities`, and `access` for its tenants, the most
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_values_t = [1_000, 10_000])]
    pub agents: Vec<usize>,
    /// Number of remote agents that the part `sessions` connects, and of waiting runs in the part `runs`
    #[arg(long, value_name = "N", default_value = "1000")]
    pub count: std::num::NonZeroUsize,
    /// Folder for the data of the nodes, on the disk to measure
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub data: Option<PathBuf>,
    /// Program of etcd 3.4 or later, beside which the part `partitions` is measured
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub etcd: Option<PathBuf>,
    /// Also run in an unoptimized build, to test the benchmarks; each figure is marked
    #[arg(long)]
    pub allow_quick_build: bool,
}

/// A part of the benchmark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum BenchPart {
    /// Node process: start-up time, idle memory, deployment over REST
    Node,
    /// Messages to an agent and back over REST, next to a request without work
    Api,
    /// Request and reply, one at a time
    Latency,
    /// Cost of authorizing a message, alone and within a request
    Authority,
    /// Messages per second, 64 in flight
    Throughput,
    /// Durable messages per second
    Durable,
    /// Large numbers of agents: memory and restart time
    Agents,
    /// A well-behaved tenant next to a greedy one
    Neighbour,
    /// Durable messages, messages between two nodes, revocations on five, and an idle node
    Cluster,
    /// Durable requests with three copies, a failover, a drain, and an idle node of three
    Partitions,
    /// Process isolation and encryption at rest, each next to a node without it
    Isolation,
    /// Calls between agents, timers with 100,000 pending, and a topic with 1,000 subscribers
    Calls,
    /// HTTP requests of agents, with and without a secret, and 1,000 at once
    Fetch,
    /// Runs with up to 1,000 calls, each next to the same without a journal; the memory and waking of runs that wait
    Runs,
    /// A change of access with many tenants, keys and secrets, next to an empty cluster
    Access,
    /// Entities on three nodes: creation, activation, and the cost of idle ones
    Entities,
    /// Deploying many agents on three nodes, the last ones next to the first
    Deployments,
    /// Sessions of remote agents: load, connections, messages and revocations, next to bare QUIC
    Sessions,
}

/// `caxton doctor`.
#[derive(Args, Debug)]
pub struct Doctor {
    /// Exit 8 for warnings too
    #[arg(long)]
    pub strict: bool,
}

/// A shell.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Shell {
    /// Bash
    Bash,
    /// Elvish
    Elvish,
    /// fish
    Fish,
    /// PowerShell
    Powershell,
    /// Zsh
    Zsh,
}

/// `caxton completion`.
#[derive(Args, Debug)]
#[command(
    after_help = "Names that a node does not return within 100 ms are left out. To wait longer, set CAXTON_COMPLETION_TIMEOUT=1s."
)]
pub struct Completion {
    /// Shell to generate the script for
    pub shell: Shell,
}
