//! The revocation of an agent or a user by id or name, with the paths and bodies of existing runbooks.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use caxton_api::{
    codes, paths,
    types::{AccessRevocation, Incident, NewAccessRevocation, Problem},
};
use caxton_capabilities::{Address, AgentId, Name, PolicyAction, ResourceId};
use caxton_control::replicated::{AGENTS, AgentRow};

use super::revocations::{is_in_directory, revoke};
use crate::{
    app::App,
    convert::words,
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, JsonBody, PathParam, QueryParams, shown},
    permit::{HandlerContext, Shared},
    problem::{Answer, Failure},
};

/// Revokes an agent.
///
/// When this returns, the members in `effective_on` refuse its messages, and have closed its session if it is a remote
/// agent.
#[utoipa::path(post, path = paths::AGENT_REVOKE, tag = "access", request_body = Incident,
    params(("id" = String, Path, description = "Id of the agent, `TENANT/AGENT` with the slash as `%2F`, or a name that only one tenant uses"), DryRunQuery),
    responses((status = 200, description = "The revocation", body = AccessRevocation),
        (status = 409, description = "Several agents have that name, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn revoke_agent(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    query: QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<Incident, true>,
) -> Answer<Outcome<Json<AccessRevocation>>> {
    let new = NewAccessRevocation {
        agent: Some(resolve(&plane, &caller, &text).await?.to_string()),
        reason: body.reason,
        ..NewAccessRevocation::default()
    };
    revoke(State(plane), caller, query, JsonBody(new)).await
}

/// Revokes an operator with all keys, certificates and sessions, or else an agent.
///
/// If no operator has the name, this is `/agents/{id}/revoke`. The path also works without its prefix.
#[utoipa::path(post, path = paths::ADMIN_BLOCK_USER, tag = "access", request_body = Incident,
    params(("user_id" = String, Path, description = "Name of the operator; or the id of the agent, `TENANT/AGENT` with the slash as `%2F`, or a name that only one tenant uses"), DryRunQuery),
    responses((status = 200, description = "The revocation", body = AccessRevocation),
        (status = 409, description = "Several agents have that name, or the access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn block_user(
    plane: Shared,
    caller: Caller,
    id: PathParam,
    query: QueryParams<DryRunQuery>,
    body: JsonBody<Incident, true>,
) -> Answer<Outcome<Json<AccessRevocation>>> {
    let name = id.0.parse::<Name>();
    if !name.is_ok_and(|name| plane.access().operators.contains_key(&name)) {
        return revoke_agent(plane, caller, id, query, body).await;
    }
    let new = NewAccessRevocation {
        operator: Some(id.0),
        reason: body.0.reason,
        ..NewAccessRevocation::default()
    };
    revoke(plane, caller, query, JsonBody(new)).await
}

/// The agent that an address, an id or a name stands for.
///
/// SECURITY: agents that the caller may neither read nor revoke are not searched, so no response reveals them.
async fn resolve(plane: &HandlerContext, caller: &Caller, text: &str) -> Answer<Address> {
    if let Some(address) = text.parse().ok().filter(|_| text.contains('/')) {
        return Ok(address);
    }
    plane.refuse_when_stale(caller).await?;
    let mut found = candidates(&plane.seen(caller), text);
    found.retain(|agent| {
        let may = |action| plane.may_on(caller, action, ResourceId::Agent(agent.clone()));
        may(PolicyAction::Freeze) || may(PolicyAction::Read)
    });
    if found.len() > 1 {
        let detail = format!("several tenants have an agent `{text}`: nothing was revoked");
        return Err(Failure::new(codes::CONFLICT, detail)
            .remedy("give the id of the agent, or TENANT%2FAGENT")
            .findings(words(&found)));
    }
    let unknown = || Failure::not_found(format!("unknown agent `{}`", shown(text)));
    found.pop_first().ok_or_else(unknown)
}

/// The agents of the cluster with this id or name. Their nodes are not asked: they may be down.
fn candidates(node: &App, text: &str) -> BTreeSet<Address> {
    let wanted: Option<AgentId> = text.parse().ok();
    let is_meant = |id, agent: &Address| wanted == Some(id) || agent.agent.as_str() == text;
    let ports = node.tree.gateway.routes().all();
    let here = ports.iter().filter(|port| is_meant(port.id, &port.address));
    let rows = node.cluster.iter().flat_map(|all| all.control.list(AGENTS));
    let listed = rows.filter_map(|(name, row)| {
        let agent: Address = name.strip_prefix(AGENTS)?.parse().ok()?;
        let id = AgentRow::decode(&row.bytes).ok()?.id;
        (is_meant(id, &agent) && is_in_directory(node, &agent)).then_some(agent)
    });
    let here = here.map(|port| port.address.clone());
    here.chain(listed).collect()
}
