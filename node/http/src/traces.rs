//! Traces: what happened to a message, and what it caused. `trace_view` makes them from hops.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use axum::{Json, extract::State};
use caxton_actors::envelope::{Hop, Step};
use caxton_api::{
    paths,
    types::{Page, Problem, Trace, TraceSummary},
};
use caxton_capabilities::{Address, MessageId, PolicyAction, ResourceId, TraceId};
use caxton_store::history::traces::{Find, TraceRing};
use serde::Deserialize;

use super::{
    agents::agent_record,
    extract::{Caller, QueryParams, TraceParam, shown},
    new_message::{receiver, utc_time},
    page::{bad_cursor, limit, number, page},
    permit::{HandlerContext, Permitted, RequestedAction, Shared},
    problem::{Answer, Failure},
    trace_view::{add_contents, concerns, fold, hide_faults, parties, summary},
};

/// Most agents of a trace whose contents are shown: each is an event in the audit log.
const CONTENT_AGENTS_MAX: usize = 64;

/// Filter for traces.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TracesQuery {
    /// Only traces with a message from or to this agent.
    agent: Option<String>,
    /// Only traces with a message of a conversation whose id begins with this text.
    conversation: Option<String>,
    /// Only traces with a message that was `handled`, `answered`, `refused` or `dead-lettered`, or with an attempt that `failed`.
    state: Option<String>,
    /// Only traces with a message that a rule has permitted whose name contains this text.
    rule: Option<String>,
    /// Only traces whose part on a node took longer.
    #[param(maximum = 9007199254740991_u64)]
    slower_than_us: Option<u64>,
    /// Only traces that started at or after this time.
    since: Option<String>,
    /// Only traces that started at or before this time.
    until: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// `next` of the previous page.
    cursor: Option<String>,
}

/// What a trace of a search must have.
#[derive(Debug, Default, PartialEq, Eq)]
struct Conditions {
    conversation: Option<String>,
    state: Option<String>,
    rule: Option<String>,
    slower_than_us: Option<u64>,
    since_us: Option<u64>,
    until_us: Option<u64>,
}

impl Conditions {
    fn parse(query: &TracesQuery) -> Answer<Self> {
        const STATES: [&str; 5] = ["handled", "answered", "refused", "failed", "dead-lettered"];
        if let Some(other) = query
            .state
            .as_deref()
            .filter(|state| !STATES.contains(state))
        {
            return Err(Failure::invalid(format!(
                "unknown state `{}`; expected one of {}",
                shown(other),
                STATES.join(", ")
            )));
        }
        if query
            .slower_than_us
            .is_some_and(|us| us > caxton_api::whole::MAX)
        {
            return Err(Failure::invalid("`slower_than_us` is too large"));
        }
        let time = |name, text: Option<&str>| {
            let parse = |text| {
                utc_time(name, text).map(|time| u64::try_from(time.as_microsecond()).unwrap_or(0))
            };
            text.map(parse).transpose()
        };
        Ok(Self {
            conversation: query.conversation.clone(),
            state: query.state.clone(),
            rule: query.rule.clone(),
            slower_than_us: query.slower_than_us,
            since_us: time("since", query.since.as_deref())?,
            until_us: time("until", query.until.as_deref())?,
        })
    }

    fn hold(&self, hops: &[Hop]) -> bool {
        let [start, end] = [hops.first(), hops.last()].map(|hop| hop.map_or(0, |hop| hop.at_us));
        let has_rule = |part: &String| {
            hops.iter().any(|hop| matches!(&hop.step, Step::Accepted { rule, .. } if rule.contains(part.as_str())))
        };
        let has_conversation = |start: &String| {
            hops.iter().any(|hop| matches!(&hop.step, Step::Accepted { conversation, .. } if conversation.to_string().starts_with(start)))
        };
        (self.since_us.unwrap_or(0)..=self.until_us.unwrap_or(u64::MAX)).contains(&start)
            && self
                .slower_than_us
                .is_none_or(|least| end.saturating_sub(start) > least)
            && self
                .state
                .as_ref()
                .is_none_or(|state| hops.iter().any(|hop| hop.step.as_str() == state))
            && self.rule.as_ref().is_none_or(has_rule)
            && self.conversation.as_ref().is_none_or(has_conversation)
    }
}

/// What to show of a trace.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TraceQuery {
    /// Add the contents of messages, as far as the node keeps them and the caller may read them.
    content: Option<bool>,
}

/// Lists recent traces, newest first.
///
/// Traces are kept in a buffer of limited size, which drops the oldest.
#[utoipa::path(get, path = paths::TRACES, tag = "traces", params(TracesQuery),
    responses((status = 200, description = "A page of traces", body = Page<TraceSummary>)))]
pub(super) async fn list_traces(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<TracesQuery>,
) -> Answer<Json<Page<TraceSummary>>> {
    let limit = limit(query.limit)?;
    let agent = query.agent.as_deref().map(receiver).transpose()?;
    let after = query
        .cursor
        .as_deref()
        .map(TraceCursor::parse)
        .transpose()?;
    let conditions = Conditions::parse(&query)?;
    let node = match &agent {
        Some(agent) => plane.agent(&caller, PolicyAction::Trace, agent).await?,
        None => plane.read_node(&caller).await?,
    };
    let known = match (&agent, &after) {
        (None, None) if conditions == Conditions::default() => limit + 1,
        _ => usize::MAX,
    };
    let read = move |traces: &TraceRing| {
        let mut found: Vec<(TraceCursor, TraceSummary)> = Vec::new();
        for trace in traces.recent(known) {
            let (hops, _) = traces.hops(trace);
            let Some(position) = hops.first().map(|first| TraceCursor {
                at_us: first.at_us,
                trace,
            }) else {
                continue;
            };
            if after.as_ref().is_some_and(|after| position >= *after) {
                continue;
            }
            if agent.as_ref().is_some_and(|agent| !concerns(&hops, agent))
                || !conditions.hold(&hops)
            {
                continue;
            }
            found.extend(summary(trace, &hops).map(|summary| (position, summary)));
            if found.len() > limit {
                break;
            }
        }
        found
    };
    let found = search(&node.traces, read).await?;
    let Page { items, next, .. } = page(found, limit, |(position, _)| position.to_string());
    Ok(Json(Page {
        items: items.into_iter().map(|(_, summary)| summary).collect(),
        next,
        ..Page::default()
    }))
}

/// Searches the traces on a thread for blocking work, because this reads all hops that the node keeps.
async fn search<T: Send + 'static>(
    traces: &Arc<TraceRing>,
    read: impl FnOnce(&TraceRing) -> T + Send + 'static,
) -> Answer<T> {
    let traces = Arc::clone(traces);
    tokio::task::spawn_blocking(move || read(&traces))
        .await
        .map_err(|error| Failure::internal("reading the traces was interrupted", &error))
}

/// Finds a trace by an id or its start.
async fn find(traces: &Arc<TraceRing>, id: &str) -> Answer<Find> {
    let id = id.to_owned();
    search(traces, move |traces| traces.find(&id)).await
}

/// Shows a trace, by the id of the trace, of a message or of a conversation, or by a unique prefix.
#[utoipa::path(get, path = paths::TRACE, tag = "traces",
    params(("id" = String, Path, description = "32 hexadecimal digits, `msg_…` or `cnv_…`, or a unique prefix"), TraceQuery),
    responses((status = 200, description = "The trace", body = Trace),
        (status = 422, description = "Several traces have this prefix", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn get_trace(
    State(plane): Shared,
    caller: Caller,
    TraceParam(id): TraceParam,
    QueryParams(query): QueryParams<TraceQuery>,
) -> Answer<Json<Trace>> {
    let VisibleTrace {
        node,
        trace,
        hops,
        truncated,
    } = visible(&plane, &caller, &id).await?;
    let name = node.about.name.as_str();
    let mut folded = fold(name, trace, &hops, truncated).ok_or_else(|| unknown(&id))?;
    if query.content == Some(true) {
        let readable = readable_contents(&plane, &caller, &hops).await?;
        add_contents(&mut folded, &hops, &readable);
    }
    Ok(Json(folded))
}

/// A trace with the hops that the caller may see.
struct VisibleTrace<'a> {
    node: Permitted<'a>,
    trace: TraceId,
    hops: Vec<Hop>,
    truncated: bool,
}

/// Finds a trace: of all tenants for callers who may read the node, otherwise only with the messages from or to agents
/// that the caller may trace.
async fn visible<'a>(
    plane: &'a HandlerContext,
    caller: &Caller,
    id: &str,
) -> Answer<VisibleTrace<'a>> {
    let everything = RequestedAction::new(PolicyAction::Read, ResourceId::Node(None));
    if !plane.may(caller, &everything)
        && let Some(found) = visible_part(plane, caller, id).await?
    {
        return Ok(found);
    }
    let node = plane.read_node(caller).await?;
    match find(&node.traces, id).await? {
        Find::One(trace) => {
            let (hops, truncated) = node.traces.hops(trace);
            Ok(VisibleTrace {
                node,
                trace,
                hops,
                truncated,
            })
        }
        Find::None => Err(unknown(id)),
        Find::Many(fits) => {
            let detail = format!("`{}` is the prefix of several ids", shown(id));
            Err(Failure::invalid(detail).findings(fits))
        }
    }
}

/// The messages of a trace from or to agents that the caller may trace; none if there are none, or if several traces
/// match, whose ids could be those of other tenants.
async fn visible_part<'a>(
    plane: &'a HandlerContext,
    caller: &Caller,
    id: &str,
) -> Answer<Option<VisibleTrace<'a>>> {
    let traces = Arc::clone(&plane.seen(caller).traces);
    let Find::One(trace) = find(&traces, id).await? else {
        return Ok(None);
    };
    let (mut hops, truncated) = traces.hops(trace);
    let parties = parties(&hops);
    let agents = permitted_agents(plane, caller, PolicyAction::Trace, &parties);
    let Some(agent) = agents.first() else {
        return Ok(None);
    };
    let node = plane.agent(caller, PolicyAction::Trace, agent).await?;
    let own = messages_of(&parties, &agents);
    hops.retain(|hop| own.contains(&hop.message));
    // SECURITY: the caller may trace the sender of a message, but not its receiver in another tenant.
    hide_faults(&mut hops, &agents);
    Ok(Some(VisibleTrace {
        node,
        trace,
        hops,
        truncated,
    }))
}

/// The messages whose contents the caller may read, because they may read those of the sender or the receiver. Each
/// agent is an event in the audit log.
async fn readable_contents(
    plane: &HandlerContext,
    caller: &Caller,
    hops: &[Hop],
) -> Answer<HashSet<MessageId>> {
    let parties = parties(hops);
    let action = PolicyAction::ContentRead;
    let mut agents = permitted_agents(plane, caller, action, &parties);
    if agents.is_empty() {
        // The decision about any of them is the refusal.
        agents.extend(parties.values().flatten().min().cloned());
    }
    let mut readable = HashSet::new();
    for agent in agents.into_iter().take(CONTENT_AGENTS_MAX) {
        let node = plane.agent(caller, action, &agent).await?;
        // SECURITY: who deploys an agent under the name of a removed one owns only the new one's messages.
        let since_us = match agent_record(&node, &agent).await {
            Ok(record) if record.owner == caller.principal => {
                record.created_ms.saturating_mul(1_000)
            }
            Ok(_) | Err(_) => 0,
        };
        let mut own = messages_of(&parties, &BTreeSet::from([agent]));
        for hop in hops.iter().filter(|hop| hop.at_us < since_us) {
            own.remove(&hop.message);
        }
        readable.extend(own);
    }
    Ok(readable)
}

/// The agents to which the caller may do `action`.
fn permitted_agents(
    plane: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    parties: &HashMap<MessageId, Vec<Address>>,
) -> BTreeSet<Address> {
    let mut agents: BTreeSet<Address> = parties.values().flatten().cloned().collect();
    agents.retain(|agent| {
        let resource = plane.resource(ResourceId::Agent(agent.clone()));
        plane.may(caller, &RequestedAction { action, resource })
    });
    agents
}

/// The messages from or to one of `agents`.
fn messages_of(
    parties: &HashMap<MessageId, Vec<Address>>,
    agents: &BTreeSet<Address>,
) -> HashSet<MessageId> {
    let own = parties
        .iter()
        .filter(|(_, of)| of.iter().any(|agent| agents.contains(agent)));
    own.map(|(message, _)| *message).collect()
}

fn unknown(id: &str) -> Failure {
    let detail = format!(
        "unknown trace `{}`; the node drops the oldest traces",
        shown(id)
    );
    Failure::not_found(detail)
}

/// A position in the list of traces, which is sorted from newest to oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TraceCursor {
    at_us: u64,
    trace: TraceId,
}

impl TraceCursor {
    pub(super) fn parse(text: &str) -> Answer<Self> {
        let (at_us, trace) = text.split_once('-').ok_or_else(bad_cursor)?;
        let at_us = number(at_us)?;
        let trace = trace.parse().map_err(|_error| bad_cursor())?;
        Ok(Self { at_us, trace })
    }
}

impl std::fmt::Display for TraceCursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.at_us, self.trace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_cursors_round_trip() {
        let position = TraceCursor {
            at_us: 1_700_000_000_000_000,
            trace: TraceId::from_u128(9).unwrap(),
        };
        assert_eq!(TraceCursor::parse(&position.to_string()).unwrap(), position);
        assert!(TraceCursor::parse("x").is_err() && TraceCursor::parse("1-2").is_err());
    }
}
