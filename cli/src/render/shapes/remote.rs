//! Output of enrolment tokens, sessions and groups.

use super::{Shape, own_name, text};
use crate::render::table::{
    Show::{Count, Digest, Id, Micros, State, Text, Time},
    column, wide,
};

/// Enrolment tokens.
pub const ENROLLMENT_TOKEN: Shape = Shape {
    kind: "EnrollmentToken",
    plural: "enrolment tokens",
    name: |value| text(value, "id"),
    columns: &[
        column("TOKEN", "id", Id),
        column("NAME", "name", Id),
        column("STATE", "state", State),
        column("TENANT", "tenant", Id).dropped(3),
        column("AGENT", "agent", Id).dropped(2),
        column("USES", "uses", Count),
        column("MAX", "max_uses", Count),
        column("EXPIRES", "expires_at", Time),
        column("GROUPS", "groups", Text).dropped(1),
        wide("RIGHTS", "rights", Text),
        wide("SERVICES", "services", Text),
        wide("TOPICS", "topics", Text),
        wide("CREATED", "created_at", Time),
        wide("BY", "created_by", Id),
    ],
};

/// Sessions of remote agents.
pub const SESSION: Shape = Shape {
    kind: "Session",
    plural: "sessions",
    name: |value| text(value, "id"),
    columns: &[
        column("SESSION", "id", Id),
        column("AGENT", "agent", Id),
        column("STATE", "state", State),
        column("NODE", "node", Id).dropped(5),
        column("ADDRESS", "address", Id).dropped(4),
        column("OPENED", "opened_at", Time).dropped(2),
        column("HEARTBEAT", "heartbeat_age_us", Micros).dropped(3),
        column("RTT", "rtt_us", Micros).dropped(1),
        wide("GROUPS", "groups", Text),
        wide("RULE", "rule", Text),
        wide("TUNNEL", "tunnel_address", Id),
        wide("ROUTES", "routes", Text),
        wide("FLOWS", "flows", Count),
        wide("CERTIFICATE", "certificate_fingerprint", Digest),
    ],
};

/// The result of a termination of sessions.
pub const TERMINATED: Shape = Shape {
    kind: "Terminated",
    plural: "terminations",
    name: |value| {
        let sessions = value.get("sessions");
        sessions.map(ToString::to_string).unwrap_or_default()
    },
    columns: &[],
};

/// A remote agent that was reinstated.
pub const REINSTATED: Shape = Shape {
    kind: "Reinstated",
    plural: "agents",
    name: |value| text(value, "agent"),
    columns: &[],
};

/// Groups.
pub const GROUP: Shape = Shape {
    kind: "Group",
    plural: "groups",
    name: own_name,
    columns: &[
        column("GROUP", "name", Id),
        column("AGENTS", "agents", Text),
        column("OPERATORS", "operators", Text),
    ],
};
