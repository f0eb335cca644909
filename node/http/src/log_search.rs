//! Log lines of several agents, in time order: a list and a live stream, with the same filters.

mod agents;
mod conditions;
mod stream;

use std::sync::Arc;

use axum::{Json, http::HeaderName, response::Response};
use caxton_api::{
    queries::{LogFollowQuery, LogSearchQuery},
    types::{LogLine, Page},
};
use caxton_store::history::select::{LineFilter, LinePosition, Part};

use self::{
    agents::{ReadableAgents, WantedAgents, no_agent},
    conditions::Conditions,
    stream::{Lines, StoredLines, shown_lines, stored_lines},
};
use super::{
    call::Call,
    entities::entity_id,
    page::{bad_cursor, limit, page, whole},
    problem::{Answer, Failure},
    streams::{self, StreamRights},
};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(crate) async fn search_logs(call: &Call) -> Answer<Json<Page<LogLine>>> {
    let (context, caller) = (&call.context, &call.caller);
    let query: LogSearchQuery = call.query()?;
    let limit = limit(query.limit)?;
    let cursor = query.cursor.as_deref();
    let after = cursor
        .map(|cursor| LinePosition::parse(cursor).ok_or_else(bad_cursor))
        .transpose()?;
    let wanted = WantedAgents::parse(query.tenant.as_deref(), query.agent.as_deref())?;
    let entity = entity_id(query.entity.as_deref())?;
    let permitted = wanted.permit(context, caller, entity).await?;
    let node = permitted.first().ok_or_else(no_agent)?;
    let readable = ReadableAgents {
        wanted,
        context: Arc::clone(context),
        caller: caller.clone(),
    };
    let conditions = Conditions {
        entity: query.entity,
        message: query.message,
        trace: query.trace,
        level: query.level,
        text: query.text,
        since: query.since,
    };
    let logs = Arc::clone(&node.logs);
    let tail = query.tail.filter(|_| after.is_none());
    // This reads the logs of all these agents, so it runs on a thread for blocking work.
    let read = move || -> Answer<Page<LogLine>> {
        let agents = readable.known();
        let filter = conditions.filter(&logs, &agents)?;
        let select = |part, most| {
            shown_lines(&logs, &agents, &filter, part, most, |line| {
                readable.shows(line)
            })
        };
        Ok(match tail {
            Some(tail) => {
                let most = usize::try_from(tail).unwrap_or(limit).min(limit);
                whole(select(Part::Last, most))
            }
            None => {
                let lines = select(Part::After(after), limit + 1);
                page(lines, limit, |line| LinePosition::of(line).to_string())
            }
        })
    };
    let found = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the logs was interrupted", &error))?;
    found.map(Json)
}

pub(crate) async fn follow_logs(call: &Call) -> Answer<Response> {
    let (context, caller) = (&call.context, &call.caller);
    let query: LogFollowQuery = call.query()?;
    let headers = call.headers();
    let wanted = WantedAgents::parse(query.tenant.as_deref(), query.agent.as_deref())?;
    let entity = entity_id(query.entity.as_deref())?;
    let permitted = wanted.permit(context, caller, entity).await?;
    let node = permitted.first().ok_or_else(no_agent)?;
    let conditions = Conditions {
        entity: query.entity,
        message: query.message,
        trace: query.trace,
        level: query.level,
        text: query.text,
        since: query.since,
    };
    let slot = context.stream_slot()?;
    // Clients return the id that they received; other values are ignored.
    let seen = headers
        .get(LAST_EVENT_ID)
        .and_then(|id| LinePosition::parse(id.to_str().ok()?));
    let logs = Arc::clone(&node.logs);
    // Subscribe before reading the stored lines: a line written in between is in both, and sent once.
    let coming = logs.follow_all();
    let readable = Arc::new(ReadableAgents {
        wanted,
        context: Arc::clone(context),
        caller: caller.clone(),
    });
    let of_agents = Arc::clone(&readable);
    let read = move || -> Answer<(LineFilter, StoredLines)> {
        let agents = of_agents.known();
        let filter = conditions.filter(&logs, &agents)?;
        let stored = stored_lines(&logs, &agents, &filter, seen, query.tail, |line| {
            of_agents.shows(line)
        });
        Ok((filter, stored))
    };
    let (filter, stored) = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the logs was interrupted", &error))??;
    let stop = node.stop.clone();
    let rights = permitted
        .iter()
        .map(|node| node.requested().clone())
        .collect();
    let rights = StreamRights {
        context: Arc::clone(context),
        caller: caller.clone(),
        rights,
    };
    let source = Lines::new(stored, coming, readable, filter);
    Ok(streams::answer(source, rights, stop, slot))
}
