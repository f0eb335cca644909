//! `caxton run …` and `caxton approval …`.

use std::{path::PathBuf, time::Duration};

use caxton_api::types::Run;
use clap::{Args, Subcommand, ValueEnum};
use clap_complete::ArgValueCandidates;

use super::{Paging, Watching};
use crate::{complete, values::parse_duration};

/// `caxton run …`.
#[derive(Subcommand, Debug)]
pub enum RunCommand {
    /// List runs, newest first
    List {
        /// List only runs in this state
        #[arg(long, value_parser = Run::LISTED_STATES)]
        state: Option<String>,
        /// The other flags.
        #[command(flatten)]
        list: ListByAgent,
    },
    /// Show a run with its steps and its result
    Show {
        /// ID of the run's message, or its beginning
        run: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Wait for the end of a run, and print its result
    #[command(after_help = "Standard output is exactly the content of the result.
Exit 1: the run has failed, was cancelled or has refused. Exit 7: timeout.")]
    Wait {
        /// ID of the run's message, or its beginning
        run: String,
        /// Maximum time to wait; no limit if absent
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// The state to wait for
        #[arg(long, value_name = "STATE", default_value = "ended")]
        until: Until,
    },
    /// Cancel a run: its open calls fail, and its program can compensate
    Cancel {
        /// ID of the run's message, or its beginning
        run: String,
        /// Internal note, only for the audit log
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Text for the program and the sender
        #[arg(long, value_name = "TEXT")]
        message: Option<String>,
        /// End the run at once, without compensation
        #[arg(long)]
        force: bool,
    },
    /// Resolve a promise of a run
    Resolve {
        /// ID of the run's message, or its beginning
        run: String,
        /// Name of the promise
        promise: String,
        /// Value of the promise
        #[arg(
            long,
            value_name = "TEXT",
            conflicts_with = "content_file",
            required_unless_present = "content_file",
            allow_negative_numbers = true
        )]
        content: Option<String>,
        /// Read the value from a file, or from standard input with -
        #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
        content_file: Option<PathBuf>,
    },
    /// Export the receipt of an ended run: what it did, with a proof from the audit log
    Receipt {
        /// ID of the run's message
        run: String,
        /// Write the receipt to this file instead of printing it
        #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
        out: Option<PathBuf>,
    },
    /// Verify a receipt offline; exit 8 if the verification fails
    Verify {
        /// File with the receipt
        #[arg(value_hint = clap::ValueHint::FilePath)]
        file: PathBuf,
        /// File with the public keys of trusted audit logs, one per line, as shown by `caxton audit head`
        #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
        key_file: Option<PathBuf>,
    },
}

/// What `caxton run wait` waits for.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The run has ended
    Ended,
    /// The run waits for a time, promise, approval or reply, or has ended
    Waiting,
}

/// The flags of the lists of runs and approvals.
#[derive(Args, Debug)]
pub struct ListByAgent {
    /// List only those of this agent and its entities, or of one entity
    #[arg(long, value_name = "AGENT", add = ArgValueCandidates::new(complete::agents))]
    pub agent: Option<String>,
    /// The flag `--limit`.
    #[command(flatten)]
    pub paging: Paging,
    /// The flag `--watch`.
    #[command(flatten)]
    pub watching: Watching,
}

/// `caxton approval …`.
#[derive(Subcommand, Debug)]
pub enum ApprovalCommand {
    /// List the calls that wait for your decision, newest first
    List(ListByAgent),
    /// Show a held call with its exact content
    Show {
        /// ID of the approval, or its beginning
        approval: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Show a held call, and permit it once
    Approve {
        /// The approval and the reason.
        #[command(flatten)]
        decision: Decide,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Refuse a held call
    Refuse {
        /// The approval and the reason.
        #[command(flatten)]
        decision: Decide,
        /// Text for the program, which may pass it on to the sender
        #[arg(long, value_name = "TEXT")]
        message: Option<String>,
    },
}

/// The arguments of a decision about a held call.
#[derive(Args, Debug)]
pub struct Decide {
    /// ID of the approval, or its beginning
    pub approval: String,
    /// Internal note, for the audit log and other approvers
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Decide only if the call has this digest, which `approval show` prints
    #[arg(long, value_name = "DIGEST")]
    pub digest: Option<String>,
}
