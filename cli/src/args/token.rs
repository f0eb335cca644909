//! `caxton token …`: join tokens and capability tokens.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum, ValueHint};

use super::{Paging, Watching};
use crate::values::parse_duration;

/// `caxton token …`.
#[derive(Subcommand, Debug)]
pub enum TokenCommand {
    /// Create a join token or a capability token, and print it
    Create(CreateToken),
    /// Create a key for issuing or holding capability tokens
    Keygen {
        /// What the key is for
        kind: KeyFor,
        /// File for the private key (0600); the public key is written next to it, with `.pub` added to the name
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        out: PathBuf,
    },
    /// Derive a capability token with fewer rights, an earlier expiry or another holder; works offline
    #[command(
        after_help = "Without --holder the new token is sealed: anyone who has it can use it, and it cannot be attenuated."
    )]
    Attenuate(Attenuate),
    /// Show the contents of a capability token, without verifying it
    Show {
        /// File with the token
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        token_file: PathBuf,
    },
    /// Verify a capability token with the issuer's public key; exit 1 if it is not valid
    Verify {
        /// File with the token
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        token_file: PathBuf,
        /// File with the public key of the issuer
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        issuer: PathBuf,
        /// Trust domain of the cluster
        #[arg(long = "trust-domain", value_name = "NAME")]
        domain: String,
    },
    /// List the capability tokens of agents, or join tokens; without their secrets
    List {
        /// List join tokens
        #[arg(long)]
        join: bool,
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
}

/// The purpose of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KeyFor {
    /// Issue tokens
    Issuer,
    /// Hold, present and attenuate tokens
    Holder,
}

/// `caxton token create`.
#[derive(Args, Clone, Debug)]
#[command(group(clap::ArgGroup::new("kind").required(true).args(["join", "issuer_key_file"])))]
pub struct CreateToken {
    /// Create a join token
    #[arg(long)]
    pub join: bool,
    /// Lifetime; of a join token, 1m to 30d. If absent, 1h or until your credential expires
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// Number of nodes that can join with it, 1 to 1000
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        conflicts_with = "issuer_key_file"
    )]
    pub uses: u32,
    /// Host name by which clients call a node that joins; `{node}` stands for its name; repeatable
    #[arg(long = "host", value_name = "NAME", conflicts_with = "issuer_key_file")]
    pub hosts: Vec<String>,
    /// Create a capability token, signed with the private key in this file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "join", requires = "domain")]
    pub issuer_key_file: Option<PathBuf>,
    /// Trust domain of the cluster
    #[arg(long = "trust-domain", value_name = "NAME", conflicts_with = "join")]
    pub domain: Option<String>,
    /// The contents of a capability token.
    #[command(flatten)]
    pub terms: TokenTerms,
    /// Make it independent of your credential, with which it otherwise ends and expires; for administrators
    #[arg(long, conflicts_with = "issuer_key_file")]
    pub lasting: bool,
}

/// The contents of one block of a capability token.
#[derive(Args, Clone, Debug)]
pub struct TokenTerms {
    /// Right, `ACTION RESOURCE`: `send acme/billing`, `read acme/*`, `send *`; repeatable
    #[arg(long = "right", value_name = "RIGHT", conflicts_with = "join")]
    pub rights: Vec<String>,
    /// Principal that the token is for: `operator:ada`, `acme/billing`
    #[arg(long, value_name = "PRINCIPAL", conflicts_with = "join")]
    pub subject: Option<String>,
    /// File with the public key of the holder, who can present and attenuate the token
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with = "join")]
    pub holder: Option<PathBuf>,
    /// Valid only at this node or service; repeatable
    #[arg(long = "audience", value_name = "NAME", conflicts_with = "join")]
    pub audiences: Vec<String>,
    /// Valid only for this performative; repeatable
    #[arg(long = "performative", value_name = "ACT", conflicts_with = "join")]
    pub performatives: Vec<String>,
    /// Valid only for messages of at most this size
    #[arg(long, value_name = "BYTES", conflicts_with = "join")]
    pub bytes_max: Option<u64>,
    /// Maximum rate, `N/SECONDS`
    #[arg(long, value_name = "RATE", conflicts_with = "join")]
    pub rate: Option<String>,
}

/// `caxton token attenuate`.
#[derive(Args, Clone, Debug)]
pub struct Attenuate {
    /// File with the token
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub token_file: PathBuf,
    /// File with the private key of its holder
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub holder_key_file: PathBuf,
    /// Lifetime of the new token; if absent, it expires with the old one
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// Right of the new token, `ACTION RESOURCE`; repeatable. If absent, all rights are kept
    #[arg(long = "right", value_name = "RIGHT")]
    pub rights: Vec<String>,
    /// Principal that the new token is for
    #[arg(long, value_name = "PRINCIPAL")]
    pub subject: Option<String>,
    /// File with the public key of the new holder; if absent, the token is sealed
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub holder: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::Cli;

    #[test]
    fn join_flag_selects_join_tokens() {
        let parses = |line: &str| Cli::try_parse_from(line.split(' ')).is_ok();
        for line in ["caxton token list", "caxton token list --join"] {
            assert!(parses(line), "{line}");
        }
    }
}
