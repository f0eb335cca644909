//! One trace: its sequence diagram, and its waterfall with the rule that permitted each message.

use std::collections::BTreeSet;

use caxton_api::{
    paths::{self, fill},
    types::{LogLine, Page as List, Trace, TracedMessage},
};

use crate::{
    diagrams,
    format::{self, quoted},
    request::url,
    view::{Block, Cell, Page, Section, Table, Tone},
    visit::{Fetched, Visit},
};

/// Messages in the waterfall.
const MESSAGES_MAX: usize = 500;
const LINES_MAX: &str = "100";
/// Characters of one content.
const CONTENT_CHARS_MAX: usize = 16_384;

pub(super) fn content(text: Option<String>) -> Block {
    let Some(mut text) = text else {
        return Block::Note(Tone::Plain, "The content is not text.".to_owned());
    };
    if let Some((end, _)) = text.char_indices().nth(CONTENT_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    Block::Verbatim("Content", text)
}

pub(super) async fn page(visit: &Visit, id: &str) -> Fetched<Page> {
    let has_contents = visit.fields.get("content") == "true";
    let path = url(
        &fill(paths::TRACE, &[id]),
        &[("content", if has_contents { "true" } else { "" })],
    );
    let mut trace = visit.get::<Trace>(&path).await?;
    for message in &mut trace.messages {
        for party in [&mut message.sender, &mut message.receiver] {
            if let Some(role) = message.node_role.as_ref().filter(|_| party == "node") {
                party.clone_from(role);
            }
        }
    }
    let command = format!("caxton trace show {}", quoted(&trace.trace));
    let count = trace.messages.len();
    let mut summary = format!(
        "Started {}; {} in {}.",
        format::time(&trace.started_at),
        caxton_api::types::counted(count, "message"),
        format::micros(trace.took_us)
    );
    if count > diagrams::MESSAGES_MAX {
        summary += &format!(
            " The diagram has the first {}, the waterfall {}.",
            diagrams::MESSAGES_MAX,
            count.min(MESSAGES_MAX)
        );
    }
    if trace.truncated {
        summary += " The nodes have dropped earlier parts.";
    }
    if trace.has_hidden {
        summary += " Messages between agents that you may not trace are not shown.";
    }
    let sequence = Section::new("sequence", "Sequence", &command)
        .note(summary)
        .missing(&trace.missing_nodes);
    let shown = || (1..).zip(trace.messages.iter().take(MESSAGES_MAX));
    let columns = &[
        "No.",
        "Sender",
        "Receiver",
        "Performative",
        "State",
        "Rule",
        "Node",
        "Waited",
        "Processor",
        "Time",
    ];
    let table = Table::new(
        "Waterfall",
        columns,
        shown().flat_map(|(number, message)| rows(number, message, trace.took_us)),
    );
    let mut waterfall =
        Section::new("waterfall", "Waterfall", format!("{command} -o wide")).with(table);
    for (number, message) in shown() {
        if let Some(reason) = &message.reason {
            waterfall = waterfall.with(Block::Note(
                Tone::Bad,
                format!("Message {number}: {reason}"),
            ));
        }
    }
    let chains = BTreeSet::from_iter(
        shown()
            .map(|(_, message)| message.chain.join(" → "))
            .filter(|chain| !chain.is_empty()),
    );
    if !chains.is_empty() {
        waterfall = waterfall.note(format!(
            "On whose behalf each sender has acted, by its capability token: {}.",
            Vec::from_iter(chains).join("; ")
        ));
    }
    let mut contents = Section::new("contents", "Contents", format!("{command} --content"));
    for (number, bytes, kept) in shown()
        .filter_map(|(number, message)| Some((number, message.bytes, message.content.as_ref()?)))
    {
        let cut = if kept.kept_bytes < bytes {
            format!(
                ", the first {} of {}",
                format::bytes(kept.kept_bytes),
                format::bytes(bytes)
            )
        } else {
            String::new()
        };
        contents = contents
            .note(format!("Message {number}, {}{cut}:", kept.content_type))
            .with(content(kept.text.clone()));
    }
    if !has_contents {
        let href = url(
            &fill("/console/traces/{}", &[&trace.trace]),
            &[("content", "true")],
        );
        contents = contents.with(Block::Links(vec![Cell::link(
            "Show the contents, which is recorded in the audit log",
            href,
        )]));
    } else if contents.blocks.is_empty() {
        contents = contents
            .note("The nodes have kept no contents of these messages (trace.content_bytes_max).");
    }
    let sections = vec![
        sequence.with(Block::Diagram(diagrams::sequence(&trace.messages))),
        waterfall,
        Section::new("messages", "Messages", format!("{command} -o yaml")).with(Table::new(
            "Messages",
            &[
                "No.",
                "Message",
                "Conversation",
                "Size",
                "Version",
                "Attempts",
                "Continue with",
            ],
            shown().map(|(number, message)| details(number, message)),
        )),
        log(visit, &trace.trace).await,
        contents,
    ];
    Ok(Page::new(
        "Conversations",
        format!("Trace {}", trace.trace),
        sections,
    ))
}

/// What the agents have logged while they handled the messages.
async fn log(visit: &Visit, trace: &str) -> Section {
    let filters = [("trace", trace), ("tenant", visit.home_tenant())];
    let path = url(
        paths::LOGS,
        &[&filters[..], &[("tail", LINES_MAX)]].concat(),
    );
    let section = Section::new("log", "Log", format::command("agent logs", &filters));
    section.show(visit.get::<List<LogLine>>(&path).await, |section, lines| {
        let rows = lines.items.iter().map(|line| {
            let parts = [&line.agent, &line.entity]
                .into_iter()
                .filter_map(Option::as_deref);
            vec![
                Cell::time(&line.at),
                Cell::party(&Vec::from_iter(parts).join("/")),
                Cell::text(&line.level).styled("name"),
                Cell::text(&line.text).styled("details"),
            ]
        });
        let table = Table::new(
            "The last lines of the log",
            &["Time", "Agent", "Level", "Text"],
            rows,
        );
        section
            .missing(&lines.missing_nodes)
            .with(table.or("The nodes have no lines of this trace."))
    })
}

fn details(number: u64, message: &TracedMessage) -> Vec<Cell> {
    let question = [
        ("principal", message.sender.as_str()),
        ("action", "send"),
        ("resource", &message.receiver),
    ];
    let next = match message.state.as_str() {
        "dead-lettered" => Cell::link(
            "Its dead letter",
            fill("/console/dead-letters/{}", &[&message.message]),
        ),
        "refused" if message.receiver.contains('/') => {
            Cell::link("Is this permitted now?", url("/console/access", &question))
        }
        _ => Cell::optional(None),
    };
    vec![
        Cell::count(number),
        Cell::code(&message.message),
        Cell::link(
            &message.conversation,
            url(
                "/console/traces",
                &[("conversation", &message.conversation)],
            ),
        )
        .styled("code"),
        Cell::figure(format::bytes(message.bytes)),
        message
            .version
            .map_or_else(|| Cell::optional(None), Cell::count),
        Cell::count(message.attempts.into()).toned(if message.attempts > 1 {
            Tone::Warning
        } else {
            Tone::Plain
        }),
        next,
    ]
}

fn bar(start_us: u64, took_us: Option<u64>, total_us: u64, tone: Tone) -> Cell {
    let share = |us: u64| us.saturating_mul(1_000) / total_us.max(1);
    let start = share(start_us).min(995);
    let width = took_us.map_or(1_000, share).clamp(5, 1_000 - start);
    let text = took_us.map_or_else(|| "not ended".to_owned(), format::micros);
    Cell {
        bar: Some((start, width)),
        ..Cell::text(text).styled("figure span").toned(tone)
    }
}

/// The row of a message, and those of its external calls.
fn rows(number: u64, message: &TracedMessage, total_us: u64) -> Vec<Vec<Cell>> {
    let tone = if Tone::of(&message.state) == Tone::Bad {
        Tone::Bad
    } else {
        Tone::Plain
    };
    let took_us = message
        .ended_us
        .map(|end| end.saturating_sub(message.accepted_us));
    let own = vec![
        Cell::count(number),
        Cell::party(&message.sender),
        Cell::party(&message.receiver),
        Cell::text(&message.performative).toned(if message.performative == "failure" {
            Tone::Bad
        } else {
            Tone::Plain
        }),
        Cell::state(&message.state),
        Cell::rule(&message.rule),
        Cell::text(&message.node).styled("name"),
        Cell::micros(message.waited_us),
        Cell::micros(message.cpu_us),
        bar(message.accepted_us, took_us, total_us, tone),
    ];
    let calls = message.calls.iter().map(|call| {
        let mut row = vec![
            Cell::text("call"),
            Cell::party(&message.receiver),
            Cell::text(&call.target),
            Cell::text(&call.kind),
            Cell::state(&call.outcome),
        ];
        row.resize(9, Cell::optional(None));
        row.push(bar(
            call.started_us,
            Some(call.took_us),
            total_us,
            Tone::Plain,
        ));
        row
    });
    [own].into_iter().chain(calls).collect()
}
