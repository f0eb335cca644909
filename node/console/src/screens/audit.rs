//! The timeline of the audit log, one event with its cause and its proof, and security alerts.

use std::collections::HashMap;

use caxton_api::{
    paths::{self, fill},
    types::{AuditLine, AuditProof, NodeAlerts, Page as List, Reason},
};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::{ALL, access::ACTIONS};
use crate::{
    format::{self, quoted, typed_time},
    request::url,
    view::{Block, Cell, Field, Form, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

pub(super) const AREA: &str = "Audit and trust";
pub(super) const TABS: &[(&str, &str)] = &[
    ("Audit log", "/console/audit"),
    ("Alerts", "/console/alerts"),
    ("Trust", "/console/trust"),
];
/// Events of one page.
const TAIL: usize = 100;
const ALLOW: &str = "authorization.allow";
const ALERT: &str = "administration.alert_raised";
/// How far the events of one request are searched around one of them: longer than any request takes.
const REQUEST: SignedDuration = SignedDuration::from_mins(15);

fn text(field: Option<&String>) -> &str {
    field.map_or("", String::as_str)
}

/// Joins the decision on a request and its result, which are two events with the same trace, and drops the decision.
///
/// `more` has decisions that a filter has left out.
fn fold(mut events: Vec<AuditLine>, more: &[AuditLine]) -> Vec<AuditLine> {
    let is_decision = |event: &AuditLine| text(event.event_type.as_ref()) == ALLOW;
    let request = |event: &AuditLine| {
        Some((
            event.trace.clone()?,
            event.action.clone()?,
            // The decision on the deletion of a tenant can be about the cluster.
            event.request.clone().or_else(|| event.resource.clone())?,
        ))
    };
    let decisions = events.iter().chain(more).filter(|event| is_decision(event));
    let rules: HashMap<_, _> = decisions
        .filter_map(|event| Some((request(event)?, event.rule.clone())))
        .collect();
    let mut completed = Vec::new();
    for event in events.iter_mut().filter(|event| !is_decision(event)) {
        if let Some((request, rule)) =
            request(event).and_then(|request| rules.get_key_value(&request))
        {
            event.rule.clone_from(rule);
            completed.push(request);
        }
    }
    events.retain(|event| {
        !is_decision(event) || request(event).is_none_or(|request| !completed.contains(&&request))
    });
    events
}

/// The result of an event. That of a decision says nothing about the request, which may fail or be a dry run.
fn outcome(event: &AuditLine) -> Cell {
    Cell::state(match text(event.event_type.as_ref()) {
        ALLOW if event.reason_code == Some(Reason::DryRun) => "dry run",
        ALLOW => "permitted",
        ALERT => "raised",
        "authentication.locked" => "locked",
        _ => event.result.as_deref().unwrap_or("erased"),
    })
}

/// The decisions that have led to events which a filter has selected without them.
async fn decisions_of(visit: &Visit, events: &[AuditLine]) -> Option<Vec<AuditLine>> {
    let [oldest, newest] =
        [events.first()?, events.last()?].map(|event| text(event.timestamp.as_ref()));
    let since = oldest
        .parse::<Timestamp>()
        .ok()?
        .checked_sub(REQUEST)
        .ok()?
        .to_string();
    let mut query = visit.fields.pairs(&["actor", "resource"]);
    query.extend([
        ("type", ALLOW),
        ("routine", "false"),
        ("since", &since),
        ("until", newest),
        ("cluster", "true"),
        ("tail", ALL.1),
        ALL,
    ]);
    Some(
        visit
            .get::<List<AuditLine>>(&url(paths::AUDIT_EVENTS, &query))
            .await
            .ok()?
            .items,
    )
}

fn table(visit: &Visit, events: &[AuditLine]) -> Table {
    let rows = events.iter().map(|event| {
        let node = event.node.as_ref().unwrap_or(&visit.who.node);
        let href = fill("/console/audit/{}/{}", &[node, &event.sequence.to_string()]);
        let time = event
            .timestamp
            .as_deref()
            .map_or_else(|| "erased".to_owned(), format::time);
        let kind = text(event.event_type.as_ref());
        let action = text(event.action.as_ref());
        let (what, request) = if kind.starts_with("authorization.") {
            (action, text(event.request.as_ref()))
        } else {
            // The node ends a canary by itself.
            (
                kind,
                Some(action)
                    .filter(|action| ["roll-back", "promote"].contains(action))
                    .unwrap_or_default(),
            )
        };
        let details = Vec::from_iter(
            [text(event.reason.as_ref()), request]
                .into_iter()
                .filter(|part| !part.is_empty()),
        )
        .join("; ");
        vec![
            Cell {
                detail: format!("event {} of {node}", event.sequence),
                ..Cell::link(time, href).styled("figure")
            },
            Cell::party(text(event.actor.as_ref())),
            Cell::optional(Some(what)).styled("name"),
            Cell::party(text(event.resource.as_ref())),
            outcome(event),
            Cell::rule(text(event.rule.as_ref())),
            Cell::optional(Some(&format::short_hashes(&details))).styled("details"),
        ]
    });
    Table::new(
        "Events",
        &[
            "Time",
            "Who",
            "What",
            "Resource",
            "Result",
            "Permitted by",
            "Details",
        ],
        rows,
    )
    .or("No event matches.")
}

pub(super) async fn timeline(visit: &Visit) -> Fetched<Page> {
    let fields = &visit.fields;
    let has_routine = fields.get("routine") == "true";
    let form = Form::filter(
        "/console/audit",
        "Search",
        vec![
            Field::text("actor", "Who", fields.get("actor"), "operator:ada"),
            Field::text("type", "Type", fields.get("type"), "agent.deployed"),
            Field::text(
                "resource",
                "Resource",
                fields.get("resource"),
                "acme/billing",
            ),
            Field::words(
                "result",
                "Result",
                fields.get("result"),
                &["success", "denied", "failure"],
            ),
            Field::text("text", "Any text", fields.get("text"), ""),
            Field::text("since", "Since", fields.get("since"), "2h"),
            Field::text("until", "Until", fields.get("until"), "now"),
            Field::select(
                "routine",
                "Reads, messages",
                fields.get("routine"),
                vec![("", "hidden"), ("true", "shown")],
            ),
        ],
    );
    let times = ["since", "until"].map(|name| typed_time(name, fields.get(name), visit.now()));
    let [since, until] = times.clone().map(Result::unwrap_or_default);
    let mut filters = fields.pairs(&["actor", "type", "resource", "result", "text"]);
    // The list shows a decision by its action.
    let is_action = ACTIONS.contains(&fields.get("type")) || fields.get("type") == "message.send";
    if is_action && fields.get("text").is_empty() {
        filters = fields.pairs(&["actor", "resource", "result"]);
        filters.extend([("type", "authorization"), ("text", fields.get("type"))]);
    }
    filters.extend([("since", since.as_str()), ("until", &until)]);
    let tail = TAIL.to_string();
    let query = [
        &filters[..],
        &[
            ("routine", if has_routine { "" } else { "false" }),
            ("cluster", "true"),
            ("tail", &tail),
        ],
    ]
    .concat();
    let events = match times.into_iter().find_map(Result::err) {
        Some(invalid) => Err(invalid),
        None => {
            visit
                .get::<List<AuditLine>>(&url(paths::AUDIT_EVENTS, &query))
                .await
        }
    };
    let has_left_out = !fields.get("type").is_empty() || !fields.get("text").is_empty();
    let decisions = match &events {
        Ok(events) if has_left_out => decisions_of(visit, &events.items).await.unwrap_or_default(),
        _ => Vec::new(),
    };
    let command = format::command(
        if has_routine {
            "audit list"
        } else {
            "audit list --no-routine"
        },
        &filters,
    );
    let list = Section::new("events", "Newest events of all nodes", command).show(
        events,
        |section, events| {
            let older = older_page(&events.items);
            let shown = Vec::from_iter(fold(events.items, &decisions).into_iter().rev());
            let section = section
                .missing(&events.missing_nodes)
                .with(table(visit, &shown));
            let Some(until) = older else { return section };
            let mut filters = fields.pairs(&[
                "actor", "type", "resource", "result", "text", "since", "routine",
            ]);
            filters.push(("until", &until));
            section.with(Block::Links(vec![
                Cell::link("Older events", url("/console/audit", &filters)).styled("button"),
            ]))
        },
    );
    Ok(Page::new(
        AREA,
        "Audit log",
        vec![Section::new("filter", "Who did what?", "").with(form), list],
    )
    .tabs(TABS))
}

/// The end of the page before a full one. It includes the millisecond of the oldest event, which others may share.
fn older_page(events: &[AuditLine]) -> Option<String> {
    let mut times = events
        .iter()
        .filter_map(|event| event.timestamp.as_ref()?.parse::<Timestamp>().ok());
    let oldest = times.next().filter(|_| events.len() >= TAIL)?;
    let step = SignedDuration::from_millis(times.all(|time| time == oldest).into());
    Some(oldest.checked_sub(step).ok()?.to_string())
}

pub(super) async fn event(visit: &Visit, node: &str, sequence: &str) -> Fetched<Page> {
    let proof = visit
        .get::<AuditProof>(&fill(paths::AUDIT_PROOF, &[node, sequence]))
        .await?;
    let event = &proof.event;
    let related = related(visit, event).await;
    let decisions = related
        .iter()
        .flatten()
        .filter(|other| other.action == event.action && other.request == event.request);
    let rule = event
        .rule
        .as_ref()
        .or_else(|| decisions.filter_map(|other| other.rule.as_ref()).next());
    let command = format::command(
        &format!("audit proof {}", quoted(sequence)),
        &[("node", node)],
    );
    let [actor, action, resource] =
        [&event.actor, &event.action, &event.resource].map(|field| text(field.as_ref()));
    let mut facts = Section::new("event", "Event", &command)
        .half()
        .with(Block::Facts(vec![
            ("Time", Cell::optional(event.timestamp.as_deref())),
            ("Type", Cell::optional(event.event_type.as_deref())),
            ("Who", Cell::party(actor)),
            ("Credential", Cell::code(text(event.credential.as_ref()))),
            ("From", Cell::optional(event.address.as_deref())),
            ("Action", Cell::code(action)),
            ("Request", Cell::code(text(event.request.as_ref()))),
            ("Resource", Cell::party(resource)),
            ("Result", outcome(event)),
            ("Permitted by", Cell::rule(text(rule))),
            ("Details", Cell::optional(event.reason.as_deref())),
        ]));
    if rule.is_some() || text(event.event_type.as_ref()) == "authorization.deny" {
        let action = action.trim_start_matches("message.");
        let question = [
            ("principal", actor),
            ("action", action),
            ("resource", resource),
            ("address", text(event.address.as_ref())),
        ];
        facts = facts.with(Block::Links(vec![Cell::link(
            "Is this permitted now, and why?",
            url("/console/access", &question),
        )]));
    }
    let inclusion = Section::new("proof", "Proof of inclusion", command)
        .half()
        .with(Block::Proof(json!(proof).to_string()))
        .with(Block::Verbatim("Signed head", proof.note.clone()))
        .with(Block::Facts(vec![
            ("Key", Cell::code(&proof.key)),
            ("Leaf", Cell::code(&event.leaf)),
        ]))
        .with(Block::Verbatim(
            "Hashes from the leaf to the root",
            proof.hashes.join("\n"),
        ));
    let mut sections = vec![facts, inclusion];
    if let Some(trace) = &event.trace {
        let section = Section::new(
            "request",
            "Events of the same request",
            format::command("audit list", &[("text", trace)]),
        );
        sections.push(section.show(related, |section, events| {
            section.with(table(visit, &events))
        }));
    }
    Ok(Page::new(AREA, format!("Event {sequence} of {node}"), sections).tabs(TABS))
}

async fn related(visit: &Visit, event: &AuditLine) -> Fetched<Vec<AuditLine>> {
    let (Some(trace), Ok(time)) = (
        &event.trace,
        text(event.timestamp.as_ref()).parse::<Timestamp>(),
    ) else {
        return Ok(Vec::new());
    };
    let [since, until] =
        [-REQUEST, REQUEST].map(|distance| time.checked_add(distance).unwrap_or(time).to_string());
    let query = [
        ("text", trace.as_str()),
        ("since", &since),
        ("until", &until),
        ("cluster", "true"),
        ("tail", "50"),
    ];
    Ok(visit
        .get::<List<AuditLine>>(&url(paths::AUDIT_EVENTS, &query))
        .await?
        .items)
}

pub(super) async fn alerts(visit: &Visit) -> Fetched<Page> {
    let nodes = visit
        .get::<List<NodeAlerts>>(&url(paths::ALERTS, &[ALL]))
        .await;
    let section = Section::new(
        "alerts",
        "Since the start of each node",
        format::command("audit list", &[("type", ALERT)]),
    )
    .live();
    let section = section.show(nodes, |section, nodes| {
        let mut alerts = Vec::from_iter(nodes.items.iter().flat_map(|node| &node.alerts));
        alerts.sort_by(|one, other| other.at.cmp(&one.at));
        let rows = alerts.iter().map(|alert| {
            vec![
                Cell::time(&alert.at),
                Cell::state(&alert.severity),
                Cell::text(&alert.rule).styled("name"),
                Cell::link(
                    &alert.actor,
                    url("/console/audit", &[("actor", &alert.actor)]),
                )
                .styled("name"),
                Cell::optional(alert.address.as_deref()).styled("name"),
                Cell::text(&alert.node).styled("name"),
                Cell::text(&alert.text),
            ]
        });
        let errors = nodes.items.iter().filter_map(|node| {
            Some(format!(
                "Alerts of {} wait for the webhook: {}.",
                node.name,
                node.webhook_error.as_ref()?
            ))
        });
        errors
            .fold(section, |section, text| {
                section.with(Block::Note(Tone::Warning, text))
            })
            .missing(&nodes.missing_nodes)
            .with(Table::new(
                "Alerts",
                &[
                    "Time",
                    "Severity",
                    "Rule",
                    "Who",
                    "From",
                    "Node",
                    "What happened",
                ],
                rows,
            ))
            .with(Block::Links(vec![Cell::link(
                "All alerts in the audit log",
                url("/console/audit", &[("type", ALERT)]),
            )]))
    });
    Ok(Page::new(AREA, "Alerts", vec![section]).tabs(TABS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_of_a_request_shows_the_rule_of_its_decision() {
        let event = |sequence, kind: &str, trace: &str, rule: Option<&str>| AuditLine {
            sequence,
            event_type: Some(kind.to_owned()),
            action: Some("stop".to_owned()),
            resource: Some("acme/one".to_owned()),
            trace: Some(trace.to_owned()),
            rule: rule.map(str::to_owned),
            ..AuditLine::default()
        };
        let folded = fold(
            vec![
                event(1, ALLOW, "a", Some("first")),
                event(2, ALLOW, "b", Some("second")),
                event(3, "agent.stopped", "a", None),
            ],
            &[],
        );
        assert_eq!(
            Vec::from_iter(
                folded
                    .iter()
                    .map(|one| (one.sequence, text(one.rule.as_ref())))
            ),
            [(2, "second"), (3, "first")]
        );
    }
}
