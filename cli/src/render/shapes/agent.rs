//! Output of agents and their logs.

use serde_json::Value;

use super::{Shape, own_name, text};
use crate::{
    context::agent_name,
    render::table::{
        Show::{Bytes, Count, Digest, Due, Id, Micros, State, Text, Time},
        column, wide,
    },
};

fn agent(value: &Value) -> String {
    agent_name(&text(value, "tenant"), &own_name(value))
}

/// Agents.
pub const AGENT: Shape = Shape {
    kind: "Agent",
    plural: "agents",
    name: agent,
    columns: &[
        column("AGENT", "name", Id),
        column("TENANT", "tenant", Id),
        column("STATE", "state", State),
        column("VERSION", "version", Count).dropped(5),
        column("NODE", "node", Id),
        column("MAILBOX", "mailbox", Count).dropped(7),
        column("HANDLED", "handled", Count).dropped(6),
        column("FAILED", "failed", Count).dropped(8),
        column("MEMORY", "memory_bytes", Bytes).dropped(4),
        column("CPU", "cpu_us", Micros).dropped(3),
        column("DEPLOYED", "deployed_at", Time).dropped(2),
        column("SOURCE", "source", Text).dropped(1),
        wide("PARTITION", "partition", Count),
        wide("ID", "id", Id),
        wide("PROGRAM", "program", Digest),
        wide("OWNER", "owner", Id),
        wide("SERVICES", "services", Text),
        wide("PROTOCOLS", "protocols", Text),
        wide("LAST ERROR", "last_error", Text),
        wide("SUSPENDED", "suspended", Text),
        wide("CLASS", "classification", Text),
    ],
};

/// Entities.
pub const ENTITY: Shape = Shape {
    kind: "Entity",
    plural: "entities",
    name: |value| text(value, "address"),
    columns: &[
        column("ENTITY", "id", Id),
        column("ACTIVE", "active", Text),
        column("REVOKED", "revoked", Text),
        column("CREATED", "created_at", Time).dropped(1),
        column("USED", "used_at", Time),
        wide("ADDRESS", "address", Id),
    ],
};

/// The result of a deployment.
pub const DEPLOYED: Shape = Shape {
    kind: "Deployed",
    plural: "deployments",
    name: |value| value.get("agent").map(agent).unwrap_or_default(),
    columns: &[],
};

/// Lines of a log.
pub const LOG_LINE: Shape = Shape {
    kind: "LogLine",
    plural: "log lines",
    name: |value| {
        value
            .get("sequence")
            .map(ToString::to_string)
            .unwrap_or_default()
    },
    columns: &[
        column("AT", "at", Time),
        column("LEVEL", "level", State),
        column("TEXT", "text", Text),
        wide("SEQUENCE", "sequence", Count),
        wide("AGENT", "agent", Id),
        wide("MESSAGE", "message", Id),
        wide("TRACE", "trace", Id),
    ],
};

/// Keys that an agent stores.
pub const STORED_KEY: Shape = Shape {
    kind: "StoredKey",
    plural: "keys",
    name: |value| text(value, "key"),
    columns: &[column("KEY", "key", Text), column("SIZE", "bytes", Bytes)],
};

/// Schedules and timers of an agent.
pub const TIMER: Shape = Shape {
    kind: "Timer",
    plural: "timers",
    name: |value| text(value, "name"),
    columns: &[
        column("NAME", "name", Text),
        column("KIND", "kind", Text),
        column("DUE", "due_at", Due),
        column("SCHEDULE", "schedule", Text),
    ],
};

/// Subscriptions of agents to topics.
pub const SUBSCRIPTION: Shape = Shape {
    kind: "Subscription",
    plural: "subscriptions",
    name: |value| text(value, "agent"),
    columns: &[
        column("TOPIC", "topic", Text),
        column("AGENT", "agent", Id),
        column("STATE", "state", State),
    ],
};
