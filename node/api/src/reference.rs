//! Makes the reference pages of the REST API and of audit events from the table of operations. Only tests contain this module.

use std::fmt::Write as _;

use caxton_audit::{EventType, Retention};

use crate::operations::{self, Access, Effect, LimitClass, Operation, Responder, Target};

const INTRODUCTION: &str = "# REST API

<!-- Generated from node/api/src/operations. -->

Every node serves the whole API over HTTPS, and sends a request on to the node that can answer it.
[`openapi.json`](../../node/api/openapi.json) has the parameters and fields; a node serves it as `/api/v1/openapi.json`.

```sh
caxton api GET /api/v1/tenants
curl --cacert ca.pem -H @authorization.txt 'https://node-1:8443/api/v1/tenants/acme/block?dry_run=true' -X POST
```

- **Needs** is the action that [policies](../operating/policy.md) and the scopes of a key must permit.
- Every change takes `dry_run=true`. It is then authorized and checked as usual, and answered with its effect.
- A change that has an effect writes its **audit event**, in addition to that of the decision.
- Emergency actions are marked with ⚠. They have a reserve in the rate limit, and go ahead if the audit log is not writable.
- An error has a stable [`code`](errors.md), and often a [`reason`](#reasons). Its texts can change.
";

fn quoted<'a>(words: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(words.map(|word| format!("`{word}`"))).join(" or ")
}

fn needs(row: &Operation) -> String {
    let actions = quoted(row.actions().iter().map(|action| action.as_str()));
    let target = match row.access {
        Access::Public => return "no API credential".to_owned(),
        Access::Authenticated => return "any credential".to_owned(),
        Access::OneOf(_) => return actions,
        Access::Filtered(_) => return format!("{actions} on each item"),
        Access::Action(_, target) => target,
    };
    let target = match target {
        Target::Node => "node",
        Target::Cluster => "cluster",
        Target::AuditLog => "audit log",
        Target::Agent => "agent",
        Target::AgentOrEntity | Target::AgentKeys => "agent or entity",
        Target::Tenant => "tenant",
        Target::TenantOrNode => "tenant, or else the node",
        Target::Operator => "operator",
        Target::Policy => "policy",
        Target::Group => "group",
        Target::External(kind) => kind.as_str(),
    };
    format!("{actions} on the {target}")
}

fn line(row: &Operation) -> String {
    let answered_by = match row.responder {
        Responder::Here => "any",
        Responder::Leader => "leader",
        Responder::Agent => "the agent's",
        Responder::Node => "the named one",
        Responder::Everywhere(_) | Responder::NodeByNode => "all",
    };
    let is_emergency = row.limit == LimitClass::Emergency && row.effect != Effect::Read;
    format!(
        "| `{} {}`{} | {} | {} | {answered_by} | {} |",
        row.method.as_str(),
        row.path,
        if is_emergency { " ⚠" } else { "" },
        row.summary.split_inclusive(". ").next().unwrap().trim(),
        needs(row),
        quoted(row.events().iter().map(|event| event.as_str())),
    )
}

#[test]
fn the_checked_in_reference_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for rows in operations::all().chunk_by(|one, next| one.tag == next.tag) {
        let (first, rest) = rows[0].tag.split_at(1);
        writeln!(page, "\n## {}{rest}\n", first.to_uppercase()).unwrap();
        page.push_str(
            "| request | what it does | needs | node | audit event |\n|---|---|---|---|---|\n",
        );
        page.extend(rows.iter().map(|row| line(row) + "\n"));
    }
    page.push_str("\n## Reasons\n\n`reason` of an error, and `reason_code` of an audit event. Later releases add others.\n\n");
    page.push_str("| word | meaning |\n|---|---|\n");
    for reason in crate::types::Reason::ALL {
        writeln!(page, "| `{}` | {reason} |", reason.as_str()).unwrap();
    }
    crate::openapi::assert_current("../../docs/reference/api.md", &page);
}

#[test]
fn the_checked_in_list_of_audit_events_is_current() {
    let mut page = "# Audit events

<!-- Generated from node/audit/src/event/kind.rs. -->

The values of `event_type` in the [audit log](../operating/audit.md), and how long the text of each event is kept. The
[REST reference](api.md) names the event of each change.

| type | meaning | kept |
|---|---|---|
"
    .to_owned();
    // The format has them, but nothing writes them.
    let reserved = [
        EventType::AuthenticationRefresh,
        EventType::AgentCompromised,
        EventType::SessionTunnelRekeyed,
        EventType::RoleRemoved,
        EventType::PrivilegeEscalation,
    ];
    for kind in EventType::ALL
        .iter()
        .filter(|kind| !reserved.contains(kind))
    {
        let kept = match Retention::DEFAULT.days(kind.category()) {
            _ if !kind.is_erased() => "with its segment".to_owned(),
            365 => "a year".to_owned(),
            days => format!("{days} days"),
        };
        writeln!(
            page,
            "| `{}` | {} | {kept} |",
            kind.as_str(),
            kind.description()
        )
        .unwrap();
    }
    crate::openapi::assert_current("../../docs/reference/audit-events.md", &page);
}
