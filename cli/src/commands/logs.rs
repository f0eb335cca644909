//! `caxton agent logs`: shows the log of an agent, or searches those of several; `-f` follows.

use caxton_api::{
    paths,
    types::{Agent, LogLine},
};
use jiff::Timestamp;
use reqwest::Method;

use super::{App, agent_or_entity, entity, suggest_agent};
use crate::{
    args::Logs,
    client::{Client, Request, sse::Events},
    error::CliError,
    exit::Exit,
    explain,
    render::{Format, Shape, Terminal, document, shapes, table},
    values::sanitize,
};

/// Maximum number of last lines of several agents that a node returns.
const TAIL_MAX: u64 = 1_000;
/// Characters of a message id that are unique on a node: prefix, time and counter.
const SHORT_ID_CHARS: usize = 18;

pub(super) async fn run(app: &App, args: Logs) -> Result<Exit, CliError> {
    let client = app.client()?;
    let is_search = is_search(&args) || can_move(&client, &args).await;
    let request = request(&client, &args, is_search, Timestamp::now())?;
    let is_named = args.agents.len() != 1;
    if args.follow {
        let events = match client.stream(request).await {
            Err(error) => return Err(suggested(&client, &args, error).await),
            Ok(events) => events,
        };
        let human = |one: &LogLine, wide| line(one, wide, is_named);
        return follow::<LogLine>(&app.terminal, events, &shapes::LOG_LINE, human).await;
    }
    let limit = args
        .tail
        .filter(|tail| *tail <= TAIL_MAX || !is_search)
        .and_then(|tail| usize::try_from(tail).ok())
        .unwrap_or(usize::MAX);
    let mut lines: Vec<LogLine> = match client.list(request, limit).await {
        Err(error) => return Err(suggested(&client, &args, error).await),
        Ok(lines) => lines,
    };
    if let Some(tail) = args.tail.and_then(|tail| usize::try_from(tail).ok()) {
        lines.drain(..lines.len().saturating_sub(tail));
    }
    if app.terminal.format.is_human() {
        let wide = app.terminal.format == Format::Wide;
        let text: String = lines
            .iter()
            .map(|one| line(one, wide, is_named) + "\n")
            .collect();
        app.terminal.write(&text)?;
        app.terminal.end_list()?;
    } else {
        app.terminal.list(&shapes::LOG_LINE, &lines)?;
    }
    Ok(Exit::Ok)
}

/// Whether the lines of several agents are searched, and not the log of one agent shown.
fn is_search(args: &Logs) -> bool {
    args.agents.len() != 1
        || args.since.is_some()
        || [&args.message, &args.trace, &args.level, &args.grep]
            .iter()
            .any(|filter| filter.is_some())
}

/// Whether the named agent may be in a partition. Its lines are then on each node that has run it or its entities.
async fn can_move(client: &Client, args: &Logs) -> bool {
    let named = args.agents.first();
    let Some(Ok(agent)) = named.map(|name| agent_or_entity(&client.target().tenant, name)) else {
        return false;
    };
    // Who may read only an entity cannot find out.
    if agent.entity.is_some() {
        return true;
    }
    let path = paths::fill(paths::AGENT, &[agent.tenant.as_str(), agent.agent.as_str()]);
    match client.call::<Agent>(Request::get(path)).await {
        Ok(agent) => agent.partition.is_some(),
        Err(error) => error.exit == Exit::Denied,
    }
}

fn request(
    client: &Client,
    args: &Logs,
    is_search: bool,
    now: Timestamp,
) -> Result<Request, CliError> {
    let home = &client.target().tenant;

    if let ([only], false) = (args.agents.as_slice(), is_search) {
        let path = if args.follow {
            paths::AGENT_LOGS_STREAM
        } else {
            paths::AGENT_LOGS
        };
        return Ok(entity::request(client, Method::GET, only, path)?.query_if("tail", args.tail));
    }
    let request = Request::get(if args.follow {
        paths::LOGS_STREAM
    } else {
        paths::LOGS
    });
    let (agents, entity) = entity::filter(home, &args.agents)?;
    let request = if agents.is_empty() {
        request.query("tenant", home)
    } else {
        request
            .query("agent", agents.join(","))
            .query_if("entity", entity)
    };
    let since = args.since.map(|ago| {
        // A time before the first possible one includes every line.
        let since = now.checked_sub(ago).unwrap_or(Timestamp::UNIX_EPOCH);
        format!("{:.6}", since.max(Timestamp::UNIX_EPOCH))
    });
    Ok(request
        .query_if("message", args.message.as_ref())
        .query_if("trace", args.trace.as_ref())
        .query_if("level", args.level.as_ref())
        .query_if("text", args.grep.as_ref())
        .query_if("since", since)
        .query_if("tail", args.tail.filter(|tail| *tail <= TAIL_MAX)))
}

/// Adds the most similar name if the only named agent was not found.
async fn suggested(client: &Client, args: &Logs, error: CliError) -> CliError {
    match args.agents.as_slice() {
        [only] => suggest_agent(client, only, error).await,
        _ => error,
    }
}

/// A line for people. With `is_named` it starts with the agent; a wide one has the start of the message's id.
fn line(line: &LogLine, wide: bool, is_named: bool) -> String {
    // The padding is not coloured, so that `state` recognizes the level.
    let pad = " ".repeat(5_usize.saturating_sub(line.level.len()));
    let level = format!("{}{pad}", table::state(&sanitize(&line.level, false)));
    let mut parts = vec![time_of_day(&line.at, wide), level];
    if wide {
        parts.insert(0, format!("{:>6}", line.sequence));
        let id = line.message.as_deref().unwrap_or("-");
        let short: String = sanitize(id, false).chars().take(SHORT_ID_CHARS).collect();
        parts.push(format!("{short:<SHORT_ID_CHARS$}"));
    }
    if is_named {
        let agent = line.agent.as_deref().unwrap_or("-");
        let short = agent.strip_prefix("default/").unwrap_or(agent);
        parts.push(format!("{:<12}", sanitize(short, false)));
    }
    parts.extend(
        line.entity
            .iter()
            .map(|id| format!("[{}]", sanitize(id, false))),
    );
    parts.push(sanitize(&line.text, false));
    parts.join("  ")
}

/// The time of day, or the full timestamp in wide lines.
pub(super) fn time_of_day(at: &str, wide: bool) -> String {
    let time = at
        .split_once('T')
        .map(|(_, time)| time.trim_end_matches('Z'));
    match time {
        Some(time) if !wide => sanitize(time, false).chars().take(12).collect(),
        _ => sanitize(at, false),
    }
}

/// Prints events until the node or the user ends the stream.
pub(super) async fn follow<T: serde::de::DeserializeOwned + serde::Serialize>(
    terminal: &Terminal,
    mut events: Events,
    shape: &Shape,
    human: impl Fn(&T, bool) -> String,
) -> Result<Exit, CliError> {
    while let Some(event) = events.next().await? {
        event.refuse_lagged()?;
        let item: T = match serde_json::from_str(&event.data) {
            Ok(item) => item,
            // An unknown event of a newer node.
            Err(_unknown) => continue,
        };
        let text = match terminal.format {
            Format::Table => human(&item, false),
            Format::Wide => human(&item, true),
            Format::Json | Format::Ndjson => {
                document::item(shape.kind, document::value(&item)?).to_string()
            }
            Format::Yaml => {
                let document = document::item(shape.kind, document::value(&item)?);
                format!("---\n{}", document::yaml(&document)?.trim_end())
            }
            Format::Name => shape.line(&document::value(&item)?),
        };
        terminal.line(&text)?;
    }
    Err(CliError::new(
        &explain::STREAM_ENDED,
        Exit::Failed,
        "the node closed the stream",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> LogLine {
        LogLine {
            sequence: 7,
            at: "2026-11-21T12:00:01.234567Z".into(),
            level: "warn".into(),
            text: "two\nlines \u{1b}[31m".into(),
            message: Some("msg_01m7zhkdz7e00vd0m8y8dws32j".into()),
            trace: Some("0af7651916cd43dd8448eb211c80319c".into()),
            agent: Some("default/ping".into()),
            entity: None,
        }
    }

    fn plain(wide: bool, is_named: bool) -> String {
        let line = line(&example(), wide, is_named);
        anstream::adapter::strip_str(&line).to_string()
    }

    #[test]
    fn log_lines_are_escaped_to_a_single_line() {
        assert_eq!(
            plain(false, false),
            "12:00:01.234  warn   two\\nlines \\u{1b}[31m"
        );
    }

    #[test]
    fn lines_of_several_agents_name_them_and_wide_ones_the_message() {
        assert_eq!(
            plain(false, true),
            "12:00:01.234  warn   ping          two\\nlines \\u{1b}[31m"
        );
        assert_eq!(
            plain(true, false),
            "     7  2026-11-21T12:00:01.234567Z  warn   msg_01m7zhkdz7e00v  two\\nlines \\u{1b}[31m"
        );
    }

    fn args(words: &[&str]) -> Logs {
        #[derive(clap::Parser)]
        struct Command {
            #[command(flatten)]
            logs: Logs,
        }
        let words = std::iter::once(&"logs").chain(words);
        <Command as clap::Parser>::try_parse_from(words)
            .unwrap()
            .logs
    }

    #[test]
    fn only_the_plain_log_of_one_agent_is_not_a_search() {
        for plain in [&["ping"][..], &["ping", "-f", "--tail", "9"]] {
            assert!(!is_search(&args(plain)), "{plain:?}");
        }
        for search in [
            &["ping", "pong"][..],
            &[],
            &["ping", "--since", "10m"],
            &["ping", "--message", "msg_0"],
            &["ping", "--trace", "0af7"],
            &["ping", "--level", "warn"],
            &["ping", "--grep", "x"],
        ] {
            assert!(is_search(&args(search)), "{search:?}");
        }
    }
}
