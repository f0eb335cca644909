//! `caxton top`, `caxton debug …` and `caxton mcp …`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum, ValueHint};

use crate::values::parse_duration;

/// `caxton top`.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "On a terminal, ? lists the keys. Elsewhere, or with -o, the command prints one view and ends.
Rates and latencies are those of the last 5 to 10 seconds. A latency runs from the acceptance of a message to the end of its \
reaction."
)]
pub struct Top {
    /// Order of the agents
    #[arg(long, value_name = "FIGURE", default_value = "mailbox")]
    pub sort: SortBy,
    /// Show the active entities instead of the agents, with their work since their activation
    #[arg(long)]
    pub entities: bool,
    /// Show only agents whose tenant/name contains this text, or whose id begins with it; TENANT/AGENT/ID shows entities
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub filter: String,
    /// Maximum number of agents, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub limit: u16,
    /// Time between two views, at least 1s; each needs two requests
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_interval)]
    pub interval: Duration,
    /// Print one view and end, also on a terminal
    #[arg(long, conflicts_with = "watch")]
    pub once: bool,
    /// Without a terminal, print a view after each interval; with -o json, one document per line
    #[arg(short, long)]
    pub watch: bool,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    let is_valid = (Duration::from_secs(1)..=Duration::from_secs(3_600)).contains(&interval);
    is_valid
        .then_some(interval)
        .ok_or_else(|| "the interval must be 1s to 1h".to_owned())
}

/// A figure by which agents are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "help would list each word with its comment")]
pub enum SortBy {
    Mailbox,
    Rate,
    Latency,
    Cpu,
    Memory,
    Failed,
    Name,
}

/// `caxton debug …`.
#[derive(Subcommand, Debug)]
pub enum DebugCommand {
    /// Write the state of the cluster into an archive, without secrets; its contents are listed first
    Bundle(Bundle),
}

/// `caxton debug bundle`.
#[derive(Args, Debug)]
#[command(
    after_help = "The archive has names, addresses and figures. It never has credentials, contents of messages, or the \
stored data and variables of agents. Nothing is sent anywhere."
)]
pub struct Bundle {
    /// The new file [default: caxton-debug-TIME.tar.gz]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub out: Option<PathBuf>,
    /// Include what programs have written, which may be data of tenants: their logs and the texts of their errors
    #[arg(long)]
    pub logs: bool,
}

/// `caxton mcp …`.
#[derive(Subcommand, Debug)]
pub enum McpCommand {
    /// Offer commands as tools to an MCP client, with the rights of the context's credential
    Serve(ServeMcp),
}

/// `caxton mcp serve`.
#[derive(Args, Debug)]
#[command(
    after_help = "The tools read agents, logs, traces and the state of the cluster. To limit a model, give it a key of its own: caxton apikey create --help"
)]
pub struct ServeMcp {
    /// Serve HTTP at /mcp on this loopback address instead of standard input and output. Clients must send the context's API
    /// key as their bearer token
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<SocketAddr>,
    /// Also offer the tools that send messages, and that deploy, start, stop and roll back agents
    #[arg(long)]
    pub allow_changes: bool,
    /// Offer only the tools that change nothing, which is the default
    #[arg(long, conflicts_with = "allow_changes")]
    pub read_only: bool,
}
