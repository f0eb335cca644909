//! `caxton node …`.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;

use super::{Paging, Watching};
use crate::{complete, node::config::Networks};

/// `caxton node …`.
#[derive(Subcommand, Debug)]
pub enum NodeCommand {
    /// Start a node on this machine; without flags, a development node
    Start(Box<Start>),
    /// Pass the packets of devices from a DMZ to nodes; it holds no key, secret or data
    Proxy(StartProxy),
    /// List nodes
    List {
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show details of a node
    Show {
        /// Name of the node; if absent, the node that answers the request
        #[arg(add = ArgValueCandidates::new(complete::nodes))]
        node: Option<String>,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show the supervision tree, or restart an actor in it
    #[command(args_conflicts_with_subcommands = true)]
    Actors {
        /// The action on one actor.
        #[command(subcommand)]
        command: Option<ActorCommand>,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// List the limits of programs: name, default, maximum, purpose
    Limits,
}

/// `caxton node proxy`.
#[derive(Args, Debug)]
pub struct StartProxy {
    /// IP address and UDP port of a node's gateway, whose remote.proxies has this machine; repeatable
    #[arg(
        long = "to",
        value_name = "ADDRESS:PORT",
        value_delimiter = ',',
        required = true,
 value_parser = gateway_address
    )]
    pub nodes: Vec<SocketAddr>,
    /// IP address and UDP port for devices
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:4600")]
    pub listen: SocketAddr,
    /// This machine's IP address in the network of the nodes; by default the system chooses
    #[arg(long, value_name = "ADDRESS")]
    pub source: Option<IpAddr>,
    /// The only addresses and networks of devices, separated by commas
    #[arg(long, value_name = "NETWORKS")]
    pub allow_from: Option<Networks>,
    /// Addresses and networks whose packets are dropped, even if they are allowed
    #[arg(long, value_name = "NETWORKS")]
    pub deny_from: Option<Networks>,
}

fn gateway_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().or_else(|_no_port| {
        text.parse()
            .map(|host| SocketAddr::new(host, caxton_remote::protocol::PORT))
    });
    address.map_err(
        |_invalid| "expected an IP address, such as 10.0.0.1:4600: a proxy resolves no names",
    )
}

/// `caxton node actors …`.
#[derive(Subcommand, Debug)]
pub enum ActorCommand {
    /// Restart an actor, as its supervisor would
    Restart {
        /// Full name of the actor, as shown by `caxton node actors -o wide`
        actor: String,
    },
}

/// `caxton node start`.
#[derive(Args, Debug)]
pub struct Start {
    /// Settings of the node.
    #[command(flatten)]
    pub flags: NodeFlags,
    /// Select free ports for the API and the mesh; the banner shows them in this order
    #[arg(long, conflicts_with_all = ["listen", "mesh_listen"])]
    pub random_ports: bool,
    /// Read the join token from standard input
    #[arg(long, conflicts_with = "token_file")]
    pub token_stdin: bool,
    /// Name of the context to write when the node is ready; a development node writes `dev`, or its own name if it joins a cluster
    #[arg(long, value_name = "NAME")]
    pub write_context: Option<String>,
}

/// Settings of a node that can be given as flags; they take precedence over the configuration file.
#[derive(Args, Clone, Debug, Default)]
pub struct NodeFlags {
    /// Read the configuration from this file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of the node
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Data folder
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Store data in a temporary folder that is deleted when the node stops
    #[arg(long, conflicts_with = "data")]
    pub ephemeral: bool,
    /// Address and port of the management API; port 0 selects a free port
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<String>,
    /// Address and port of the mesh; port 0 selects a free port
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub mesh_listen: Option<String>,
    /// Address and port for remote agents, or `off`; port 0 selects a free port
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub remote_listen: Option<String>,
    /// Address and port at which other nodes connect to this one
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub advertise: Option<String>,
    /// Addresses of cluster members: a new node joins their cluster, a member uses them to find the others
    #[arg(long, value_name = "HOST:PORT[,HOST:PORT]")]
    pub join: Option<String>,
    /// Read the join token from this file
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Maximum number of running agents
    #[arg(long, value_name = "N")]
    pub agents_max: Option<u64>,
    /// Minimum log level: error, warn, info, debug, trace
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format: pretty or json
    #[arg(long, value_name = "FORM")]
    pub log_format: Option<String>,
}
