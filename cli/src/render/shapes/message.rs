//! Output of messages, traces and dead letters.

use serde_json::Value;

use super::{Shape, text};
use crate::render::table::{
    Show::{Bytes, Count, Id, Micros, State, Text, Time},
    column, wide,
};

fn message(value: &Value) -> String {
    text(value, "message")
}

fn trace(value: &Value) -> String {
    text(value, "trace")
}

/// The result of sending a message.
pub const SENT: Shape = Shape {
    kind: "Sent",
    plural: "messages",
    name: message,
    columns: &[
        column("MESSAGE", "message", Id),
        column("CONVERSATION", "conversation", Id),
        column("TRACE", "trace", Id),
        column("DURABLE", "durable", Text),
        column("DUPLICATE", "duplicate", Text),
    ],
};

/// The delivery status of a message.
pub const STATUS: Shape = Shape {
    kind: "MessageStatus",
    plural: "messages",
    name: message,
    columns: &[
        column("MESSAGE", "message", Id),
        column("STATE", "state", State),
        column("ATTEMPTS", "attempts", Count),
    ],
};

/// Messages in the live stream.
pub const MESSAGE_EVENT: Shape = Shape {
    kind: "MessageEvent",
    plural: "messages",
    name: message,
    columns: &[
        column("AT", "at", Time),
        column("FROM", "sender", Id),
        column("TO", "receiver", Id),
        column("ACT", "performative", Id),
        column("SIZE", "bytes", Bytes),
        column("MESSAGE", "message", Id),
        wide("TRACE", "trace", Id),
        wide("CONVERSATION", "conversation", Id),
    ],
};

/// A trace.
pub const TRACE: Shape = Shape {
    kind: "Trace",
    plural: "traces",
    name: trace,
    columns: &[],
};

/// Traces in a list.
pub const TRACE_SUMMARY: Shape = Shape {
    kind: "TraceSummary",
    plural: "traces",
    name: trace,
    columns: &[
        column("TRACE", "trace", Id),
        column("STARTED", "started_at", Time),
        column("FROM", "sender", Id).dropped(3),
        column("TO", "receiver", Id),
        column("ACT", "performative", Id).dropped(1),
        column("MESSAGES", "messages", Count).dropped(2),
        column("TOOK", "took_us", Micros),
        column("FAILED", "failed", Count).dropped(1),
    ],
};

/// Dead letters.
pub const DEAD_LETTER: Shape = Shape {
    kind: "DeadLetter",
    plural: "dead letters",
    name: message,
    columns: &[
        column("MESSAGE", "message", Id),
        column("GIVEN UP", "at", Time).dropped(5),
        column("FROM", "sender", Id).dropped(4),
        column("TO", "receiver", Id),
        column("ACT", "performative", Id).dropped(2),
        column("SIZE", "bytes", Bytes).dropped(1),
        column("ATTEMPTS", "attempts", Count).dropped(3),
        column("FAULT", "fault", Id),
        column("REASON", "reason", Text),
    ],
};

/// A part of a reply.
pub const PART: Shape = Shape {
    kind: "Part",
    plural: "parts",
    name: |value| text(value, "id"),
    columns: &[],
};

/// How many parts of a reply stay valid after its run was repeated.
pub const RESET: Shape = Shape {
    kind: "Reset",
    plural: "resets",
    name: |_| "reset".to_owned(),
    columns: &[],
};

/// The result of a publication.
pub const PUBLISHED: Shape = Shape {
    kind: "Published",
    plural: "publications",
    name: |value| text(value, "topic"),
    columns: &[],
};

/// A publication in a stream.
pub const PUBLICATION: Shape = Shape {
    kind: "Publication",
    plural: "publications",
    name: |value| text(value, "message"),
    columns: &[],
};
