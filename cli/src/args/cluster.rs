//! `caxton cluster …` and `caxton dev …`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum, ValueHint};
use clap_complete::ArgValueCandidates;

use super::{Paging, PassphraseFrom, Watching};
use crate::{complete, values::parse_duration};

/// `caxton cluster …`.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Create a production cluster: its certificate authority and its first member
    #[command(
        after_help = "Works offline. The CA is stored in DIR/pki/ca, its keys encrypted with the passphrase: keep the two apart.
It also creates data.key, which encrypts DIR, and secrets.key, which encrypts secrets. Both are in /etc/caxton, or beside the
configuration file that CAXTON_CONFIG names. Keep copies elsewhere, and copy secrets.key to the other nodes.
Certificates for the mesh use ML-DSA-87, those for browsers P-384."
    )]
    Init(InitCluster),
    /// Show the state of the cluster, as the node sees it
    Status {
        /// Wait until the cluster is in this state
        #[arg(long, value_name = "STATE")]
        wait: Option<Wait>,
        /// Maximum time to wait
        #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration, requires = "wait")]
        timeout: Duration,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// List members: state, address, agents, load, version, certificate
    Members {
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
        /// With --watch: print each change of a member instead of the table
        #[arg(long, requires = "watch")]
        changes: bool,
    },
    /// Show details of a member
    Show {
        /// Name of the member
        #[arg(add = ArgValueCandidates::new(complete::members))]
        member: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// List partitions: state, leader, agents, copies
    Partitions {
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Continue after most copies of partitions, or most control nodes, are lost for good
    #[command(
        after_help = "First remove the lost nodes with caxton cluster delete. Each partition continues from its newest remaining copy: \
messages that only the lost copies had are lost, although they were acknowledged.

If no control node can lead any more, first stop one that remains, and run this command there with --data."
    )]
    Recover {
        /// Make the stopped node with this data folder the only control node; it keeps the CA, API keys and devices
        #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
        data: Option<PathBuf>,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Delete a member: revoke its certificates and free its name
    Delete {
        /// Name of the member
        #[arg(add = ArgValueCandidates::new(complete::members))]
        member: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Hand a node's partitions over to others, also after a restart; its pinned agents keep running
    Drain {
        /// Name of the member; if absent, the context's node
        #[arg(add = ArgValueCandidates::new(complete::members))]
        member: Option<String>,
        /// Let the node lead partitions and accept new agents again
        #[arg(long)]
        undo: bool,
    },
    /// Remove a running node from the cluster permanently, and stop it
    Leave {
        /// The member; default: the node of the context
        #[arg(value_name = "MEMBER")]
        member: Option<String>,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// `caxton cluster init`.
#[derive(Args, Clone, Debug)]
pub struct InitCluster {
    /// Trust domain of the cluster, part of every identity
    #[arg(long = "trust-domain", value_name = "NAME")]
    pub name: String,
    /// Data folder of the first node
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data: PathBuf,
    /// Name of the first node
    #[arg(long, value_name = "NAME")]
    pub node: String,
    /// Host name of the HTTPS API; repeatable. The node adds its addresses when it starts
    #[arg(long = "host", value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Lifetime of revocation lists, 1h to 30d; the cluster works without its CA for at least half of it [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub crl_lifetime: Option<Duration>,
    /// Continue the CA in this file of caxton backup, so that clients and devices keep their roots
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "crl_lifetime")]
    pub from_backup: Option<PathBuf>,
    /// File with the passphrase of that backup
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "from_backup")]
    pub backup_passphrase_file: Option<PathBuf>,
    /// The passphrase for the private keys.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
}

/// A state of the cluster to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Wait {
    /// All members are alive, and all copies of partitions are current
    Healthy,
}

/// `caxton dev …`.
#[derive(Subcommand, Debug)]
pub enum DevCommand {
    /// Start a cluster of development nodes on this machine, in the background
    Up {
        /// Number of nodes, 1 to 20
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=20))]
        nodes: u16,
        /// Run the word counters of `caxton demo FILE` on the cluster
        #[arg(long)]
        demo: bool,
    },
    /// Stop the nodes started by `dev up`
    Down {
        /// Delete their data, logs and contexts as well
        #[arg(long)]
        purge: bool,
    },
}
