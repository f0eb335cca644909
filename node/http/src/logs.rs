//! The log of an agent or entity on its node: stored lines, and a live stream. `log_search` covers all nodes.

use std::{collections::VecDeque, sync::Arc};

use axum::{Json, http::HeaderName, response::Response};
use caxton_actors::gateway::Home;
use caxton_api::{
    queries::{LogQuery, LogStreamQuery},
    types::{LogLine, Page},
};
use caxton_capabilities::{Address, PolicyAction, ResourceId};
use caxton_store::history::logs::Seen;
use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::{
    agents::agent_record,
    call::Call,
    extract::Caller,
    page::{limit, number, page},
    permit::HandlerContext,
    problem::Answer,
    streams::{Next, Source},
};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Whether a caller who may read the log of an agent or entity sees this line of the agent's log.
///
/// SECURITY: entities share that log, and a policy can permit or deny single ones.
pub(super) fn is_visible(
    context: &HandlerContext,
    caller: &Caller,
    permitted: &Address,
    line: &LogLine,
) -> bool {
    match (&permitted.entity, line.entity.as_deref()) {
        (Some(only), id) => id == Some(only.as_str()),
        (None, None) => true,
        (None, Some(id)) => id.parse().is_ok_and(|id| {
            let resource = ResourceId::Agent(permitted.with_entity(id));
            context.may_on(caller, PolicyAction::Logs, resource)
        }),
    }
}

type Visibility = Box<dyn Fn(&LogLine) -> bool + Send + Sync>;

fn visibility(call: &Call, address: Address) -> Visibility {
    let (context, caller) = (Arc::clone(&call.context), call.caller.clone());
    Box::new(move |line| is_visible(&context, &caller, &address, line))
}

/// The last `most` lines that are visible.
fn last(lines: Vec<LogLine>, is_visible: &Visibility, most: usize) -> Vec<LogLine> {
    let mut lines = Vec::from_iter(lines.into_iter().rev().filter(is_visible).take(most));
    lines.reverse();
    lines
}

pub(crate) async fn list_log(call: &Call) -> Answer<Json<Page<LogLine>>> {
    let address = call.agent_or_entity()?;
    let query: LogQuery = call.query()?;
    let limit = limit(query.limit)?;
    let after = query.cursor.as_deref().map(number).transpose()?;
    let node = call.node()?;
    let agent = agent_record(node, &address).await?.agent_id();
    let behind = after.filter(|after| node.logs.has_reached(agent, *after));
    let (all, is_visible) = (
        node.logs.tail(agent, behind, usize::MAX),
        visibility(call, address),
    );
    let lines = if after.is_none() && query.tail.is_some() {
        last(all, &is_visible, lines(query.tail))
    } else {
        all.into_iter().filter(is_visible).take(limit + 1).collect()
    };
    Ok(Json(page(lines, limit, |line| line.sequence.to_string())))
}

pub(crate) async fn stream_log(call: &Call) -> Answer<Response> {
    let address = call.agent_or_entity()?;
    let query: LogStreamQuery = call.query()?;
    let headers = call.headers();
    let node = call.node()?;
    let agent = agent_record(node, &address).await?.agent_id();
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
    let is_visible = visibility(call, address.clone());
    let kept = last(node.logs.tail(agent, behind, usize::MAX), &is_visible, most);
    let source = Lines {
        kept: kept.into(),
        is_visible,
        coming,
        last: behind.unwrap_or(0),
        home: (node.tree.gateway.routes().get(&address)).map(|port| Arc::clone(&port.home)),
    };
    call.stream(source)
}

/// How many of the last lines to send; all stored ones by default.
fn lines(tail: Option<u32>) -> usize {
    tail.and_then(|tail| usize::try_from(tail).ok())
        .unwrap_or(usize::MAX)
}

struct Lines {
    kept: VecDeque<LogLine>,
    is_visible: Visibility,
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
                Ok(line) if line.sequence > self.last && (self.is_visible)(&line) => {
                    self.last = line.sequence;
                    return Next::Item(line.sequence, line);
                }
                Ok(_sent_or_hidden) => {}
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
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "info",
            "between",
        );
        Lines {
            kept: logs.tail(agent, None, 10).into(),
            coming,
            last: 0,
            home: None,
            is_visible: Box::new(|_| true),
        }
    }

    #[tokio::test]
    async fn a_line_written_while_a_stream_opens_is_sent_once() {
        let (logs, agent) = (Logs::default(), AgentId::from_uuid(Uuid::from_u128(1)));
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "info",
            "before",
        );
        let mut lines = following(&logs, agent);
        logs.write(
            &"acme".parse().unwrap(),
            agent,
            None,
            String::new(),
            "info",
            "after",
        );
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
            is_visible: Box::new(|_| true),
        };
        for _ in 0..1_000 {
            logs.write(
                &"acme".parse().unwrap(),
                agent,
                None,
                String::new(),
                "info",
                "x",
            );
        }
        assert!(matches!(lines.next().await, Next::Lagged(lost) if lost > 0));
        let mut lines = Lines {
            kept: VecDeque::new(),
            coming: logs.follow(agent),
            last: 0,
            home: None,
            is_visible: Box::new(|_| true),
        };
        logs.forget(agent);
        assert!(matches!(lines.next().await, Next::End));
    }
}
