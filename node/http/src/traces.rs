//! One trace: what happened to a message, and what it caused. `trace_view` makes it from hops.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use axum::Json;
use caxton_actors::envelope::Hop;
use caxton_api::{queries::TraceQuery, types::Trace};
use caxton_capabilities::{Address, MessageId, PolicyAction, Reason, ResourceId, TraceId};
use caxton_store::history::traces::{Find, TraceRing};

use super::{
    agents::agent_record,
    call::Call,
    extract::{Caller, TraceParam, shown},
    permit::{HandlerContext, Permitted, RequestedAction},
    problem::{Answer, Failure},
    trace_view::{add_contents, fold, hide_faults, messages_of, parties},
};

/// Most agents of a trace whose contents are shown: each is an event in the audit log.
const CONTENT_AGENTS_MAX: usize = 64;

/// Searches the traces on a thread for blocking work, because this reads all hops that the node keeps.
pub(super) async fn search<T: Send + 'static>(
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

pub(crate) async fn get_trace(call: &Call) -> Answer<Json<Trace>> {
    let (context, caller) = (&call.context, &call.caller);
    let found = call.extension::<TraceParam>();
    let id = found
        .map_or(call.text("id"), |TraceParam(id)| id)
        .to_owned();
    let query: TraceQuery = call.query()?;
    let VisibleTrace {
        node,
        trace,
        hops,
        truncated,
        has_hidden,
    } = visible(context, caller, &id).await?;
    let name = node.about.name.as_str();
    let mut folded = fold(name, trace, &hops, truncated).ok_or_else(|| unknown(&id))?;
    folded.has_hidden = has_hidden;
    if query.content == Some(true) {
        let readable = readable_contents(context, caller, &hops).await?;
        add_contents(&mut folded, &hops, &readable);
    }
    Ok(Json(folded))
}

/// A trace with the hops that the caller may see.
struct VisibleTrace {
    node: Permitted,
    trace: TraceId,
    hops: Vec<Hop>,
    truncated: bool,
    has_hidden: bool,
}

/// Finds a trace: of all tenants for callers who may read the node, otherwise only with the messages from or to agents
/// that the caller may trace.
async fn visible(context: &HandlerContext, caller: &Caller, id: &str) -> Answer<VisibleTrace> {
    let everything = RequestedAction::new(PolicyAction::Read, ResourceId::Node(None));
    if !context.may(caller, &everything)
        && let Some(found) = visible_part(context, caller, id).await?
    {
        return Ok(found);
    }
    let node = context.read_node(caller).await?;
    match find(&node.traces, id).await? {
        Find::One(trace) => {
            let (hops, truncated) = node.traces.hops(trace);
            Ok(VisibleTrace {
                node,
                trace,
                hops,
                truncated,
                has_hidden: false,
            })
        }
        Find::None => Err(unknown(id)),
        Find::Many(fits) => {
            let detail = format!("`{}` is the prefix of several ids", shown(id));
            Err(Failure::invalid(detail)
                .reason(Reason::AmbiguousId)
                .findings(fits))
        }
    }
}

/// The messages of a trace from or to agents that the caller may trace; none if there are none, or if several traces
/// match, whose ids could be those of other tenants.
async fn visible_part(
    context: &HandlerContext,
    caller: &Caller,
    id: &str,
) -> Answer<Option<VisibleTrace>> {
    let traces = Arc::clone(&context.seen(caller).traces);
    let Find::One(trace) = find(&traces, id).await? else {
        return Ok(None);
    };
    let (mut hops, truncated) = traces.hops(trace);
    let parties = parties(&hops);
    let agents = permitted_agents(context, caller, PolicyAction::Trace, &parties);
    let Some(agent) = agents.first() else {
        return Ok(None);
    };
    let node = context.agent(caller, PolicyAction::Trace, agent).await?;
    let own = messages_of(&parties, &agents);
    hops.retain(|hop| own.contains(&hop.message));
    // SECURITY: the caller may trace the sender of a message, but not its receiver in another tenant.
    hide_faults(&mut hops, &agents);
    Ok(Some(VisibleTrace {
        node,
        trace,
        hops,
        truncated,
        has_hidden: own.len() < parties.len(),
    }))
}

/// The messages whose contents the caller may read, because they may read those of the sender or the receiver. Each
/// agent is an event in the audit log.
async fn readable_contents(
    context: &HandlerContext,
    caller: &Caller,
    hops: &[Hop],
) -> Answer<HashSet<MessageId>> {
    let parties = parties(hops);
    let action = PolicyAction::ContentRead;
    let mut agents = permitted_agents(context, caller, action, &parties);
    if agents.is_empty() {
        // The decision about any of them is the refusal.
        agents.extend(parties.values().flatten().min().cloned());
    }
    let mut readable = HashSet::new();
    for agent in agents.into_iter().take(CONTENT_AGENTS_MAX) {
        let node = context.agent(caller, action, &agent).await?;
        // SECURITY: who deploys an agent under the name of a removed one owns only the new one's messages.
        let since_us = match context.routes().any_of(&agent) {
            Some(port) if port.owner == caller.principal => {
                let record = agent_record(&node, &port.address).await?;
                record.created_ms.saturating_mul(1_000)
            }
            Some(_) | None => 0,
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
    context: &HandlerContext,
    caller: &Caller,
    action: PolicyAction,
    parties: &HashMap<MessageId, Vec<Address>>,
) -> BTreeSet<Address> {
    let mut agents: BTreeSet<Address> = parties.values().flatten().cloned().collect();
    agents.retain(|agent| {
        let resource = context.resource(ResourceId::Agent(agent.clone()));
        context.may(caller, &RequestedAction { action, resource })
    });
    agents
}

fn unknown(id: &str) -> Failure {
    let detail = format!(
        "unknown trace `{}`; the node drops the oldest traces",
        shown(id)
    );
    Failure::not_found(detail)
}
