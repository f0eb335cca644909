//! Renders one object field by field, with readable sizes, durations and times. The units come from the field names of the
//! API (`_bytes`, `_us`, `_at`).

use jiff::Timestamp;
use owo_colors::OwoColorize;
use serde_json::{Map, Value};
use unicode_width::UnicodeWidthStr;

use crate::{
    render::table::{self, Column},
    values,
};

/// Shown for a budget of runs that is not set.
pub(crate) const NO_LIMIT: &str = "no limit";

/// Renders every field that has a value: first those of `first` in that order, then the others by name.
#[must_use]
pub fn render(first: &[Column], value: &Value, wide: bool, now: Timestamp) -> String {
    let mut text = String::new();
    if let Value::Object(fields) = value {
        object(&mut text, first, fields, 0, wide, now);
    } else {
        text.push_str(&values::sanitize(&table::plain(value), true));
        text.push('\n');
    }
    text
}

/// Moves a value below its label if only then it fits, so that digests do not wrap.
#[must_use]
pub fn fitted(text: &str, room: usize) -> String {
    let width = |text: &str| anstream::adapter::strip_str(text).to_string().width();
    let fit = |line: &str| match line.rsplit_once("  ") {
        Some((label, value)) if width(line) > room && width(value) + 2 <= room => {
            format!("{}\n  {value}\n", label.trim_end())
        }
        _ => format!("{line}\n"),
    };
    text.lines().map(fit).collect()
}

fn object(
    text: &mut String,
    first: &[Column],
    fields: &Map<String, Value>,
    indent: usize,
    wide: bool,
    now: Timestamp,
) {
    let mut labelled: Vec<(String, &String, &Value)> = fields
        .iter()
        .filter(|(_, value)| !is_empty(value))
        .map(|(name, value)| (label(name), name, value))
        .collect();
    labelled.sort_by_key(|(_, name, _)| {
        first
            .iter()
            .position(|column| column.field == name.as_str())
            .unwrap_or(usize::MAX)
    });
    let widest = labelled
        .iter()
        .filter(|(_, _, value)| !is_block(value))
        .map(|(label, _, _)| label.width())
        .max()
        .unwrap_or(0);
    for (label, name, value) in &labelled {
        let pad = " ".repeat(widest.saturating_sub(label.width()) + 2);
        let start = " ".repeat(indent);
        match value {
            Value::Object(variables) if *name == "environment" => {
                text.push_str(&format!("{start}{}\n", label.bold()));
                environment(text, variables, indent + 2);
            }
            Value::Object(inner) => {
                text.push_str(&format!("{start}{}\n", label.bold()));
                object(text, &[], inner, indent + 2, wide, now);
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                text.push_str(&format!("{start}{}\n", label.bold()));
                for item in items {
                    let line = one_line(item, wide, now);
                    text.push_str(&format!("{start}  {line}\n"));
                }
            }
            other => {
                let shown = scalar(name, other, wide, now);
                text.push_str(&format!("{start}{}{pad}{shown}\n", label.bold()));
            }
        }
    }
}

/// Renders the variables of an agent with their names and values as they are, empty ones too.
fn environment(text: &mut String, variables: &Map<String, Value>, indent: usize) {
    let widest = variables.keys().map(|name| name.width()).max().unwrap_or(0);
    for (name, value) in variables {
        let pad = " ".repeat(indent);
        let name = values::sanitize(&format!("{name:widest$}"), false);
        let value = values::sanitize(&table::plain(value), false);
        let line = format!("{pad}{name}  {value}");
        text.push_str(line.trim_end());
        text.push('\n');
    }
}

/// Whether a value is rendered in separate lines below its label.
fn is_block(value: &Value) -> bool {
    value.is_object()
        || value
            .as_array()
            .is_some_and(|items| items.iter().any(Value::is_object))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::String(text) => text.is_empty() || values::is_unknown_time(text),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

fn label(name: &str) -> String {
    let units = ["_bytes", "_us", "_ms", "_at"];
    let bare = units.iter().find_map(|unit| name.strip_suffix(unit));
    // SECURITY: the keys of a map may come from tenants.
    values::sanitize(&bare.unwrap_or(name).replace('_', " "), false)
}

fn scalar(name: &str, value: &Value, wide: bool, now: Timestamp) -> String {
    let shown = match (value, value.as_u64()) {
        (_, Some(count)) if name.ends_with("_bytes") => values::bytes(count),
        (_, Some(amount)) if is_unlimited(name, amount) => NO_LIMIT.to_owned(),
        (_, Some(0)) if name == "left_ms" => {
            "none; it ends once it has handled a message".to_owned()
        }
        (_, Some(us)) if name.ends_with("_us") => values::micros(us),
        (_, Some(ms)) if is_in_milliseconds(name) => values::micros(ms.saturating_mul(1_000)),
        (Value::String(pause), _) if name == "paused_for" && pause == "retry" => {
            "the next attempt of a message that has made calls".to_owned()
        }
        (Value::String(pause), _) if name == "paused_for" && pause == "backlog" => {
            "a receiver for which too many messages wait".to_owned()
        }
        (Value::String(pause), _) if name == "paused_for" && pause == "storage" => {
            "room in the storage of its tenant".to_owned()
        }
        (Value::String(time), _) if is_time(name) => moment(time, wide, now),
        (other, _) => table::plain(other),
    };
    let shown = values::sanitize(&shown, false);
    if matches!(name, "state" | "status" | "outcome") {
        table::state(&shown)
    } else {
        shown
    }
}

/// Whether a field or a limit of programs is a number of milliseconds.
pub(crate) fn is_in_milliseconds(name: &str) -> bool {
    name.ends_with("_ms") || matches!(name, "cpu" | "wall" | "wait" | "run_time")
}

/// Whether a limit of programs is a budget of runs that is not set, which the API reports as its maximum.
pub(crate) fn is_unlimited(name: &str, amount: u64) -> bool {
    matches!(name, "run_calls" | "run_tokens") && amount == (1 << 40)
}

fn is_time(name: &str) -> bool {
    name.ends_with("_at") || matches!(name, "at" | "since")
}

fn moment(time: &str, wide: bool, now: Timestamp) -> String {
    let relative = values::relative(now, time);
    if wide || relative == time {
        time.to_owned()
    } else if relative.starts_with("in ") {
        format!("{relative}  ({time})")
    } else {
        format!("{relative} ago  ({time})")
    }
}

fn one_line(item: &Value, wide: bool, now: Timestamp) -> String {
    let Value::Object(fields) = item else {
        return values::sanitize(&table::plain(item), false);
    };
    let mut shown: Vec<(&String, &Value)> = fields
        .iter()
        .filter(|(_, value)| !is_empty(value) && **value != Value::Bool(false))
        .collect();
    // Name and version come first, the rest by field name.
    shown.sort_by_key(|(name, _)| !matches!(name.as_str(), "version" | "name"));
    let parts: Vec<String> = shown
        .into_iter()
        .map(|(name, value)| match value {
            Value::Bool(_) => label(name),
            Value::String(time) if is_time(name) && !wide => {
                let shown = values::relative(now, time);
                format!("{} {}", label(name), values::sanitize(&shown, false))
            }
            Value::String(text) if !wide => {
                format!(
                    "{} {}",
                    label(name),
                    values::sanitize(&table::short_digest(text), false)
                )
            }
            other => format!("{} {}", label(name), scalar(name, other, wide, now)),
        })
        .collect();
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn units_are_derived_from_field_names() {
        let now = "2026-11-21T12:00:00Z".parse().unwrap();
        let agent = json!({
            "name": "billing", "memory_bytes": 2048, "cpu_us": 2900, "created_at": "2026-11-21T11:50:00Z",
            "services": [], "limits": { "memory_bytes": 1_048_576, "handle_ms": 2000 },
            "settings": { "rights": ["send acme/*"], "environment": { "LOG_LEVEL": "a\nb", "created_at": "", "cache_bytes": "9" } },
            "versions": [{ "version": 2, "current": true, "deployed_at": "2026-11-21T11:58:00Z" }, { "version": 1, "current": false }],
        });
        let drawn = anstream::adapter::strip_str(&render(&[], &agent, false, now)).to_string();
        let mut lines: Vec<&str> = drawn.lines().collect();
        lines.sort_unstable();
        for expected in [
            "name     billing",
            "memory   2 KiB",
            "cpu      2.90 ms",
            "created  10m ago  (2026-11-21T11:50:00Z)",
            "  handle  2.00 s",
            "  memory  1 MiB",
            "  version 1",
            "settings",
            "  rights  send acme/*",
            "  environment",
            "    LOG_LEVEL    a\\nb",
            "    created_at",
            "    cache_bytes  9",
        ] {
            assert!(
                lines.contains(&expected),
                "{expected:?} is missing in\n{drawn}"
            );
        }
        assert!(!drawn.contains("services"), "empty lists are omitted");
        assert!(drawn.contains("  version 2 · current · deployed 2m\n"));
    }

    #[test]
    fn unset_budgets_are_shown_as_no_limit() {
        for (name, amount, expected) in [
            ("run_calls", 1_u64 << 40, "no limit"),
            ("run_tokens", 1 << 40, "no limit"),
            ("run_calls", 900, "900"),
            ("handled", 1 << 40, "1099511627776"),
        ] {
            let shown = scalar(name, &json!(amount), false, Timestamp::UNIX_EPOCH);
            assert_eq!(shown, expected);
        }
    }

    #[test]
    fn long_values_move_below_their_label() {
        assert_eq!(
            fitted("name    a\ndigest  0123456789\n", 12),
            "name    a\ndigest\n  0123456789\n"
        );
    }
}
