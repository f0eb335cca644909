//! Output of policies. The fields of applied policies are those of the API; `commands::policy` creates the others.

use super::{Shape, own_name, text};
use crate::render::table::{
    Show::{Count, Digest, Id, State, Text, Time},
    column, wide,
};

/// Probable mistakes in policies.
pub const LINT: Shape = Shape {
    kind: "PolicyLint",
    plural: "findings",
    name: |value| text(value, "code"),
    columns: &[
        column("CODE", "code", Id),
        column("DOCUMENT", "document", Id).dropped(2),
        column("RULE", "rule", Id),
        column("PLACE", "place", Text).dropped(1),
        column("WHAT", "message", Text),
    ],
};

/// A test case with its result.
pub const CASE: Shape = Shape {
    kind: "PolicyCase",
    plural: "cases",
    name: |value| text(value, "name"),
    columns: &[
        column("CASE", "name", Text),
        column("STATE", "state", State),
        column("DECISION", "ruling", Text),
        column("FAILURE", "failure", Text),
    ],
};

/// An evaluated rule.
pub const CONSIDERED: Shape = Shape {
    kind: "PolicyRule",
    plural: "rules",
    name: |value| text(value, "rule"),
    columns: &[
        column("RULE", "rule", Id),
        column("EFFECT", "effect", Id),
        column("RESULT", "said", Text),
        wide("DECIDED", "decided", Text),
    ],
};

/// A decision with its rules.
pub const RULING: Shape = Shape {
    kind: "PolicyRuling",
    plural: "rulings",
    name: |value| text(value, "ruling"),
    columns: &[],
};

/// Policy documents in force.
pub const POLICY: Shape = Shape {
    kind: "Policy",
    plural: "policies",
    name: own_name,
    columns: &[
        column("POLICY", "name", Id),
        column("VERSION", "version", Count),
        column("AUTHOR", "author", Id).dropped(1),
        column("APPLIED", "applied_at", Time),
        column("RULES", "rules", Text),
        wide("DIGEST", "digest", Digest),
    ],
};

/// The result of applying a policy.
pub const APPLIED: Shape = Shape {
    kind: "PolicyApplied",
    plural: "applied policies",
    name: |value| value.get("policy").map(own_name).unwrap_or_default(),
    columns: &[],
};

/// A recorded decision that a draft would change.
pub const CHANGED_DECISION: Shape = Shape {
    kind: "ChangedDecision",
    plural: "changed decisions",
    name: |value| text(value, "principal"),
    columns: &[
        column("PRINCIPAL", "principal", Id),
        column("ACTION", "action", Id),
        column("RESOURCE", "resource", Id),
        column("RECORDED", "recorded", Count).dropped(1),
        column("NOW", "in_force", Id),
        column("DRAFT", "drafted", Id),
        column("WHY", "ruling", Text),
    ],
};
