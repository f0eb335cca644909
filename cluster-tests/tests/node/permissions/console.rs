//! The rows of the table for what the console needs: history, traffic, alerts, proofs, questions and passwords.

use caxton_api::paths;

use super::table::{
    Allowed, Row,
    Target::{Tenant, Thing, Whole},
    row,
};

pub(super) fn rows() -> Vec<Row> {
    let (looks, all) = (Allowed::Roles("aov"), Allowed::Roles("a"));
    let (node, operator) = (Thing("@node", "none"), Thing("witness", "none"));
    vec![
        row("GET", paths::HISTORY, Whole, looks),
        row("GET", paths::TRAFFIC, Whole, looks),
        row("GET", paths::TRAFFIC, Tenant, Allowed::Roles("apov"))
            .query("?tenant={tenant}")
            .observed(),
        row("GET", paths::AGENTS_STREAM, Whole, looks),
        row("GET", paths::AGENTS_STREAM, Tenant, Allowed::Roles("apov"))
            .query("?tenant={tenant}")
            .observed(),
        row("GET", paths::NODE_ACTORS, node, Allowed::Roles("ao")),
        row("GET", paths::ALERTS, Whole, all),
        row("GET", paths::AUDIT_STREAM, Whole, all),
        row("GET", paths::NODE_AUDIT_HEAD, node, all),
        row("GET", paths::AUDIT_PROOF, node, all).parts(&["{thing}", "0"]),
        // A missing run is unknown to everyone. `external::receipts` tests the roles for an existing one.
        row("GET", paths::RUN_RECEIPT, Whole, Allowed::Authenticated)
            .parts(&["msg_00000000000000000000000001"]),
        row("GET", paths::STATEMENT_PROOFS, Tenant, Allowed::Roles("ap")).query("?ended_ms=0"),
        row("POST", paths::ACCESS_CHECK, Whole, looks).body(r#"{"questions":[]}"#),
        row("POST", paths::CONSOLE_LINKS, Whole, Allowed::Authenticated),
        row("PUT", paths::OPERATOR_PASSWORD, operator, all)
            .query("?dry_run=true")
            .body(r#"{"password":"long enough to pass"}"#),
        row("DELETE", paths::OPERATOR_PASSWORD, operator, all),
        row("DELETE", paths::OPERATOR_PASSWORD_LOCK, operator, all),
    ]
}
