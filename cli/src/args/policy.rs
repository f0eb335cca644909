//! `caxton policy …`: policies in files, and those in force on a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};
use clap_complete::ArgValueCandidates;

use super::{Paging, Watching};
use crate::complete;

/// `caxton policy …`.
#[derive(Subcommand, Debug)]
pub enum PolicyCommand {
    /// Find probable mistakes in policies; exit 8 if there are any
    Lint {
        /// Policy documents, or Cedar files named NAME.cedar
        #[arg(required = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
        files: Vec<PathBuf>,
    },
    /// Run test cases against policies; exit 1 if one fails
    Test {
        /// File with the test cases
        #[arg(value_name = "CASES", value_hint = ValueHint::FilePath)]
        cases: PathBuf,
        /// The policies.
        #[command(flatten)]
        force: PolicyFiles,
    },
    /// Evaluate a request, and show which rules applied and which one decided
    Explain(ExplainRequest),
    /// Ask whether an operator or agent of the cluster may do an action, and why; exit 8 if not
    Check(CheckAccess),
    /// Show which recorded decisions a draft would change, without applying it
    #[command(
        after_help = "The draft is evaluated on the last 1,000 decisions in the audit log, on the last 1,000 that are no permitted read or message, and on the pairs of agents in recent traces."
    )]
    Try {
        /// Policy document, or a Cedar file named NAME.cedar
        #[arg(value_hint = ValueHint::FilePath)]
        file: PathBuf,
    },
    /// Apply policies to the cluster of the node
    Apply(ApplyPolicy),
    /// List the policy documents in force
    List {
        /// The flag `--limit`.
        #[command(flatten)]
        paging: Paging,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Print a policy document that is in force
    Show {
        /// Name of the document
        #[arg(add = ArgValueCandidates::new(complete::policies))]
        name: String,
        /// The flag `--watch`.
        #[command(flatten)]
        watching: Watching,
    },
    /// Delete a policy document
    Delete {
        /// Name of the document
        #[arg(add = ArgValueCandidates::new(complete::policies))]
        name: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
        /// Delete it even if that locks operators out
        #[arg(long)]
        force: bool,
    },
    /// Convert a YAML policy (subjects, resources, conditions) to a policy document
    #[command(
        after_help = "An unconditional deny is left out with a warning, since everything is denied unless a rule permits it."
    )]
    Import {
        /// File to convert
        #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
        file: PathBuf,
        /// Operator responsible for the document
        #[arg(long, value_name = "OPERATOR")]
        author: String,
    },
}

/// `caxton policy apply`.
#[derive(Args, Debug)]
#[command(
    after_help = "A file is a policy document in YAML, or plain Cedar in NAME.cedar. You become its author, whatever author the file names.
A document with a version above 0 must be the successor of the version in force; otherwise it is not applied (exit 5).
All files are read before the first is applied; each is applied separately.
A document that would lock operators out is refused, and the operators are listed; --force applies it anyway."
)]
pub struct ApplyPolicy {
    /// Policy documents, or Cedar files named NAME.cedar
    #[arg(required = true, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub files: Vec<PathBuf>,
    /// Show what would change, without applying anything
    #[arg(long)]
    pub dry_run: bool,
    /// Apply the documents even if they lock operators out, including you
    #[arg(long)]
    pub force: bool,
}

/// `caxton policy explain`.
#[derive(Args, Debug)]
#[command(
    after_help = "With --node, the policies in force on the node decide, together with a document given by --policy."
)]
pub struct ExplainRequest {
    /// File with the request
    #[arg(value_name = "REQUEST", value_hint = ValueHint::FilePath)]
    pub request: PathBuf,
    /// Evaluate the request on the context's node, with the policies in force there
    #[arg(long, conflicts_with = "owner")]
    pub node: bool,
    /// The policies.
    #[command(flatten)]
    pub force: PolicyFiles,
}

/// `caxton policy check`.
#[derive(Args, Debug)]
pub struct CheckAccess {
    /// operator:NAME or TENANT/AGENT
    pub principal: String,
    /// Action of policies, such as send or deploy
    pub action: String,
    /// TENANT/AGENT, TENANT/*, cluster, node, audit-log, or KIND:NAME as in secret:acme/github
    pub resource: String,
    /// IP address from which the principal acts
    #[arg(long, value_name = "IP")]
    pub address: Option<std::net::IpAddr>,
}

/// Policies in addition to the built-in ones.
#[derive(Args, Debug)]
pub struct PolicyFiles {
    /// Policy document, or a Cedar file named NAME.cedar; repeatable
    #[arg(long = "policy", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub policies: Vec<PathBuf>,
    /// Operator with all rights
    #[arg(long, value_name = "OPERATOR", default_value = "admin")]
    pub owner: String,
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    #[test]
    fn policy_owner_applies_to_files_only() {
        let parses = |line: &str| {
            crate::args::parse(&Vec::from_iter(line.split(' ').map(OsString::from))).is_ok()
        };
        for line in [
            "caxton policy explain r --policy a --policy b --owner ada",
            "caxton policy explain r --node",
            "caxton policy explain r --node --policy a",
            "caxton policy apply a.yaml b.cedar --dry-run",
            "caxton policy apply a.yaml --force",
            "caxton policy delete messages",
            "caxton policy rm messages --yes --force",
            "caxton policy delete messages --yes",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "caxton policy explain r --node --owner ada",
            "caxton policy apply",
            "caxton policy delete",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
