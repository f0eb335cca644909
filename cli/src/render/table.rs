//! Tables: one line for each row. On a terminal they fit its width (`fit`); elsewhere they have every column in full.

use jiff::Timestamp;
use owo_colors::OwoColorize;
use serde_json::Value;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::{
    render::fit::{GAP, fit},
    values,
};

pub use caxton_api::resources::{Column, Show, column, plain, wide};

/// The longest id: an IPv6 address with its port.
const ID_MAX: usize = 47;

/// The meaning of a text, which decides its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    /// No meaning.
    Plain,
    /// A heading.
    Heading,
    /// A state that needs no attention.
    Good,
    /// A state that passes, or that an operator has chosen.
    Notable,
    /// A problem.
    Bad,
}

impl Tone {
    /// The tone of a state.
    #[must_use]
    pub fn of(state: &str) -> Self {
        match state {
            "running" | "ready" | "pass" | "done" | "handled" | "answered" | "created"
            | "updated" | "info" | "ok" | "met" | "alive" | "healthy" | "active" | "current"
            | "valid" | "success" | "succeeded" | "approved" => Self::Good,
            "failed" | "fail" | "dead" | "dead-lettered" | "refused" | "error" | "missed"
            | "not-ready" | "down" | "isolated" | "minority" | "blocked" | "revoked"
            | "expired" | "denied" | "failure" => Self::Bad,
            "starting" | "restarting" | "draining" | "warn" | "pending" | "accepted"
            | "started" | "suspect" | "degraded" | "stopped" | "left" | "unknown" | "frozen"
            | "drained" | "suspended" | "offline" | "disconnected" | "cancelled" => Self::Notable,
            _ => Self::Plain,
        }
    }

    /// Colours a text. Problems are also bold, so that they stand out in every theme.
    #[must_use]
    pub fn paint(self, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Heading => text.bold().to_string(),
            Self::Good => text.green().to_string(),
            Self::Notable => text.yellow().to_string(),
            Self::Bad => text.red().bold().to_string(),
        }
    }
}

/// A line of a table, in parts with their tones.
pub type Line = Vec<(String, Tone)>;

/// Draws a table. Without a terminal, `width` is `None` and nothing is truncated.
#[must_use]
pub fn render(
    columns: &[Column],
    rows: &[Value],
    is_wide: bool,
    width: Option<usize>,
    now: Timestamp,
) -> String {
    painted(&lines(columns, rows, is_wide, width, now))
}

/// Lines as text with colours.
#[must_use]
pub fn painted(lines: &[Line]) -> String {
    let mut text = String::new();
    for line in lines {
        let line: String = line.iter().map(|(part, tone)| tone.paint(part)).collect();
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// The heading and the rows of a table.
#[must_use]
pub fn lines(
    columns: &[Column],
    rows: &[Value],
    is_wide: bool,
    width: Option<usize>,
    now: Timestamp,
) -> Vec<Line> {
    let columns: Vec<&Column> = columns
        .iter()
        .filter(|column| is_wide || !column.wide)
        .collect();
    let heading = columns.iter().map(|column| column.title.to_owned());
    let mut cells: Vec<Vec<String>> = vec![heading.collect()];
    let texts = |row| {
        columns
            .iter()
            .map(|column| cell(column, row, is_wide, now))
            .collect()
    };
    cells.extend(rows.iter().map(texts));
    let widest = |at: usize| {
        cells
            .iter()
            .filter_map(|row| row.get(at))
            .map(|cell| cell.width())
            .max()
    };
    let mut widths: Vec<Option<usize>> = (0..columns.len()).map(widest).collect();
    if let Some(room) = width.filter(|_| !is_wide) {
        let longest_id = |at: usize| {
            let ids = cells
                .iter()
                .filter_map(|row| row.get(at))
                .filter(|cell| is_id(cell));
            ids.map(|id| id.width()).max().unwrap_or(0)
        };
        let of_ids = |(at, column): (usize, &&Column)| {
            if column.show == Show::Id {
                longest_id(at)
            } else {
                0
            }
        };
        let ids: Vec<usize> = columns.iter().enumerate().map(of_ids).collect();
        fit(&columns, &mut widths, &ids, room);
    }
    let rows = cells.iter().enumerate();
    rows.map(|(at, row)| line(&columns, &widths, row, at == 0))
        .collect()
}

/// Whether a cell is an id or a network address, and no name: those have neither underscores nor dots.
fn is_id(cell: &str) -> bool {
    cell.len() <= ID_MAX
        && (cell.contains(['_', '.', '[']) || cell.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn line(columns: &[&Column], widths: &[Option<usize>], row: &[String], is_heading: bool) -> Line {
    let (mut line, mut space) = (Line::new(), 0);
    for ((column, width), cell) in columns.iter().zip(widths).zip(row) {
        let Some(width) = *width else { continue };
        let (cell, tone) = match column.show {
            _ if is_heading => (cut(cell, width), Tone::Heading),
            Show::State => (cut(cell, width), Tone::of(cell)),
            Show::Id => (cut_middle(cell, width), Tone::Plain),
            _ => (cut(cell, width), Tone::Plain),
        };
        let pad = width.saturating_sub(cell.width());
        let is_right = matches!(
            column.show,
            Show::Count | Show::Number | Show::Bytes | Show::Micros
        );
        let (before, after) = if is_right { (pad, 0) } else { (0, pad) };
        if cell.is_empty() {
            space += width + GAP;
            continue;
        }
        line.extend([(" ".repeat(space + before), Tone::Plain), (cell, tone)]);
        space = after + GAP;
    }
    line
}

/// Colours a state by its meaning.
#[must_use]
pub fn state(word: &str) -> String {
    Tone::of(word).paint(word)
}

fn cell(column: &Column, row: &Value, is_wide: bool, now: Timestamp) -> String {
    let Some(value) = row.get(column.field) else {
        return "-".to_owned();
    };
    let text = match (column.show, value) {
        (_, Value::Null) => "-".to_owned(),
        (Show::Bytes, value) => value.as_u64().map_or_else(|| plain(value), values::bytes),
        (Show::Micros, value) => value.as_u64().map_or_else(|| plain(value), values::micros),
        (Show::Number, value) => value.as_f64().map_or_else(|| plain(value), values::number),
        (Show::Time, Value::String(time)) if values::is_unknown_time(time) => "-".to_owned(),
        (Show::Time, Value::String(time)) if !is_wide => values::relative(now, time),
        (Show::Due, Value::String(time)) if !is_wide => match values::relative(now, time) {
            ahead if ahead.starts_with("in ") => ahead,
            late => format!("{late} ago"),
        },
        (Show::Digest, Value::String(digest)) if !is_wide => short_digest(digest),
        (Show::LastId, Value::Array(ids)) if !is_wide => ids.last().map(plain).unwrap_or_default(),
        (_, value) => column.text(value),
    };
    if text.is_empty() {
        "-".to_owned()
    } else {
        values::sanitize(&text, false)
    }
}

/// Shortens a SHA-256, enough to distinguish programs and authorities. 64 hexadecimal digits without an algorithm count as
/// SHA-256.
#[must_use]
pub fn short_digest(digest: &str) -> String {
    let hex = digest.strip_prefix("sha256:").unwrap_or(digest);
    if hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        format!("sha256:{}…", hex.chars().take(8).collect::<String>())
    } else {
        digest.to_owned()
    }
}

/// Truncates text to a width, with an ellipsis.
#[must_use]
pub fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut kept = String::new();
    let mut used = 1;
    for c in text.chars() {
        used += c.width().unwrap_or(0);
        if used > width {
            break;
        }
        kept.push(c);
    }
    kept.push('…');
    kept
}

/// Truncates a name in its middle, because names often differ only at their ends.
pub(super) fn cut_middle(name: &str, width: usize) -> String {
    if name.width() <= width {
        return name.to_owned();
    }
    let reversed: String = name.chars().rev().collect();
    let end = cut(&reversed, width / 2 + 1);
    let end: String = end.chars().rev().skip(1).collect();
    cut(name, width.saturating_sub(end.width())) + &end
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const COLUMNS: &[Column] = &[
        column("NAME", "name", Show::Id),
        column("STATE", "state", Show::State),
        column("MEMORY", "memory_bytes", Show::Bytes),
        column("LAST ERROR", "last_error", Show::Text),
        column("AGE", "created_at", Show::Time),
        wide("PROGRAM", "program", Show::Digest),
    ];

    fn draw(is_wide: bool, width: Option<usize>) -> String {
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        let rows = [
            json!({ "name": "billing", "state": "running", "memory_bytes": 1_048_576, "created_at": "2026-11-21T11:50:00Z", "program": "sha256:0123456789abcdef" }),
            json!({ "name": "größe", "state": "failed", "memory_bytes": 512, "last_error": "trap: out of fuel while\u{1b} counting", "created_at": "2026-11-21T11:59:58Z", "program": "demo:ping" }),
        ];
        anstream::adapter::strip_str(&render(COLUMNS, &rows, is_wide, width, now)).to_string()
    }

    #[test]
    fn overdue_time_differs_from_a_future_one() {
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        let due = column("DUE", "at", Show::Due);
        let shown = |at: &str| cell(&due, &json!({ "at": at }), false, now);
        assert_eq!(shown("2026-11-21T12:00:08Z"), "in 8s");
        assert_eq!(shown("2026-11-21T11:59:52Z"), "8s ago");
    }

    #[test]
    fn columns_are_aligned() {
        assert_eq!(
            draw(false, None),
            "NAME     STATE    MEMORY  LAST ERROR                              AGE\n\
             billing  running   1 MiB  -                                       10m\n\
             größe    failed    512 B  trap: out of fuel while\\u{1b} counting  2s\n"
        );
    }

    #[test]
    fn narrow_terminals_truncate_text_but_not_names() {
        assert_eq!(
            draw(false, Some(44)),
            "NAME     STATE    MEMORY  LAST ERROR     AGE\n\
             billing  running   1 MiB  -              10m\n\
             größe    failed    512 B  trap: out of…  2s\n"
        );
        assert_eq!(
            draw(false, Some(20)),
            "NAME     STATE\nbilling  running\ngröße    failed\n"
        );
    }

    #[test]
    fn long_names_lose_their_middle() {
        assert_eq!(cut_middle("billing-europe-west", 11), "billi…-west");
        assert_eq!(cut_middle("billing", 7), "billing");
    }

    #[test]
    fn problem_states_stand_out() {
        for word in [
            "down", "isolated", "minority", "failed", "revoked", "blocked",
        ] {
            assert_eq!(state(word), word.red().bold().to_string());
        }
        assert_eq!(Tone::of("degraded"), Tone::Notable);
    }

    #[test]
    fn ids_are_never_truncated() {
        let columns = [
            column("ID", "id", Show::Id),
            column("WHY", "why", Show::Text),
        ];
        let id = "agt_01m7z17kk9e008jr3nv9yqw8re";
        let rows = [json!({ "id": id, "why": "because it is so" })];
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        let drawn = render(&columns, &rows, false, Some(40), now);
        assert!(drawn.contains(&format!("{id}  because…\n")), "{drawn}");
    }

    #[test]
    fn only_digests_are_shortened() {
        let hex = "0123456789abcdef".repeat(4);
        assert_eq!(short_digest(&format!("sha256:{hex}")), "sha256:01234567…");
        assert_eq!(short_digest(&hex), "sha256:01234567…");
        assert_eq!(short_digest("demo:ping"), "demo:ping");
    }

    #[test]
    fn wide_tables_show_full_values() {
        let drawn = draw(true, Some(20));
        assert!(
            drawn.contains("2026-11-21T11:50:00Z") && drawn.contains("sha256:0123456789abcdef")
        );
    }
}
