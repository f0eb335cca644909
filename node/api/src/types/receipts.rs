//! Receipts of runs.

use serde::{Deserialize, Serialize};

/// What an ended run did, with a proof from an audit log that can be verified offline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RunReceipt {
    /// The exact JSON text whose SHA-256 the event has: program, authority, approvals, hashes of calls, and outcome.
    pub statement: String,
    /// `true` if no event from the end of the run was found, so that one was recorded for this export.
    pub recorded_at_export: bool,
    /// The proof of the statement.
    pub proof: StatementProof,
}

/// The event with the hash of a statement, and the proof that a signed head includes it (RFC 6962, section 2.1.1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StatementProof {
    /// The event as it was signed.
    pub line: String,
    /// Its position in the log of its node.
    pub sequence: u64,
    /// The hashes from its leaf to the root, in hexadecimal digits.
    pub hashes: Vec<String>,
    /// The signed head (C2SP tlog-checkpoint).
    pub note: String,
    /// Public key of the log. Compare it with a copy that you trust.
    pub key: String,
}
