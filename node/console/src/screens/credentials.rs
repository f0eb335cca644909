//! Operators, API keys, sessions, and the emergency stop.

use caxton_api::{
    paths,
    types::{AccessRevocation, ApiKey, Freeze, Operator, Page as List, Session, Tenant},
};

use super::{
    ALL,
    access::{AREA, TABS},
};
use crate::{
    format,
    request::url,
    view::{Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

/// A key is marked in its last week, in seconds.
const KEY_WARNING_S: i64 = 7 * 86_400;
/// Revocations in the table.
const REVOCATIONS_MAX: usize = 50;

/// All keys: a cluster has at most 4,096.
async fn keys(visit: &Visit) -> Fetched<Vec<ApiKey>> {
    let (mut keys, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(after) = cursor {
        let page = visit
            .get::<List<ApiKey>>(&url(paths::API_KEYS, &[("cursor", &after), ALL]))
            .await?;
        keys.extend(page.items);
        cursor = page.next;
    }
    Ok(keys)
}

pub(super) async fn page(visit: &Visit) -> Fetched<Page> {
    let operators = visit
        .get::<List<Operator>>(&url(
            paths::OPERATORS,
            &[("cursor", visit.fields.get("cursor")), ALL],
        ))
        .await;
    let operators = Section::new("operators", "Operators", "caxton operator list").show(
        operators,
        |section, operators| {
            let rows = operators.items.iter().map(|operator| {
                let name = &operator.name;
                vec![
                    Cell::link(
                        name,
                        url("/console/audit", &[("actor", &format!("operator:{name}"))]),
                    )
                    .styled("name"),
                    Cell::state(&operator.state),
                    if operator.owner {
                        Cell::text("owner")
                    } else {
                        Cell::list(&operator.roles)
                    },
                    Cell::list(&operator.groups),
                    Cell::list(&operator.identities),
                    match operator.password.as_deref() {
                        Some("locked") => Cell::action("Unlock", "unlock", name),
                        other => Cell::optional(other),
                    },
                    match operator.state.as_str() {
                        _ if operator.owner => Cell::optional(None),
                        "revoked" => Cell::action("Reinstate", "reinstate-operator", name),
                        _ => Cell::action("Revoke", "revoke-operator", name),
                    },
                ]
            });
            let table = Table::new(
                "Operators",
                &[
                    "Operator",
                    "State",
                    "Roles",
                    "Groups",
                    "Identities",
                    "Password",
                    "Action",
                ],
                rows,
            );
            section
                .with(table)
                .more("/console/credentials", &[], operators.next.as_deref())
        },
    );
    let keys = Section::new("keys", "API keys, by expiry", "caxton apikey list").show(
        keys(visit).await,
        |section, mut keys| {
            keys.retain(|key| !key.is_session);
            keys.sort_by(|one, other| {
                (one.state != "active", &one.expires_at)
                    .cmp(&(other.state != "active", &other.expires_at))
            });
            let rows = keys.iter().map(|key| {
                let is_active = key.state == "active";
                vec![
                    Cell::text(&key.name).styled("name"),
                    Cell::state(&key.state),
                    Cell::text(&key.operator),
                    if key.scopes.is_empty() {
                        Cell::text("all")
                    } else {
                        Cell::list(&key.scopes)
                    },
                    Cell::list(&key.networks),
                    Cell::link(
                        &key.credential,
                        url(
                            "/console/audit",
                            &[("text", &key.credential), ("routine", "true")],
                        ),
                    )
                    .styled("code name"),
                    Cell::expiry(
                        key.expires_at.as_deref().filter(|_| is_active),
                        visit.now(),
                        KEY_WARNING_S,
                    ),
                    if is_active {
                        Cell::action("Revoke", "revoke-key", &key.name)
                    } else {
                        Cell::optional(None)
                    },
                ]
            });
            section.with(Table::new(
                "API keys",
                &[
                    "Key",
                    "State",
                    "Operator",
                    "Scopes",
                    "Networks",
                    "Credential",
                    "Expires",
                    "Action",
                ],
                rows,
            ))
        },
    );
    Ok(Page::new(AREA, "Operators and keys", vec![operators, keys]).tabs(TABS))
}

pub(super) async fn sessions(visit: &Visit) -> Fetched<Page> {
    let logins = Section::new("logins", "Sign-ins to the console", "caxton apikey list").show(keys(visit).await, |section, keys| {
        let rows = keys.iter().filter(|key| key.is_session && key.state == "active").map(|key| {
            vec![
                Cell::text(&key.operator),
                Cell::code(&key.name),
                Cell::time(&key.created_at),
                Cell::expiry(key.expires_at.as_deref(), visit.now(), 0),
                Cell::action("Revoke", "revoke-key", &key.name),
            ]
        });
        section
            .note("Sign-ins by password or identity provider, on all nodes. One whose session was idle for too long, or whose node has restarted, is listed until its key expires. A session from a link or a certificate ends when that credential is revoked.")
            .with(Table::new("Sign-ins", &["Operator", "Key", "Signed in", "Ends at the latest", "Action"], rows).or("No operator has signed in with a password or an identity provider."))
    });
    let remote = visit
        .get::<List<Session>>(&url(paths::SESSIONS, &visit.fields.pairs(&["cursor"])))
        .await;
    let remote = Section::new("remote", "Remote agents", "caxton session list").show(
        remote,
        |section, sessions| {
            let rows = sessions.items.iter().map(|session| {
                vec![
                    Cell::party(&session.agent),
                    Cell::state(&session.state),
                    Cell::text(&session.node).styled("name"),
                    Cell::text(&session.address),
                    Cell::text(&session.posture.os),
                    Cell::rule(&session.rule),
                    Cell::time(&session.opened_at),
                    Cell::figure(format!("{} ago", format::micros(session.heartbeat_age_us))),
                    Cell::action("Terminate", "terminate", &session.id),
                ]
            });
            let columns = &[
                "Agent",
                "State",
                "Node",
                "Address",
                "System",
                "Rule",
                "Opened",
                "Heartbeat",
                "Action",
            ];
            let section = section.missing(&sessions.missing_nodes).with(Table::new(
                "Sessions of remote agents",
                columns,
                rows,
            ));
            section.more("/console/sessions", &[], sessions.next.as_deref())
        },
    );
    Ok(Page::new(AREA, "Sessions", vec![logins, remote]).tabs(TABS))
}

pub(super) async fn emergency(visit: &Visit) -> Fetched<Page> {
    let freeze = visit.get::<Freeze>(paths::FREEZE).await;
    let command = if freeze.as_ref().is_ok_and(|freeze| freeze.frozen) {
        "caxton agent unfreeze"
    } else {
        "caxton agent freeze --all"
    };
    let freeze = Section::new("freeze", "All programs", command).show(freeze, |section, freeze| {
        let (note, button) = if freeze.frozen {
            let since = format::time(&freeze.since.unwrap_or_default());
            let reason = freeze
                .reason
                .filter(|reason| !reason.is_empty())
                .unwrap_or_else(|| "no reason given".to_owned());
            let text = format!(
                "Frozen since {since} by {}: {reason}",
                freeze.by.unwrap_or_default()
            );
            (
                Block::Note(Tone::Bad, text),
                Cell::action("Unfreeze all programs", "unfreeze", ""),
            )
        } else {
            let text =
                "Programs run. A freeze stops those of all tenants at once; durable messages wait."
                    .to_owned();
            (
                Block::Note(Tone::Plain, text),
                Cell::action("Freeze all programs", "freeze", "").styled("button danger"),
            )
        };
        section.with(note).with(Block::Links(vec![
            button,
            Cell::action("Terminate all remote sessions", "terminate-all", ""),
        ]))
    });
    let freeze = freeze.note("Without a majority, run on each machine: sudo caxton --local DATA agent freeze --all --yes");
    let tenants = visit
        .get::<List<Tenant>>(&url(
            paths::TENANTS,
            &[("cursor", visit.fields.get("cursor")), ALL],
        ))
        .await;
    let tenants = Section::new("tenants", "One tenant", "caxton tenant list")
        .half()
        .show(tenants, |section, tenants| {
            let rows = tenants.items.iter().map(|Tenant { name, state, .. }| {
                let action = if state == "blocked" {
                    Cell::action("Unblock", "unblock", name)
                } else {
                    Cell::action("Block", "block", name)
                };
                vec![
                    Cell::link(name, url("/console/agents", &[("tenant", name)])),
                    Cell::state(state),
                    action,
                ]
            });
            section
                .with(Table::new("Tenants", &["Tenant", "State", "Action"], rows))
                .more("/console/emergency", &[], tenants.next.as_deref())
        });
    let revocations = visit
        .get::<List<AccessRevocation>>(&url(paths::ACCESS_REVOCATIONS, &[ALL]))
        .await;
    let section = Section::new("revocations", "Newest revocations", "caxton revoke list").half();
    let revocations = section.show(revocations, |section, List { mut items, .. }| {
        items.sort_by(|one, other| other.revoked_at.cmp(&one.revoked_at));
        let rows = items.iter().take(REVOCATIONS_MAX).map(|one| {
            vec![
                Cell::time(&one.revoked_at),
                Cell::text(format!("{} {}", one.noun(), one.id)),
                Cell::text(&one.revoked_by),
                Cell::optional(Some(&one.reason)),
            ]
        });
        section.with(Table::new(
            "Revocations",
            &["Time", "Revoked", "By", "Reason"],
            rows,
        ))
    });
    Ok(Page::new(AREA, "Emergency stop", vec![freeze, tenants, revocations]).tabs(TABS))
}
