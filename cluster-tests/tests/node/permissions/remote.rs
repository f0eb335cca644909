//! The rows of the table for remote agents: enrolment tokens, sessions, groups and revocations by name.

use caxton_api::paths;

use super::table::{
    Allowed, Row,
    Target::{Agent, Tenant, Thing, Whole},
    row,
};

const NO_SESSION: &str = "ses_00000000000000000000000001";

pub(super) fn rows() -> Vec<Row> {
    let (deploys, stops) = (Allowed::Roles("apd"), Allowed::Roles("apo"));
    let (looks, all) = (Allowed::Roles("aov"), Allowed::Roles("a"));
    let create = |target, allowed, body| {
        let row = row("POST", paths::ENROLLMENT_TOKENS, target, allowed);
        row.body(body).query("?dry_run=true")
    };
    // Tokens and sessions that a caller may not see are unknown to them.
    let searches = |method, path, id| row(method, path, Thing(id, id), Allowed::Authenticated);
    let member =
        |method| row(method, paths::GROUP_AGENT, Whole, all).parts(&["staff", "acme", "one"]);
    let mut rows = vec![
        create(Tenant, deploys, r#"{"name":"laptops","tenant":"{tenant}"}"#),
        create(
            Agent,
            deploys,
            r#"{"name":"laptops","tenant":"{tenant}","agent":"{agent}"}"#,
        ),
        row(
            "GET",
            paths::ENROLLMENT_TOKENS,
            Whole,
            Allowed::Authenticated,
        ),
        searches("DELETE", paths::ENROLLMENT_TOKEN, "none"),
        row("GET", paths::SESSIONS, Whole, Allowed::Authenticated),
        searches("GET", paths::SESSION, NO_SESSION),
        searches("DELETE", paths::SESSION, NO_SESSION),
        searches("POST", paths::SESSION_TERMINATE, NO_SESSION),
        row(
            "GET",
            paths::SESSION_SOCKET,
            Thing(NO_SESSION, NO_SESSION),
            Allowed::Anyone,
        ),
        row("GET", paths::GROUPS, Whole, looks),
        row("GET", paths::GROUP, Whole, looks),
        member("PUT"),
        member("DELETE"),
    ];
    for path in [
        paths::SESSIONS_TERMINATE_ALL,
        paths::ADMIN_REVOKE_ALL_SESSIONS,
    ] {
        rows.push(row("POST", path, Whole, Allowed::Roles("ao")));
        rows.push(row("POST", path, Tenant, stops).body(r#"{"tenant":"{tenant}"}"#));
    }
    for path in [paths::AGENT_REVOKE, paths::ADMIN_BLOCK_USER] {
        let by_address = row("POST", path, Agent, stops).parts(&["{tenant}/{agent}"]);
        rows.push(by_address.query("?dry_run=true"));
        rows.push(searches("POST", path, "none"));
    }
    rows
}
