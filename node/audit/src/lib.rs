//! Caxton's audit log: a record of events that cannot be altered unnoticed, and an offline verifier.
//!
//! This crate writes, reads and verifies the files of one node's log. It opens no socket, starts no task and
//! reads no clock; the caller collects batches, provides the time, sends checkpoints to witnesses and exports
//! to collectors. An auditor needs only [`verify()`].
//!
//! The guarantees: a line is covered by a signed checkpoint before it is acknowledged, so an attacker with
//! the disk but without the log's key can destroy evidence, but not change, add, reorder or remove it
//! unnoticed. A rollback to an older checkpoint is detected with a newer one kept elsewhere, and a second
//! history by the key's holder is detected by witnesses.
//!
//! # Map
//!
//! - `event`: [`Event`], its limits and canonical form; how long each type is kept
//! - `merkle`: the tree of RFC 6962, its proofs; `note`, `key`, `checkpoint`: C2SP signed notes over it
//! - `witness`: [`Witness`], which cosigns only extensions of what it has seen; `cosigned`: [`Cosigned`], the
//!   cosignatures of a log
//! - `segment`, `walk`: lines in files; `reader`: [`Reader`], a cursor for exporters
//! - `log`: [`Log`], appending, opening after a crash; [`Upkeep`], compressing and erasing old segments; `base`: where a
//!   log begins after that
//! - `verify`: [`verify()`] and [`verify_export`], and their findings
//! - `export`: NDJSON, OCSF and syslog; `flood`: [`Flood`], repeated denials
//! - `receipt`: the event that proves the statement of a run, and the search for it
//! - `recorder`: [`Recorder`], a log that recovers from disk failures and reports repairs

#![forbid(unsafe_code)]

mod base;
mod checkpoint;
mod cosigned;
mod event;
pub mod export;
mod flood;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
mod key;
mod log;
mod merkle;
mod note;
mod reader;
pub mod receipt;
mod recorder;
mod segment;
mod verify;
mod walk;
mod witness;

pub use base::Base;
pub use checkpoint::{Checkpoint, CheckpointError, Origin, ParseOriginError, SignedCheckpoint};
pub use cosigned::{Cosigned, KeepCosignatureError};
pub use event::{
    ACTION_BYTES_MAX, ACTOR_BYTES_MAX, CHAIN_MAX, Category, Chain, ChainTooLong, Context,
    DETAILS_BYTES_MAX, Details, Ending, Event, EventType, ID_BYTES_MAX, LINE_BYTES_MAX,
    NAME_BYTES_MAX, Outcome, ParseEventTypeError, REASON_BYTES_MAX, RESOURCE_BYTES_MAX,
    RULE_BYTES_MAX, ReadEventError, Retention, Severity, Text, TextError, Timestamp,
    TimestampError, USER_AGENT_BYTES_MAX,
};
pub use flood::{Flood, SOURCES_MAX};
pub use key::{AuditKey, AuditKeyError, KeyKind, VerifierKey};
pub use log::{
    AppendError, Appended, BATCH_BYTES_MAX, BATCH_EVENTS_MAX, ExpireError, Expired, Log,
    OpenLogError, Opened, Repair, Request, SEGMENT_BYTES, Serve, Upkeep,
};
pub use merkle::{
    Frontier, HASH_BYTES, Hash, PROOF_HASHES_MAX, ParseHashError, Prover, empty_root,
    is_consistent, is_included, leaf_hash, node_hash, stored_count, stored_index,
};
pub use note::{
    KEY_NAME_BYTES_MAX, NOTE_BYTES_MAX, Note, NoteError, NoteSignature, SIGNATURES_MAX, is_key_name,
};
pub use reader::{ReadLogError, Reader, Record, consistency, inclusion};
pub use recorder::{Reason, RecordError, Recorder, Reopen, may_erase};
pub use segment::{Line, Lines, SegmentError};
pub use verify::{
    Finding, Integrity, Report, Terms, VerifyExportError, What, verify, verify_export,
};
pub use witness::{Seen, WITNESSED_LOGS_MAX, Witness, WitnessError};
