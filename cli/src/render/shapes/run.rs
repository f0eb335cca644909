//! Output of runs and approvals.

use super::{Shape, text};
use crate::render::table::{
    Show::{Count, Digest, Id, State, Text, Time},
    column, wide,
};

/// A run.
pub const RUN: Shape = Shape {
    kind: "Run",
    plural: "runs",
    name: |value| text(value, "id"),
    columns: &[
        column("RUN", "id", Id),
        column("AGENT", "agent", Id),
        column("STATE", "state", State),
        column("STARTED", "started_at", Time).dropped(2),
        column("WAITS FOR", "waits_for", Text),
        column("FAULT", "fault", Id).dropped(1),
        wide("REASON", "reason", Text),
        wide("FROM", "sender", Id),
        wide("VERSION", "version", Count),
        wide("ENDED", "ended_at", Time),
    ],
};

/// A step of a run.
pub const RUN_STEP: Shape = Shape {
    kind: "RunStep",
    plural: "steps",
    name: |value| text(value, "target"),
    columns: &[
        column("STEP", "number", Count),
        column("TARGET", "target", Text),
        column("STATE", "state", State),
        column("ENDED", "ended_at", Time).dropped(2),
        column("TOKENS", "tokens", Count).dropped(1),
        wide("REQUEST", "request", Digest),
        wide("RESPONSE", "response", Digest),
    ],
};

/// A held call.
pub const APPROVAL: Shape = Shape {
    kind: "Approval",
    plural: "pending approvals",
    name: |value| text(value, "id"),
    columns: &[
        column("APPROVAL", "id", Id),
        column("AGENT", "agent", Id).dropped(3),
        column("TARGET", "target", Text),
        column("STATE", "state", State).dropped(2),
        column("EXPIRES", "expires_at", Time).dropped(1),
        wide("REQUESTED", "requested_at", Time),
        wide("FROM", "sender", Id),
        wide("APPROVERS", "approvers", Count),
        wide("DIGEST", "digest", Digest),
    ],
};
