//! Output of capability tokens. For tokens in files, `commands::token::capability` creates the fields.

use super::{Shape, text};
use crate::render::table::{
    Show::{Count, Id, LastId, State, Text, Time},
    column, wide,
};

/// A block of a capability token.
pub const TOKEN_BLOCK: Shape = Shape {
    kind: "TokenBlock",
    plural: "blocks",
    name: |value| text(value, "id"),
    columns: &[
        column("BLOCK", "id", Id),
        column("FOR", "subject", Id),
        column("RIGHTS", "rights", Text),
        column("EXPIRES", "expires_at", Time),
        column("CAVEATS", "caveats", Text).dropped(1),
        wide("HOLDER", "holder", Text),
        wide("ISSUER", "issuer", Text),
        wide("DOMAIN", "domain", Id),
        wide("FROM", "not_before", Time),
    ],
};

/// A new service token.
pub const SERVICE_TOKEN: Shape = Shape {
    kind: "ServiceToken",
    plural: "service tokens",
    name: |value| text(value, "token"),
    columns: &[],
};

/// The verification of a capability token.
pub const TOKEN_VERDICT: Shape = Shape {
    kind: "TokenVerdict",
    plural: "verdicts",
    name: |value| text(value, "verdict"),
    columns: &[],
};

/// The capability tokens of agents. The name is the id of the last block, because revoking it revokes no other token.
pub const CAPABILITY_TOKEN: Shape = Shape {
    kind: "CapabilityToken",
    plural: "capability tokens",
    name: |value| {
        let ids = value.get("ids").and_then(serde_json::Value::as_array);
        ids.and_then(|ids| ids.last()?.as_str())
            .unwrap_or_default()
            .to_owned()
    },
    columns: &[
        column("TOKEN", "ids", LastId),
        column("AGENT", "agent", Id),
        column("VERSION", "version", Count).dropped(1),
        column("STATE", "state", State),
        column("RIGHTS", "rights", Text).dropped(2),
        column("EXPIRES", "expires_at", Time),
        wide("FOR", "subjects", Text),
    ],
};
