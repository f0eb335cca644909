//! The rows of the table for secrets, models, tools, databases and webhooks.

use caxton_api::paths;

use super::table::{Allowed, Row, Target, row};

/// Each request is about a name that does not exist, or creates `one` in its tenant.
pub(super) fn rows() -> Vec<Row> {
    let manages = |method, path| row(method, path, Target::Agent, Allowed::Roles("ap"));
    let lists = [
        paths::SECRETS,
        paths::MODELS,
        paths::TOOLS,
        paths::DATABASES,
        paths::HOOKS,
    ];
    let lists = lists.map(|path| row("GET", path, Target::Whole, Allowed::Authenticated));
    let shows = [paths::SECRET, paths::MODEL, paths::TOOL, paths::DATABASE];
    let shows =
        shows.map(|path| row("GET", path, Target::Agent, Allowed::Roles("apdov")).observed());
    let changes = [
        manages("PUT", paths::SECRET).body(r#"{"value": "a long value"}"#),
        manages("POST", paths::SECRET_ROTATE).body("{}"),
        manages("PUT", paths::SECRET_GRANT),
        manages("DELETE", paths::SECRET_GRANT),
        manages("PUT", paths::MODEL).body(r#"{"provider": "ollama"}"#),
        manages("PUT", paths::TOOL).body(r#"{"command": "none"}"#),
        manages("POST", paths::TOOL_APPROVE).body(r#"{"digest": ""}"#),
        manages("PUT", paths::DATABASE).body("{}"),
        manages("PUT", paths::HOOK)
            .body(r#"{"to": "one", "secret": "none"}"#)
            .query("?dry_run=true"),
        row(
            "POST",
            paths::HOOK_DELIVERY,
            Target::Thing("none", "none"),
            Allowed::Anyone,
        ),
    ];
    let deletes = [
        paths::SECRET,
        paths::MODEL,
        paths::TOOL,
        paths::DATABASE,
        paths::HOOK,
    ]
    .map(|path| manages("DELETE", path));
    [&lists[..], &changes, &shows, &deletes].concat()
}
