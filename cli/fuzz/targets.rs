//! Fuzzes responses of nodes, context files and arguments. Responses are untrusted: a node may be an impostor, and their data
//! comes from tenants.

use anstream::adapter::strip_str;
use caxton_api::types::{Agent, DeadLetter, LogLine, Operator, Page, Problem, Tenant, Trace};
use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    client::sse::{Event, Parser},
    commands::deploy::{env_file, project_file::ProjectFile},
    context::Context,
    error::CliError,
    render::{
        details, document, error,
        shapes::{self, Shape},
        table, waterfall,
    },
    values,
};

/// The parsed events do not depend on the chunks, and contain no more data than the input.
pub(crate) fn event_stream(bytes: &[u8]) -> bool {
    let whole = events([bytes]);
    assert_eq!(whole, events(bytes.chunks(1)), "cut into single bytes");
    assert_eq!(whole, events(bytes.chunks(3)), "cut into threes");
    let held: usize = whole.iter().map(|event| event.data.len()).sum();
    // A byte that is not UTF-8 becomes a character of three bytes.
    assert!(held <= 3 * bytes.len());
    !whole.is_empty()
}

fn events<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Vec<Event> {
    let (mut parser, mut events) = (Parser::default(), Vec::new());
    for part in parts {
        parser.feed(part).expect("no line is too long");
        events.extend(std::iter::from_fn(|| parser.next_event()));
    }
    events
}

/// A context survives writing and reading.
pub(crate) fn context_file(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let Some(context) = read_context(text) else {
        return false;
    };
    let written = serde_saphyr::to_string(&context).expect("plain data always becomes YAML");
    assert_eq!(read_context(&written), Some(context), "{written}");
    true
}

fn read_context(text: &str) -> Option<Context> {
    serde_saphyr::from_str(text).ok()
}

/// Each problem of a project file has a line of the file.
pub(crate) fn project_file(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let problems = ProjectFile::parse(text).err();
    let lines = text.matches('\n').count() + 1;
    for problem in problems.iter().flatten() {
        assert!((1..=lines).contains(&problem.line), "{problem:?}");
    }
    problems.is_none()
}

/// Variables survive writing and reading; an invalid line is one of the file.
pub(crate) fn env_file(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let variables = match env_file::parse(text) {
        Ok(variables) => variables,
        Err(invalid) => {
            let lines = text.matches('\n').count() + 1;
            assert!((1..=lines).contains(&invalid.line), "{invalid:?}");
            return false;
        }
    };
    let mut written = String::new();
    for (name, value) in &variables {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"");
        written.push_str(&format!("{name}=\"{}\"\n", value.replace('$', "\\$")));
    }
    assert_eq!(env_file::parse(&written), Ok(variables), "{written}");
    true
}

/// Parsed sizes, durations and pairs are consistent.
pub(crate) fn arguments(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let mut is_valid = false;
    if let Ok(size) = values::parse_size(text) {
        is_valid = true;
        assert_eq!(values::parse_size(&size.to_string()), Ok(size));
        assert!(!values::bytes(size).is_empty());
    }
    if let Ok(duration) = values::parse_duration(text) {
        is_valid = true;
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        assert!(!values::micros(us).is_empty() && values::millis(duration) <= us);
    }
    if let Ok((name, value)) = values::parse_pair(text) {
        is_valid = true;
        assert!(!name.is_empty() && !value.is_empty() && text.len() > name.len() + value.len());
    }
    let now = Timestamp::UNIX_EPOCH;
    let since = values::relative(now, text);
    assert!(since.len() <= text.len().max(32));
    if let Ok(number) = text.parse() {
        is_valid = true;
        assert!(!values::number(number).is_empty());
    }
    is_valid || since != text
}

/// A response is rendered without control characters, or rejected.
pub(crate) fn answer(bytes: &[u8]) -> bool {
    let mut is_valid = false;
    if let Some(problem) = read::<Problem>(bytes) {
        is_valid = true;
        let problem = CliError::from(problem);
        assert_sanitized(&error::human(&problem, &Default::default()));
        assert!(error::problem(&problem, &Default::default()).is_object());
    }
    if let Some(trace) = read::<Trace>(bytes) {
        is_valid = true;
        for (width, wide) in [
            (Some(80), false),
            (None, false),
            (Some(200), true),
            (Some(1), false),
        ] {
            let drawn = waterfall::render(&trace, width, wide);
            assert_sanitized(&drawn);
            assert!(
                drawn.lines().count() > trace.messages.len(),
                "a message is missing"
            );
        }
    }
    is_valid |= list::<Agent>(bytes, &shapes::AGENT);
    is_valid |= list::<LogLine>(bytes, &shapes::LOG_LINE);
    is_valid |= list::<DeadLetter>(bytes, &shapes::DEAD_LETTER);
    is_valid |= list::<Operator>(bytes, &shapes::OPERATOR);
    is_valid |= list::<Tenant>(bytes, &shapes::TENANT);
    is_valid
}

fn list<T: DeserializeOwned + Serialize>(bytes: &[u8], shape: &Shape) -> bool {
    let Some(page) = read::<Page<T>>(bytes) else {
        return false;
    };
    let read = |item| document::value(&item).expect("plain data always becomes JSON");
    let items: Vec<Value> = page.items.into_iter().map(read).collect();
    let now = Timestamp::UNIX_EPOCH;
    for (width, wide) in [(None, true), (Some(80), false), (Some(1), false)] {
        assert_sanitized(&table::render(shape.columns, &items, wide, width, now));
    }
    for item in items {
        assert_sanitized(&details::render(shape.columns, &item, true, now));
        assert_sanitized(&details::render(shape.columns, &item, false, now));
        assert_sanitized(&shape.line(&item));
        assert!(document::yaml(&document::item(shape.kind, item)).is_ok());
    }
    true
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes).ok()
}

/// Asserts that a text has no control characters except for its colours.
fn assert_sanitized(text: &str) {
    let ours: String = text
        .split("\u{1b}[")
        .map(|part| {
            // A colour consists of digits, semicolons and `m`.
            let rest = part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
            rest.strip_prefix('m').unwrap_or(part)
        })
        .collect();
    let bad = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    assert!(!ours.contains(bad), "{:?}", strip_str(text).to_string());
}
