//! Who sends to whom, the search for traces, and dead letters.

use caxton_api::{
    codes,
    paths::{self, fill},
    types::{DeadLetter, NodeTraffic, Page as List, TraceSummary},
};

use super::ALL;
use crate::{
    diagrams,
    format::{self, quoted, typed_time},
    request::url,
    view::{Block, Cell, Field, Form, Page, Section, Table},
    visit::{Fetched, Visit, trouble},
};

const AREA: &str = "Conversations";
const TABS: &[(&str, &str)] = &[
    (AREA, "/console/conversations"),
    ("Traces", "/console/traces"),
    ("Dead letters", "/console/dead-letters"),
];
/// Pairs in the table.
const FLOWS_MAX: usize = 100;

pub(super) async fn traffic(visit: &Visit) -> Fetched<Page> {
    let tenant = visit.tenant();
    let form = Form::filter(
        "/console/conversations",
        "Show",
        vec![Field::text("tenant", "Tenant", tenant, "all")],
    );
    let nodes = visit
        .get::<List<NodeTraffic>>(&url(paths::TRAFFIC, &[("tenant", tenant), ALL]))
        .await;
    let command = format::api_command(paths::TRAFFIC, &[("tenant", tenant)]);
    let map = Section::new("traffic", "Who sends to whom", command).live().show(nodes, |mut section, nodes| {
        let flows = NodeTraffic::merge(nodes.items);
        section = section.missing(&nodes.missing_nodes);
        if !flows.is_empty() {
            let text = format!(
                "The messages of the traces that the nodes still have. The diagram has the {} busiest pairs; a dashed line had failures or refusals.",
                flows.len().min(diagrams::FLOWS_MAX)
            );
            section = section.note(text).with(Block::Diagram(diagrams::traffic(&flows)));
        }
        let rows = flows.iter().take(FLOWS_MAX).map(|flow| {
            let agent = [&flow.receiver, &flow.sender].into_iter().find(|name| name.contains('/'));
            let traces = Cell::link("Traces", url("/console/traces", &[("agent", agent.map_or("", String::as_str))]));
            vec![
                Cell::party(&flow.sender),
                Cell::party(&flow.receiver),
                Cell::count(flow.messages),
                Cell::faults(flow.failed),
                Cell::faults(flow.refused),
                Cell { detail: format!("of {}", agent.map_or("all agents", String::as_str)), ..traces },
            ]
        });
        let table = Table::new("Pairs", &["Sender", "Receiver", "Messages", "Failed", "Refused", "Details"], rows);
        section.with(table.or(if tenant.is_empty() { "No message was sent yet." } else { "The nodes have no traces of this tenant." }))
    });
    Ok(Page::new(
        AREA,
        AREA,
        vec![Section::new("filter", "Filter", "").with(form), map],
    )
    .tabs(TABS))
}

pub(super) async fn traces(visit: &Visit) -> Fetched<Page> {
    let fields = &visit.fields;
    let form = Form::filter(
        "/console/traces",
        "Search",
        vec![
            Field::text("tenant", "Tenant", visit.tenant(), "all"),
            Field::text("agent", "Agent", fields.get("agent"), "acme/billing"),
            Field::text(
                "conversation",
                "Conversation",
                fields.get("conversation"),
                "cnv_…",
            ),
            Field::words(
                "state",
                "With a message that",
                fields.get("state"),
                &[
                    "handled",
                    "answered",
                    "unread",
                    "refused",
                    "failed",
                    "dead-lettered",
                ],
            ),
            Field::text(
                "rule",
                "Permitted by rule",
                fields.get("rule"),
                "builtin/owner",
            ),
            Field::text("slower", "Slower than", fields.get("slower"), "100ms"),
            Field::text("since", "Since", fields.get("since"), "30m"),
            Field::text("until", "Until", fields.get("until"), "now"),
        ],
    );
    let times = ["since", "until"].map(|name| typed_time(name, fields.get(name), visit.now()));
    let [since, until] = times.clone().map(Result::unwrap_or_default);
    let typed = format::typed_address(fields.get("agent"));
    let like = if typed.is_empty() || typed.contains('/') {
        Vec::new()
    } else {
        super::agents_like(visit, &typed).await
    };
    let agent = match like.as_slice() {
        [only] => only,
        _ => &typed,
    };
    let slower = Some(fields.get("slower"))
        .filter(|text| !text.is_empty())
        .map(format::typed_micros);
    let slower_us = slower.clone().and_then(Result::ok);
    let mut flags = fields.pairs(&["conversation", "state", "rule"]);
    let tenant = if agent.is_empty() { visit.tenant() } else { "" };
    flags.extend([
        ("tenant", tenant),
        ("agent", agent.as_str()),
        ("since", &since),
        ("until", &until),
    ]);
    let search = async {
        times.into_iter().try_for_each(|time| time.map(drop))?;
        slower.transpose()?;
        if !agent.contains('/') && !agent.is_empty() {
            let how_many = if like.is_empty() {
                "no agent has"
            } else {
                "several agents have"
            };
            let detail = format!("{how_many} the name `{agent}`: name one as TENANT/AGENT");
            return Err(trouble(codes::INVALID_VALUE, detail));
        }
        let us = slower_us.map(|us| us.to_string()).unwrap_or_default();
        let more = [
            ("slower_than_us", us.as_str()),
            ("cursor", fields.get("cursor")),
            ("limit", "50"),
        ];
        visit
            .get::<List<TraceSummary>>(&url(paths::TRACES, &[&flags[..], &more].concat()))
            .await
    };
    let found = search.await;
    let slower = slower_us
        .map(|us| format!("{}ms", us / 1_000))
        .unwrap_or_default();
    flags.push(("slower-than", &slower));
    let list = Section::new(
        "traces",
        "Newest traces",
        format::command("trace list", &flags),
    )
    .show(found, |section, found| {
        let rows = found.items.iter().map(|trace| {
            vec![
                Cell::link(
                    trace.trace.get(..12).unwrap_or_default(),
                    fill("/console/traces/{}", &[&trace.trace]),
                )
                .styled("code name"),
                Cell::time(&trace.started_at),
                Cell::party(&trace.sender),
                Cell::party(&trace.receiver),
                Cell::text(&trace.performative),
                Cell::count(trace.messages),
                Cell::faults(trace.failed),
                Cell::micros(Some(trace.took_us)),
            ]
        });
        let table = Table::new(
            "Traces",
            &[
                "Trace",
                "Started",
                "Sender",
                "Receiver",
                "Performative",
                "Messages",
                "Failed",
                "Took",
            ],
            rows,
        );
        let filters = fields.pairs(&[
            "tenant",
            "agent",
            "conversation",
            "state",
            "rule",
            "slower",
            "since",
            "until",
        ]);
        section
            .missing(&found.missing_nodes)
            .with(table.or("No trace matches."))
            .more("/console/traces", &filters, found.next.as_deref())
    });
    Ok(Page::new(
        AREA,
        "Traces",
        vec![Section::new("filter", "Search", "").with(form), list],
    )
    .tabs(TABS))
}

pub(super) fn letter_table(letters: &[DeadLetter]) -> Table {
    let rows = letters.iter().map(|letter| {
        vec![
            Cell::link(
                &letter.message,
                fill("/console/dead-letters/{}", &[&letter.message]),
            )
            .styled("code name"),
            Cell::time(&letter.at),
            Cell::party(&letter.sender),
            Cell::party(&letter.receiver),
            Cell::text(&letter.fault).styled("name"),
            Cell::text(letter.reason.lines().next().unwrap_or_default()),
            Cell::action("Replay", "replay", &letter.message),
        ]
    });
    Table::new(
        "Dead letters",
        &[
            "Message", "Time", "Sender", "Receiver", "Fault", "Reason", "Action",
        ],
        rows,
    )
}

pub(super) async fn dead_letters(visit: &Visit) -> Fetched<Page> {
    let typed = visit.fields.get("agent");
    let (tenant, agent) = typed.split_once('/').unwrap_or((visit.tenant(), typed));
    let (name, entity) = agent.split_once('/').unwrap_or((agent, ""));
    // Commands and this form name an entity by its whole address.
    let agent = if entity.is_empty() { name } else { typed };
    let filters = [
        ("tenant", tenant),
        ("agent", agent),
        ("fault", visit.fields.get("fault")),
    ];
    let form = Form::filter(
        "/console/dead-letters",
        "Show",
        vec![
            Field::text("tenant", "Tenant", tenant, "all"),
            Field::text("agent", "Agent", agent, "billing"),
            Field::text("fault", "Fault", visit.fields.get("fault"), "trap"),
        ],
    );
    let query = [
        &[("tenant", tenant), ("agent", name), ("entity", entity)][..],
        &visit.fields.pairs(&["fault", "cursor"]),
    ]
    .concat();
    let letters = visit
        .get::<List<DeadLetter>>(&url(paths::DEAD_LETTERS, &query))
        .await;
    let list = Section::new(
        "letters",
        "Newest dead letters",
        // The command would take an agent without a tenant for one of its default tenant.
        if tenant.is_empty() && !agent.is_empty() {
            format::api_command(paths::DEAD_LETTERS, &filters)
        } else {
            format::command("message dead-letters list", &filters)
        },
    );
    let list = list.show(letters, |mut section, letters| {
        if letters.items.len() > 1
            && (!tenant.is_empty() || agent.is_empty())
            && filters.iter().any(|(_, value)| !value.is_empty())
        {
            let all = format::command("message dead-letters replay", &filters);
            section = section.note(format!("To replay all that match: {all}"));
        }
        let section = section
            .missing(&letters.missing_nodes)
            .with(letter_table(&letters.items));
        section.more("/console/dead-letters", &filters, letters.next.as_deref())
    });
    Ok(Page::new(
        AREA,
        "Dead letters",
        vec![Section::new("filter", "Filter", "").with(form), list],
    )
    .tabs(TABS))
}

pub(super) async fn dead_letter(visit: &Visit, id: &str) -> Fetched<Page> {
    let letter = visit
        .get::<DeadLetter>(&fill(paths::DEAD_LETTER, &[id]))
        .await?;
    let mut section = Section::new(
        "letter",
        "Dead letter",
        format!("caxton message dead-letters show {}", quoted(id)),
    )
    .with(Block::Facts(vec![
        ("Time", Cell::time(&letter.at)),
        ("Sender", Cell::party(&letter.sender)),
        ("Receiver", Cell::party(&letter.receiver)),
        ("Performative", Cell::text(&letter.performative)),
        ("Attempts", Cell::count(letter.attempts.into())),
        ("Size", Cell::figure(format::bytes(letter.bytes))),
        ("Fault", Cell::text(&letter.fault)),
    ]))
    .with(Block::Verbatim("Reason", letter.reason))
    .with(Block::Links(vec![
        Cell::action("Replay", "replay", id),
        Cell::link("Its trace", fill("/console/traces/{}", &[id])),
    ]));
    if let Some(message) = letter.content {
        section = section
            .note(format!("Content, {}:", message.content_type))
            .with(super::trace::content(message.content));
    }
    Ok(Page::new(AREA, id, vec![section]).tabs(TABS))
}
