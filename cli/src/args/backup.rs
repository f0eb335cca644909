//! `caxton backup` and `caxton restore`.

use std::path::PathBuf;

use clap::{
    Args, ValueHint,
    builder::{PossibleValuesParser, TypedValueParser as _},
};

use super::PassphraseFrom;
use crate::node::backup::RestoreKind;

/// `caxton backup`.
#[derive(Args, Debug)]
#[command(
    after_help = "The file contains all agents with their keys, waiting messages, dead letters and programs, the keys of devices, the operators, tenants, \
policies and revocations, and the CA, whose keys stay encrypted or in their provider. It is kept only if a trial restore succeeds. It is encrypted with the passphrase."
)]
pub struct Backup {
    /// The file to create
    #[arg(value_hint = ValueHint::FilePath)]
    pub file: PathBuf,
    /// Read the data folder of a stopped node instead of the cluster, for example after the loss of the majority
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data: Option<PathBuf>,
    /// Leave out the CA, which caxton cluster init --from-backup needs
    #[arg(long)]
    pub no_ca: bool,
    /// Fail if the CA cannot be saved: its keys are not encrypted, or the data folder is not that of a control node
    #[arg(long, conflicts_with = "no_ca")]
    pub with_ca: bool,
    /// Keep the backup although agents are missing in it
    #[arg(long)]
    pub partial: bool,
    /// The passphrase of the file.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
}

/// `caxton restore`.
#[derive(Args, Debug)]
#[command(
    after_help = "Agents and entities that exist in the cluster are left as they are. A tenant that the cluster lacks returns whole. Another cluster also \
receives the operators, policies and revocations, but no API keys. With --tenant, only that tenant is restored or listed."
)]
pub struct Restore {
    /// The backup: a file, s3://BUCKET/KEY, or the folder or prefix of scheduled backups for the newest. Of several from the data folders of one cluster, the newest copy of each partition counts
    #[arg(value_name = "FILE", required = true, value_hint = ValueHint::FilePath)]
    pub files: Vec<PathBuf>,
    /// Restore only this agent, or the entity TENANT/AGENT/ID; repeatable
    #[arg(long = "agent", value_name = "NAME")]
    pub agents: Vec<String>,
    /// Restore the agent under this name beside the live one, stopped and with only its data
    #[arg(long = "as", value_name = "NAME", requires = "agents")]
    pub copy: Option<String>,
    /// Restore only these kinds, also what was deleted after the backup; separated by commas
    #[arg(long, value_name = "KIND", value_delimiter = ',', conflicts_with = "agents",
        value_parser = PossibleValuesParser::new(RestoreKind::WORDS).try_map(|word| word.parse::<RestoreKind>()))]
    pub only: Vec<RestoreKind>,
    /// List the contents of the backup; needs no cluster
    #[arg(long, conflicts_with_all = ["agents", "anywhere", "verify"])]
    pub list: bool,
    /// Ignore the nodes and labels to which agents were restricted
    #[arg(long)]
    pub anywhere: bool,
    /// Only check the file by a trial restore; needs no cluster
    #[arg(long, conflicts_with_all = ["agents", "anywhere", "only"])]
    pub verify: bool,
    /// The passphrase of the file.
    #[command(flatten)]
    pub passphrase: PassphraseFrom,
}
