//! Members cosign each other's audit logs, so that a rewritten or truncated log contradicts the cosignatures of all
//! others.
//!
//! - `witness`: what this node has seen of other members' logs, and what it cosigns
//! - `request`: has other members cosign this node's log
//!
//! A request has the log's key, its signed checkpoint, and a consistency proof from some size. The response is a
//! cosignature, or the size from which the proof must start. A log is identified by the name in the caller's
//! certificate and by the key that was seen first. INVARIANT: cosigning is not an event of any log, or two members
//! would cause each other endless events.

pub mod request;
pub(crate) mod witness;

use caxton_audit::Hash;
use serde::{Deserialize, Serialize};

/// A request to cosign a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CosignRequest {
    /// The log's verifier key, in the C2SP format.
    key: String,
    /// The signed checkpoint, as a note.
    note: String,
    /// The size from which the proof starts.
    from: u64,
    proof: Vec<Hash>,
}

/// The response of a witness. A refusal is an error of the call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CosignReply {
    /// The signature line for the note, and its verifier key.
    Cosigned { line: String, key: String },
    /// The proof must start at this size.
    From(u64),
}
