//! The audit log of a node.

use serde::{Deserialize, Serialize};

use super::Reason;

/// A record of the audit log. `line` is the signed record; the other fields are parsed from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditLine {
    /// Position in the log of its node, from 0.
    pub sequence: u64,
    /// The node whose log contains the event, in lists with events of several nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// When the event happened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
    /// Type of the event, for example `authorization.deny`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// Who caused the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    /// The action, as one verb.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The request that caused it: its method, and the pattern of its path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// For a deployment or rollback: the `version`, with its `program`, `rights` and `limits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    pub details: Option<serde_json::Value>,
    /// The resource concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// `success`, `denied` or `failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// Why it ended like that, or details of what was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The reason, for programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<crate::openapi::ReasonWord>))]
    pub reason_code: Option<Reason>,
    /// The rule that permitted the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// Identifier of the actor's credential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// IP address of the actor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Trace id, which all events of one request share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// Hash of the record's leaf in the Merkle tree.
    pub leaf: String,
    /// The record as it was signed; absent if its text was erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// Sequence number of the event that erased the text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased_by: Option<u64>,
}

/// The signed head of an audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditHead {
    /// Name of the log.
    pub origin: String,
    /// Number of records.
    pub size: u64,
    /// Root hash of the Merkle tree.
    pub root: String,
    /// The same as a signed note (C2SP tlog-checkpoint). Keep a copy: later heads can be checked against it, so
    /// records cannot be removed or changed unnoticed.
    pub note: String,
    /// Public key that verifies the note (C2SP signed-note).
    pub key: String,
    /// Folder of the log on the node.
    pub folder: String,
    /// Public key with which this node cosigns the logs of other nodes.
    pub witness_key: String,
    /// Cosignatures of other members, by name of the witness.
    pub cosigned: Vec<AuditCosignature>,
    /// Records at the beginning that retention has deleted. They count in `size`.
    #[serde(default)]
    pub deleted: u64,
    /// The roots of the complete subtrees of the deleted records, the largest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peaks: Vec<String>,
    /// What the node found when it last read its whole log. Absent while it does so for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<AuditVerification>,
}

/// The result of a node's comparison of its stored records with what it has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditVerification {
    /// When the node began to read them.
    pub at: String,
    /// Number of records that are those which it has signed.
    pub size: u64,
    /// The first difference, or why the files cannot be read. Absent if the log is intact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
}

/// The newest checkpoint that a witness cosigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditCosignature {
    /// The witness: `<trust domain>/node/<name>/witness`.
    pub witness: String,
    /// Number of records at that time.
    pub size: u64,
    /// The signed note with the cosignature of the witness (C2SP tlog-cosignature). Keep a copy, as of the head.
    pub note: String,
}

/// An event, and the proof that a signed head includes it (RFC 6962, section 2.1.1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditProof {
    /// The event.
    pub event: AuditLine,
    /// The hashes from the event's leaf to the root, in hexadecimal digits.
    pub hashes: Vec<String>,
    /// The head as a signed note (C2SP tlog-checkpoint), with the size and the root of the tree.
    pub note: String,
    /// Public key that verifies the note. Compare it with a copy that you have kept.
    pub key: String,
}
