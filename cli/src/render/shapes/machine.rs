//! Output of settings, contexts, benchmarks, checks and error codes, and of results without their own shape.

use serde_json::Value;

use super::{Shape, own_name, text};
use crate::render::table::{
    Show::{Id, Number, State, Text},
    column, wide,
};

fn setting(value: &Value) -> String {
    text(value, "key")
}

/// Settings of a node.
pub const SETTINGS: Shape = Shape {
    kind: "Setting",
    plural: "settings",
    name: setting,
    columns: &[column("SETTING", "key", Id), column("VALUE", "value", Text)],
};

/// Settings with their origins.
pub const SETTINGS_AND_ORIGIN: Shape = Shape {
    columns: &[
        column("SETTING", "key", Id),
        column("VALUE", "value", Text),
        column("ORIGIN", "origin", Text),
    ],
    ..SETTINGS
};

/// Results of a benchmark.
pub const FIGURE: Shape = Shape {
    kind: "Figure",
    plural: "figures",
    name: own_name,
    columns: &[
        column("MEASURED", "name", Id),
        column("P50", "p50", Number),
        column("P99", "p99", Number),
        column("UNIT", "unit", Id),
        column("LIMIT", "limit", Number).dropped(2),
        column("RATIO", "ratio", Number).dropped(4),
        column("TARGET", "target", Id).dropped(3),
        column("", "verdict", State),
        column("THE LIMIT", "limit_of", Text).dropped(1),
    ],
};

/// Contexts on this machine.
pub const CONTEXT: Shape = Shape {
    kind: "Context",
    plural: "contexts",
    name: own_name,
    columns: &[
        column("", "mark", Id),
        column("CONTEXT", "name", Id),
        column("SERVER", "server", Id),
        column("TENANT", "tenant", Id),
        column("KEY", "has_key", Text).dropped(1),
        wide("FILE", "file", Text),
    ],
};

/// Checks of `doctor`.
pub const CHECK: Shape = Shape {
    kind: "Check",
    plural: "checks",
    name: |value| text(value, "check"),
    columns: &[
        column("RESULT", "result", State),
        column("CHECK", "check", Id),
        column("FOUND", "found", Text),
        column("ADVICE", "advice", Text),
    ],
};

/// Error codes.
pub const CODE: Shape = Shape {
    kind: "Code",
    plural: "codes",
    name: |value| text(value, "code"),
    columns: &[
        column("CODE", "code", Id),
        column("TITLE", "title", Text),
        column("REMEDY", "remedy", Text).dropped(1),
    ],
};

/// A result without its own shape.
pub const OUTCOME: Shape = Shape {
    kind: "Outcome",
    plural: "outcomes",
    name: own_name,
    columns: &[],
};
