//! `caxton audit …`: the audit log of a node, and its offline verification.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::{Args, Subcommand, ValueHint};

use jiff::Timestamp;

use super::Watching;
use crate::values::parse_time;

/// `caxton audit …`.
#[derive(Subcommand, Debug)]
pub enum AuditCommand {
    /// List events of the audit log: all that match a filter, or without one the last 20
    List {
        /// Number of events, counted from the end
        #[arg(long, value_name = "N")]
        tail: Option<u32>,
        /// List all events
        #[arg(long, conflicts_with = "tail")]
        all: bool,
        /// The events to list.
        #[command(flatten)]
        filter: Box<EventFilter>,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show the signed head of the audit log and its public key
    #[command(
        after_help = "Keep both on another machine: with a saved head, the verification detects a truncated log."
    )]
    Head,
    /// Show an event, and verify that the signed head includes it; exit 8 if it does not
    Proof {
        /// Number of the event in the log of its node
        sequence: u64,
        /// The node whose log has the event [default: the one that is asked]
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// File with the public key of that log, instead of the key that the node reports
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        key_file: Option<PathBuf>,
    },
    /// Export the audit log as NDJSON, each line with its sequence number and leaf hash
    Export {
        /// Write the signed head of the exported lines to this file
        #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
        head: Option<PathBuf>,
    },
    /// Verify an audit log offline; exit 8 if the verification fails
    #[command(
        after_help = "Needs the public key of the log, as shown by `caxton audit head`, and either its folder (DATA/audit) or an export with its head."
    )]
    Verify(VerifyAudit),
}

/// Selects audit events.
#[derive(Args, Debug)]
pub struct EventFilter {
    /// Only events whose type starts with this, such as agent. or authorization.deny
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<String>,
    /// Only events whose actor contains this text
    #[arg(long, value_name = "TEXT")]
    pub actor: Option<String>,
    /// Only events whose resource contains this text
    #[arg(long, value_name = "TEXT")]
    pub resource: Option<String>,
    /// Only events with this result
    #[arg(long, value_parser = ["success", "denied", "failure"])]
    pub result: Option<String>,
    /// Only events that contain this text in any field
    #[arg(long, value_name = "TEXT")]
    pub text: Option<String>,
    /// Only events since this time: 30m, 2d or 2026-11-21T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<Timestamp>,
    /// Only events until this time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<Timestamp>,
    /// Omit permitted messages, and permitted requests that only look at something
    #[arg(long)]
    pub no_routine: bool,
}

impl EventFilter {
    /// Whether it selects every event.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let texts = [
            &self.kind,
            &self.actor,
            &self.resource,
            &self.result,
            &self.text,
        ];
        texts.iter().all(|text| text.is_none())
            && self.since.is_none()
            && self.until.is_none()
            && !self.no_routine
    }
}

/// `caxton audit verify`.
#[derive(Args, Debug)]
pub struct VerifyAudit {
    /// Folder of the log
    #[arg(long = "dir", value_name = "DIR", value_hint = ValueHint::DirPath, required_unless_present = "export", conflicts_with = "export")]
    pub folder: Option<PathBuf>,
    /// Export to verify; --head determines how many of its lines are verified
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, requires = "head", conflicts_with = "growing")]
    pub export: Option<PathBuf>,
    /// File with the public key of the log, as shown by `caxton audit head`
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub key_file: PathBuf,
    /// Saved head: a log in a folder must continue it, an export is verified up to it
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub head: Option<PathBuf>,
    /// File with public keys of witnesses, one per line, as shown by `caxton audit head` on their nodes; repeatable
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub witness: Vec<PathBuf>,
    /// Number of witnesses that must have cosigned [default: 1]
    #[arg(long, value_name = "COUNT", requires = "witness")]
    pub quorum: Option<NonZeroUsize>,
    /// Accept that a node appends to the log during the verification
    #[arg(long)]
    pub growing: bool,
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::args::Cli;

    #[test]
    fn audit_verify_needs_a_folder_or_an_export_with_its_head() {
        let parses = |line: &str| {
            let words = ["caxton", "audit", "verify", "--key-file", "k"];
            Cli::try_parse_from(words.into_iter().chain(line.split(' '))).is_ok()
        };
        for line in [
            "--dir f",
            "--dir f --head h --growing",
            "--export e --head h",
            "--dir f --witness w --witness v --quorum 2",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "--head h",
            "--dir f --quorum 1",
            "--dir f --witness w --quorum 0",
            "--export e",
            "--export e --dir f --head h",
            "--export e --head h --growing",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
