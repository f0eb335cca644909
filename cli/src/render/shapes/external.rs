//! Output of secrets, models, tools and webhooks.

use super::{Shape, own_name};
use crate::render::table::{
    Show::{Count, Id, State, Text, Time, Tools},
    column, wide,
};

/// Secrets.
pub const SECRET: Shape = Shape {
    kind: "Secret",
    plural: "secrets",
    name: own_name,
    columns: &[
        column("SECRET", "name", Id),
        column("CLASS", "classification", Text).dropped(3),
        column("STATE", "state", State),
        column("VERSION", "version", Count).dropped(1),
        column("HOSTS", "hosts", Text),
        column("AGENTS", "agents", Text),
        column("USED BY", "used_by", Text),
        column("SET", "set_at", Time).dropped(2),
        wide("BY", "set_by", Id),
        wide("HEADERS", "headers", Text),
        wide("BODY", "body", Text),
        wide("COMMANDS", "commands", Text),
        wide("SOURCE", "source", Text),
        wide("KEY", "key", Id),
        wide("SEALED", "sealed_at", Time),
    ],
};

/// Language models.
pub const MODEL: Shape = Shape {
    kind: "Model",
    plural: "models",
    name: own_name,
    columns: &[
        column("MODEL", "name", Id),
        column("PROVIDER", "provider", Text).dropped(2),
        column("ID", "model", Text),
        column("CALLS TODAY", "calls_today", Count),
        column("TOKENS TODAY", "tokens_today", Count),
        column("URL", "url", Text).dropped(1),
        wide("SECRET", "secret", Id),
        wide("MAX TOKENS", "max_tokens", Count),
        wide("CHANGED", "changed_at", Time),
        wide("BY", "changed_by", Id),
    ],
};

/// Servers of tools.
pub const TOOL_SERVER: Shape = Shape {
    kind: "ToolServer",
    plural: "servers of tools",
    name: own_name,
    columns: &[
        column("SERVER", "name", Id),
        column("TOOLS", "tools", Tools),
        column("URL", "url", Text),
        column("COMMAND", "command", Id),
        column("SECRET", "secret", Id).dropped(2),
        column("CHANGED", "changed_at", Time).dropped(1),
        wide("BY", "changed_by", Id),
    ],
};

/// Webhooks.
pub const HOOK: Shape = Shape {
    kind: "Hook",
    plural: "webhooks",
    name: own_name,
    columns: &[
        column("HOOK", "name", Id),
        column("PATH", "path", Text),
        column("TO", "to", Id),
        column("SIGNATURE", "signature", Text).dropped(2),
        column("SECRET", "secret", Id).dropped(1),
        column("WAIT MS", "wait_ms", Count).dropped(3),
        wide("SENDER", "sender", Id),
        wide("CHANGED", "changed_at", Time),
        wide("BY", "changed_by", Id),
    ],
};
