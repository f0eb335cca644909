//! An agent's log: stored lines, and a live stream.

use std::{collections::VecDeque, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, HeaderName},
    response::Response,
};
use caxton_actors::gateway::Home;
use caxton_api::{
    paths,
    types::{LogLine, Page},
};
use caxton_capabilities::PolicyAction;
use caxton_store::history::logs::Seen;
use serde::Deserialize;
use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::{
    agents::agent_record,
    extract::{AgentPath, Caller, QueryParams},
    page::{limit, number, page},
    permit::Shared,
    problem::Answer,
    streams::{self, Next, Source, StreamRights},
};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The part of the log to read.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LogQuery {
    /// Start with this many of the last lines; absent: with all stored lines.
    tail: Option<u32>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// `next` of the previous page.
    cursor: Option<String>,
}

/// Lists the stored lines of an agent's log, oldest first.
#[utoipa::path(get, path = paths::AGENT_LOGS, tag = "logs",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), LogQuery),
    responses((status = 200, description = "A page of lines", body = Page<LogLine>)))]
pub(super) async fn list_log(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<LogQuery>,
) -> Answer<Json<Page<LogLine>>> {
    let limit = limit(query.limit)?;
    let after = query.cursor.as_deref().map(number).transpose()?;
    let node = plane.agent(&caller, PolicyAction::Logs, &address).await?;
    let agent = agent_record(&node, &address).await?.id;
    let lines = match after {
        Some(after) => {
            let behind = node.logs.behind(agent, &after.into());
            node.logs.tail(agent, behind.or(Some(0)), limit + 1)
        }
        None => node.logs.tail(agent, None, lines(query.tail)),
    };
    Ok(Json(page(lines, limit, |line| line.sequence.to_string())))
}

/// Stored lines to send before new ones.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LogStreamQuery {
    /// Start with this many of the last lines; absent: with all stored lines.
    tail: Option<u32>,
}

/// Streams an agent's log: stored lines first, then new ones.
///
/// Events are named `log`, and their ids start with the sequence number of the line. With `Last-Event-ID` the stream
/// continues after that line; if the agent was created again in the meantime, it starts with the first line of the
/// new agent. A client that falls behind by 256 lines gets a last event `lagged`.
#[utoipa::path(get, path = paths::AGENT_LOGS_STREAM, tag = "logs",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), LogStreamQuery,
        ("Last-Event-ID" = Option<String>, Header, description = "Id of the last event that the client received")),
    responses((status = 200, description = "Server-sent events with a log line as data", body = LogLine, content_type = "text/event-stream")))]
pub(super) async fn stream_log(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<LogStreamQuery>,
    headers: HeaderMap,
) -> Answer<Response> {
    let node = plane.agent(&caller, PolicyAction::Logs, &address).await?;
    let agent = agent_record(&node, &address).await?.id;
    let slot = plane.stream_slot()?;
    // Clients return the id that they received (HTML standard, server-sent events); other values are ignored.
    let seen = headers
        .get(LAST_EVENT_ID)
        .and_then(|id| Seen::parse(id.to_str().ok()?));
    // Subscribe before reading the stored lines: a line written in between is in both, and sent once.
    let coming = node.logs.follow(agent);
    let behind = seen.as_ref().and_then(|seen| node.logs.behind(agent, seen));
    let most = match seen {
        Some(_) => usize::MAX,
        None => lines(query.tail),
    };
    let kept = node.logs.tail(agent, behind, most);
    let source = Lines {
        kept: kept.into(),
        coming,
        last: behind.unwrap_or(0),
        home: (node.tree.gateway.routes().get(&address)).map(|port| Arc::clone(&port.home)),
    };
    let rights = StreamRights {
        plane: Arc::clone(&plane),
        rights: vec![node.requested().clone()],
        caller,
    };
    Ok(streams::answer(source, rights, node.stop.clone(), slot))
}

/// How many of the last lines to send; all stored ones by default.
fn lines(tail: Option<u32>) -> usize {
    tail.and_then(|tail| usize::try_from(tail).ok())
        .unwrap_or(usize::MAX)
}

struct Lines {
    kept: VecDeque<LogLine>,
    coming: Receiver<LogLine>,
    last: u64,
    /// When it ends, another node runs the agent and has its next lines.
    home: Option<Arc<Home>>,
}

impl Source for Lines {
    type Item = LogLine;
    const EVENT: &'static str = "log";

    fn id(_number: u64, line: &LogLine) -> String {
        Seen::of(line)
    }

    async fn next(&mut self) -> Next<LogLine> {
        if let Some(line) = self.kept.pop_front() {
            self.last = line.sequence;
            return Next::Item(line.sequence, line);
        }
        loop {
            let moved = async {
                match &self.home {
                    Some(home) => home.closed().await,
                    None => std::future::pending().await,
                }
            };
            let received = tokio::select! {
                biased;
                received = self.coming.recv() => received,
                () = moved => return Next::End,
            };
            match received {
                Ok(line) if line.sequence > self.last => {
                    self.last = line.sequence;
                    return Next::Item(line.sequence, line);
                }
                Ok(_sent_already) => {}
                Err(RecvError::Lagged(lost)) => return Next::Lagged(lost),
                Err(RecvError::Closed) => return Next::End,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use caxton_capabilities::AgentId;
    use caxton_store::history::logs::Logs;
    use uuid::Uuid;

    fn following(logs: &Logs, agent: AgentId) -> Lines {
        let coming = logs.follow(agent);
        logs.write(agent, None, String::new(), "info", "between");
        Lines {
            kept: logs.tail(agent, None, 10).into(),
            coming,
            last: 0,
            home: None,
        }
    }

    #[tokio::test]
    async fn a_line_written_while_a_stream_opens_is_sent_once() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        logs.write(agent, None, String::new(), "info", "before");
        let mut lines = following(&logs, agent);
        logs.write(agent, None, String::new(), "info", "after");
        let mut texts = Vec::new();
        for _ in 0..3 {
            let Next::Item(id, line) = lines.next().await else {
                panic!()
            };
            assert_eq!(id, line.sequence);
            texts.push(line.text);
        }
        assert_eq!(texts, ["before", "between", "after"]);
    }

    #[tokio::test]
    async fn log_streams_report_lag_and_end_with_the_agent() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        let mut lines = Lines {
            kept: VecDeque::new(),
            coming: logs.follow(agent),
            last: 0,
            home: None,
        };
        for _ in 0..1_000 {
            logs.write(agent, None, String::new(), "info", "x");
        }
        assert!(matches!(lines.next().await, Next::Lagged(lost) if lost > 0));
        let mut lines = Lines {
            kept: VecDeque::new(),
            coming: logs.follow(agent),
            last: 0,
            home: None,
        };
        logs.forget(agent);
        assert!(matches!(lines.next().await, Next::End));
    }
}
