//! Renders a trace as a waterfall: one line per message, indented under the message that caused it, with a time bar.

use std::{collections::HashMap, fmt::Write as _};

use caxton_api::types::{Trace, TracedContent, TracedMessage, counted};
use owo_colors::OwoColorize;
use unicode_width::UnicodeWidthStr;

use crate::{
    render::table::{cut, cut_middle, state},
    values::{bytes, micros, sanitize},
};

/// Minimum width of the bar; with less space there is no bar.
const BAR_MIN: usize = 10;
/// Maximum width of the bar.
const BAR_MAX: usize = 48;

/// The note below a trace whose first steps are missing.
const TRUNCATED: &str = "older steps of this trace were deleted, or lost in a crash; a higher `trace.hops_max` keeps more\n";

/// Draws a trace. Without a terminal, `width` is `None`, and there is no bar unless `wide`.
#[must_use]
pub fn render(trace: &Trace, width: Option<usize>, wide: bool) -> String {
    let lines = order(&trace.messages);
    let head = [
        "NODE", "MESSAGE", "ACT", "STATE", "RULE", "WAITED", "CPU", "AT", "TOOK",
    ];
    let rows: Vec<[String; 9]> = lines.iter().map(|line| row(line)).collect();
    let mut widths = head.map(UnicodeWidthStr::width);
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.width());
        }
    }
    if let Some(width) = width.filter(|_| !wide) {
        hide(&mut widths, width);
    }
    let used = used(&widths);
    let room = width
        .or(wide.then_some(160))
        .map(|width| width.saturating_sub(used + 2));
    let bar = room
        .filter(|&room| wide || room >= BAR_MIN)
        .map(|room| room.clamp(BAR_MIN, BAR_MAX));

    let mut text = summary(trace, &lines, width.unwrap_or(usize::MAX));
    push(&mut text, &head.map(str::to_owned), &widths, true, "");
    for (line, row) in lines.iter().zip(&rows) {
        let drawn = bar.map(|width| draw_bar(line.message, trace.took_us, width));
        push(
            &mut text,
            row,
            &widths,
            false,
            drawn.as_deref().unwrap_or_default(),
        );
        text.extend(line.message.calls.iter().map(super::calls::line));
        if let Some(reason) = &line.message.reason {
            // Writing into a string cannot fail.
            let _ = writeln!(text, "  {}", sanitize(reason, false).red());
        }
        if let Some(content) = &line.message.content {
            text.push_str(&shown_content(content, line.message.bytes));
        }
    }
    if trace.truncated {
        text.push_str(TRUNCATED);
    }
    if trace.has_hidden {
        text.push_str("messages between agents that you may not trace are not shown\n");
    }
    text
}

/// The content of a message on its own lines: the text, or the type and size of a binary content.
fn shown_content(content: &TracedContent, bytes_all: u64) -> String {
    let Some(text) = &content.text else {
        let content_type = sanitize(&content.content_type, false);
        return format!("  {content_type}, {}\n", bytes(bytes_all));
    };
    let mut shown: String = sanitize(text, true)
        .lines()
        .map(|line| format!("  {line}\n"))
        .collect();
    if content.kept_bytes < bytes_all {
        let missing = bytes(bytes_all.saturating_sub(content.kept_bytes));
        shown.push_str(&format!("  … {missing} more were not kept\n"));
    }
    shown
}

/// The steps by which a line is fitted into a narrow terminal: a column, and its least width. CPU, WAITED and RULE are hidden,
/// MESSAGE is truncated, then AT, ACT and NODE are hidden. `-o wide` and the documents have everything.
const NARROWED: [(usize, usize); 8] = [
    (6, 0),
    (5, 0),
    (4, 0),
    (1, 28),
    (7, 0),
    (2, 0),
    (0, 0),
    (1, 7),
];

/// Narrows columns until a line fits. A hidden column has the width zero.
fn hide(widths: &mut [usize; 9], room: usize) {
    for (at, least) in NARROWED {
        let excess = used(widths).saturating_sub(room + 2);
        if let Some(width) = widths.get_mut(at).filter(|_| excess > 0) {
            *width = if least == 0 {
                0
            } else {
                width.saturating_sub(excess).max(least).min(*width)
            };
        }
    }
}

/// Width of a line without its bar.
fn used(widths: &[usize; 9]) -> usize {
    widths
        .iter()
        .filter(|&&width| width > 0)
        .map(|width| width + 2)
        .sum()
}

/// A message with its branch in the tree.
struct Line<'a> {
    message: &'a TracedMessage,
    branch: String,
}

/// Orders messages as a tree, each under its cause, siblings by time. A message whose cause is missing becomes a root. Cycles,
/// which a node never creates, are broken.
fn order(messages: &[TracedMessage]) -> Vec<Line<'_>> {
    let known: std::collections::HashSet<&str> = messages
        .iter()
        .map(|message| message.message.as_str())
        .collect();
    let mut under: HashMap<Option<&str>, Vec<&TracedMessage>> = HashMap::new();
    for message in messages {
        let cause = message.cause.as_deref();
        let cause = cause.filter(|&cause| known.contains(cause) && cause != message.message);
        under.entry(cause).or_default().push(message);
    }
    for siblings in under.values_mut() {
        siblings.sort_by_key(|message| message.accepted_us);
    }
    let mut lines = Vec::with_capacity(messages.len());
    // (message, branch as drawn before its siblings, whether it is the last of them, depth)
    let roots = under.remove(&None).unwrap_or_default();
    let mut stack: Vec<(&TracedMessage, String, String)> = roots
        .into_iter()
        .rev()
        .map(|root| (root, String::new(), String::new()))
        .collect();
    while let Some((message, branch, below)) = stack.pop() {
        lines.push(Line { message, branch });
        let children = under
            .remove(&Some(message.message.as_str()))
            .unwrap_or_default();
        let last = children.len().saturating_sub(1);
        for (at, child) in children.into_iter().enumerate().rev() {
            let (joint, gap) = if at == last {
                ("└ ", "  ")
            } else {
                ("├ ", "│ ")
            };
            stack.push((child, format!("{below}{joint}"), format!("{below}{gap}")));
        }
    }
    // Messages in a cycle have no root and are shown without indentation.
    let mut rest: Vec<&TracedMessage> = under.into_values().flatten().collect();
    rest.sort_by_key(|message| message.accepted_us);
    lines.extend(rest.into_iter().map(|message| Line {
        message,
        branch: "? ".to_owned(),
    }));
    lines
}

fn row(line: &Line<'_>) -> [String; 9] {
    let message = line.message;
    let time = |us: Option<u64>| us.map_or_else(|| "-".to_owned(), micros);
    let took = message
        .ended_us
        .map(|end| end.saturating_sub(message.accepted_us));
    let [sender, receiver] = [&message.sender, &message.receiver].map(|party| {
        let role = message.node_role.as_deref().filter(|_| party == "node");
        role.unwrap_or_else(|| short(party))
    });
    [
        message.node.clone(),
        format!("{}{sender} → {receiver}", line.branch),
        message.performative.clone(),
        message.state.clone(),
        if message.rule.is_empty() {
            "-".to_owned()
        } else {
            message.rule.clone()
        },
        time(message.waited_us),
        time(message.cpu_us),
        format!("+{}", micros(message.accepted_us)),
        time(took),
    ]
    .map(|cell| sanitize(&cell, false))
}

/// Omits the tenant `default`, except for an entity: commands need all three parts.
fn short(principal: &str) -> &str {
    principal
        .strip_prefix("default/")
        .filter(|rest| !rest.contains('/'))
        .unwrap_or(principal)
}

fn summary(trace: &Trace, lines: &[Line<'_>], room: usize) -> String {
    let mut nodes: Vec<&str> = lines
        .iter()
        .map(|line| line.message.node.as_str())
        .collect();
    nodes.sort_unstable();
    nodes.dedup();
    let conversation = lines
        .first()
        .map_or("", |line| line.message.conversation.as_str());
    let (id, conversation) = (sanitize(&trace.trace, false), sanitize(conversation, false));
    let figures = [
        counted(nodes.len(), "node"),
        counted(lines.len(), "message"),
        micros(trace.took_us),
    ]
    .join("  ");
    let fits = format!("trace {id}  {conversation}  {figures}").width() <= room;
    let (first, second) = if fits {
        (&conversation, &figures)
    } else {
        (&figures, &conversation)
    };
    format!(
        "trace {}  {first}{}{second}\n",
        id.bold(),
        if fits { "  " } else { "\n" }
    )
}

fn push(text: &mut String, row: &[String; 9], widths: &[usize; 9], head: bool, bar: &str) {
    let mut line = String::new();
    let cells = row.iter().zip(widths).enumerate();
    for (at, (cell, &width)) in cells.filter(|(_, (_, width))| **width > 0) {
        let cell = &cut_middle(cell, width);
        let pad = " ".repeat(width.saturating_sub(cell.width()));
        let shown = match (head, at) {
            (true, _) => cell.bold().to_string(),
            (false, 3) => state(cell),
            (false, _) => cell.clone(),
        };
        // The last four columns are times, which are right-aligned.
        let parts = if at >= 5 { [pad, shown] } else { [shown, pad] };
        line.extend(parts);
        line.push_str("  ");
    }
    line.push_str(bar);
    text.push_str(line.trim_end());
    text.push('\n');
}

/// `▕░░███▏`: from acceptance to the end, waiting light and processing dark.
fn draw_bar(message: &TracedMessage, total_us: u64, width: usize) -> String {
    let total = total_us.max(1);
    let span = u64::try_from(width).unwrap_or(u64::MAX);
    let place = |us: u64| {
        usize::try_from(us.min(total).saturating_mul(span) / total)
            .unwrap_or(width)
            .min(width)
    };
    let from = place(message.accepted_us).min(width.saturating_sub(1));
    let end = message
        .ended_us
        .unwrap_or(message.started_us.unwrap_or(message.accepted_us));
    let to = place(end).max(from + 1);
    let start = place(message.started_us.unwrap_or(end)).clamp(from, to.saturating_sub(1));
    let mut bar = " ".repeat(from);
    bar.push('▕');
    bar.push_str(&"░".repeat(start.saturating_sub(from)));
    bar.push_str(&"█".repeat(to.saturating_sub(start)));
    bar.push('▏');
    cut(&bar, width + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(
        id: &str,
        cause: Option<&str>,
        who: (&str, &str),
        at: (u64, u64, u64),
    ) -> TracedMessage {
        TracedMessage {
            message: id.into(),
            cause: cause.map(Into::into),
            fault: None,
            node: "node-1".into(),
            sender: who.0.into(),
            receiver: who.1.into(),
            performative: "request".into(),
            conversation: "cnv_1".into(),
            bytes: 3,
            rule: "dev/allow-owner".into(),
            chain: Vec::new(),
            accepted_us: at.0,
            waited_us: Some(at.1 - at.0),
            started_us: Some(at.1),
            ended_us: Some(at.2),
            cpu_us: Some(100),
            host_calls: Some(1),
            memory_bytes: None,
            version: Some(1),
            attempts: 1,
            state: "answered".into(),
            reason: None,
            content: None,
            node_role: None,
            calls: Vec::new(),
        }
    }

    fn trace() -> Trace {
        Trace {
            trace: "4bf92f35".into(),
            has_hidden: false,
            started_at: "2026-11-21T12:00:00Z".into(),
            took_us: 1_000,
            messages: vec![
                message(
                    "m3",
                    Some("m1"),
                    ("default/ping", "default/log"),
                    (700, 700, 800),
                ),
                message(
                    "m1",
                    None,
                    ("operator:dev", "default/ping"),
                    (0, 100, 1_000),
                ),
                message(
                    "m2",
                    Some("m1"),
                    ("default/ping", "default/pong"),
                    (200, 300, 600),
                ),
                message(
                    "m4",
                    Some("m2"),
                    ("default/pong", "acme/db"),
                    (400, 400, 500),
                ),
            ],
            truncated: false,
            missing_nodes: Vec::new(),
        }
    }

    fn plain(trace: &Trace, width: Option<usize>, wide: bool) -> String {
        anstream::adapter::strip_str(&render(trace, width, wide)).to_string()
    }

    #[test]
    fn messages_are_indented_under_their_cause() {
        assert_eq!(
            plain(&trace(), None, false),
            "trace 4bf92f35  cnv_1  1 node  4 messages  1.00 ms\n\
             NODE    MESSAGE              ACT      STATE     RULE             WAITED     CPU       AT     TOOK\n\
             node-1  operator:dev → ping  request  answered  dev/allow-owner  100 µs  100 µs    +0 µs  1.00 ms\n\
             node-1  ├ ping → pong        request  answered  dev/allow-owner  100 µs  100 µs  +200 µs   400 µs\n\
             node-1  │ └ pong → acme/db   request  answered  dev/allow-owner    0 µs  100 µs  +400 µs   100 µs\n\
             node-1  └ ping → log         request  answered  dev/allow-owner    0 µs  100 µs  +700 µs   100 µs\n"
        );
    }

    #[test]
    fn truncated_trace_names_the_setting_that_keeps_more() {
        let whole = trace();
        assert!(!plain(&whole, None, false).contains("trace.hops_max"));
        let cut = Trace {
            truncated: true,
            ..whole
        };
        assert!(plain(&cut, None, false).ends_with(TRUNCATED));
    }

    #[test]
    fn contents_are_shown_below_their_message() {
        let mut trace = trace();
        trace.messages.truncate(2);
        let content = |text: Option<&str>| TracedContent {
            content_type: "image/png".into(),
            text: text.map(Into::into),
            kept_bytes: 2,
        };
        trace.messages[0].content = Some(content(None));
        trace.messages[1].content = Some(content(Some("a\n\u{1b}[2J")));
        let drawn = plain(&trace, None, false);
        let lines: Vec<&str> = drawn.lines().skip(2).collect();
        assert_eq!(
            lines[1..4],
            ["  a", "  \\u{1b}[2J", "  … 1 B more were not kept"]
        );
        assert_eq!(lines[5..], ["  image/png, 3 B"]);
    }

    #[test]
    fn bars_fit_the_terminal_width() {
        let drawn = plain(&trace(), Some(120), false);
        assert!(drawn.lines().all(|line| line.width() <= 120), "{drawn}");
        assert!(drawn.contains('█'));
        assert!(!plain(&trace(), None, false).contains('█'));
        assert!(plain(&trace(), None, true).contains('█'));
        assert!(
            !plain(&trace(), Some(60), false).contains('█'),
            "no room, no bar"
        );
    }

    #[test]
    fn narrow_terminals_hide_columns() {
        for (width, expected) in [(90, "RULE"), (75, "NODE")] {
            let drawn = plain(&trace(), Some(width), false);
            assert!(
                drawn.lines().all(|line| line.width() <= width),
                "{width}:\n{drawn}"
            );
            assert!(
                drawn.contains(expected) && !drawn.contains("CPU"),
                "{width}:\n{drawn}"
            );
        }
        assert!(
            plain(&trace(), Some(80), true).contains("CPU"),
            "wide hides nothing"
        );
    }

    #[test]
    fn bars_match_the_time_of_their_message() {
        let m2 = message("m2", None, ("a", "b"), (200, 300, 600));
        assert_eq!(draw_bar(&m2, 1_000, 10), "  ▕░███▏");
        let last = message("m", None, ("a", "b"), (1_000, 1_000, 1_000));
        assert_eq!(draw_bar(&last, 1_000, 10), "         ▕█▏");
    }

    #[test]
    fn cyclic_traces_are_rendered() {
        let mut trace = trace();
        trace.messages = vec![
            message("a", Some("b"), ("x", "y"), (0, 0, 1)),
            message("b", Some("a"), ("y", "x"), (1, 1, 2)),
            message("c", Some("gone"), ("z", "x"), (2, 2, 3)),
        ];
        let drawn = plain(&trace, None, false);
        assert_eq!(drawn.matches("node-1").count(), 3, "{drawn}");
    }

    #[test]
    fn failure_reasons_are_shown_under_the_message() {
        let mut trace = trace();
        if let Some(first) = trace.messages.first_mut() {
            first.reason = Some("trap: unreachable".into());
        }
        assert!(plain(&trace, None, false).contains("\n  trap: unreachable\n"));
    }
}
