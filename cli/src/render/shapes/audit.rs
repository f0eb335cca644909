//! Output of the audit log.

use super::{Shape, text};
use crate::render::table::{
    Show::{Count, Id, State, Text, Time},
    column, wide,
};

/// A line of an audit log.
pub const AUDIT_LINE: Shape = Shape {
    kind: "AuditLine",
    plural: "events",
    name: |value| {
        value
            .get("sequence")
            .map(ToString::to_string)
            .unwrap_or_default()
    },
    columns: &[
        column("EVENT", "sequence", Count).dropped(1),
        column("WHEN", "timestamp", Time),
        column("TYPE", "event_type", Text),
        column("ACTOR", "actor", Id),
        column("ACTION", "action", Text).dropped(2),
        column("RESOURCE", "resource", Id),
        column("RESULT", "result", State),
        column("REASON", "reason", Text).dropped(3),
        column("NODE", "node", Id).dropped(4),
        wide("REQUEST", "request", Text),
        wide("LEAF", "leaf", Text),
    ],
};

/// The head of an audit log.
pub const AUDIT_HEAD: Shape = Shape {
    kind: "AuditHead",
    plural: "heads",
    name: |value| text(value, "origin"),
    columns: &[
        column("LOG", "origin", Id),
        column("LINES", "size", Count),
        column("ROOT", "root", Text),
        column("KEY", "key", Text),
        column("FOLDER", "folder", Text),
        wide("WITNESS KEY", "witness_key", Text),
        wide("NOTE", "note", Text),
    ],
};

/// The report of the verifier, with its own fields.
pub const AUDIT_REPORT: Shape = Shape {
    kind: "AuditReport",
    plural: "reports",
    name: |value| text(value, "verdict"),
    columns: &[],
};

/// An event with the proof of its inclusion.
pub const AUDIT_PROOF: Shape = Shape {
    kind: "AuditProof",
    plural: "proofs",
    name: |value| {
        value
            .pointer("/event/sequence")
            .map(ToString::to_string)
            .unwrap_or_default()
    },
    columns: &[],
};

/// The receipt of a run.
pub const RUN_RECEIPT: Shape = Shape {
    kind: "RunReceipt",
    plural: "receipts",
    name: |value| text(&text(value, "statement").parse().unwrap_or_default(), "run"),
    columns: &[],
};

/// The result of its verification.
pub const RECEIPT_REPORT: Shape = Shape {
    kind: "ReceiptReport",
    ..AUDIT_REPORT
};
