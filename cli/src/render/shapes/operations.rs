//! Output of dry runs, reloads, `caxton top` and `caxton debug bundle`.

use super::{Shape, own_name, text};
use crate::render::table::{
    Show::{Bytes, Count, Id, Micros, Number, State, Text},
    column,
};

/// What a command would do; the columns are those of the path of a message.
pub const DRY_RUN: Shape = Shape {
    kind: "DryRun",
    plural: "dry runs",
    name: |value| text(value, "effect"),
    columns: &[
        column("NODE", "node", Id),
        column("STEP", "step", Id),
        column("DETAIL", "detail", Text),
    ],
};

/// The result of reloading the configuration.
pub const RELOADED: Shape = Shape {
    kind: "Reloaded",
    plural: "reloads",
    name: |value| text(value, "node"),
    columns: &[],
};

/// One view of `caxton top`; the columns are those of its nodes.
pub const OVERVIEW: Shape = Shape {
    kind: "Overview",
    plural: "overviews",
    name: |value| text(value, "state"),
    columns: &[
        column("NODE", "name", Id),
        column("STATE", "state", State),
        column("AGENTS", "agents", Count),
        column("MSG/S", "messages_per_s", Number),
        column("P99", "p99_us", Micros).dropped(2),
        column("MEMORY", "memory_bytes", Bytes).dropped(3),
        column("DEAD", "dead_letters", Count).dropped(1),
    ],
};

/// The recent work of agents.
pub const AGENT_LOAD: Shape = Shape {
    kind: "AgentLoad",
    plural: "agents",
    name: |value| text(value, "agent"),
    columns: &[
        column("AGENT", "agent", Id),
        column("STATE", "state", State),
        column("NODE", "node", Id).dropped(3),
        column("MAILBOX", "mailbox", Count),
        column("MSG/S", "messages_per_s", Number),
        column("P99", "p99_us", Micros),
        column("CPU %", "cpu_percent", Number).dropped(2),
        column("MEMORY", "memory_bytes", Bytes).dropped(1),
        column("FAILED", "failed", Count).dropped(4),
    ],
};

/// The work of active entities.
pub const ENTITY_LOAD: Shape = Shape {
    kind: "EntityLoad",
    plural: "entities",
    name: |value| text(value, "entity"),
    columns: &[
        column("ENTITY", "entity", Id),
        column("STATE", "state", State),
        column("NODE", "node", Id).dropped(3),
        column("MAILBOX", "mailbox", Count),
        column("HANDLED", "handled", Count),
        column("CPU", "cpu_us", Micros).dropped(2),
        column("MEMORY", "memory_bytes", Bytes).dropped(1),
        column("FAILED", "failed", Count).dropped(4),
    ],
};

/// The files of a debug bundle.
pub const BUNDLE_FILE: Shape = Shape {
    kind: "BundleFile",
    plural: "files",
    name: own_name,
    columns: &[
        column("FILE", "name", Id),
        column("SIZE", "bytes", Bytes),
        column("CONTENTS", "contents", Text),
    ],
};
