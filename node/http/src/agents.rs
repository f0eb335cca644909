//! Agents: list, show, start, stop, roll back and remove. Deployments are in `deploy`.

use std::sync::Arc;

use axum::{Json, extract::State};
use caxton_actors::{
    ports::{AgentRecord, Desired},
    registry::{PageOf, PlanResult, RegistryError},
    timers::StoredTimers,
};
use caxton_api::{
    paths,
    types::{Agent, Deployed, Page, Problem, Rollback, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{
    Address, PolicyAction, PolicyContext, PolicyRequest, PolicyResource, ResourceId, TenantId,
};
use serde::Deserialize;
use tokio::time::Instant;

use super::{
    convert,
    deploy::{deployed, record_deployment},
    error_codes::nearest,
    extract::{AgentPath, Caller, JsonBody, NoQuery, QueryParams, name, shown},
    page::{limit, page},
    permit::{HandlerContext, Permitted, Shared},
    problem::{Answer, Failure},
    remote::facts::refuse_remote,
    token_rights::check_returning,
};
use crate::dry_run::{DryRunQuery, Outcome, planned, unchanged};

/// States of an agent.
const STATES: [&str; 5] = ["running", "starting", "restarting", "stopped", "failed"];

/// Filters for agents.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct AgentsQuery {
    /// Only agents of this tenant.
    tenant: Option<String>,
    /// Only agents in this state: `running`, `starting`, `restarting`, `stopped` or `failed`.
    state: Option<String>,
    /// Maximum number of items on the page, 1 to 1,000; absent: 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// `next` of the previous page.
    cursor: Option<String>,
}

/// Lists agents, by address.
#[utoipa::path(get, path = paths::AGENTS, tag = "agents", params(AgentsQuery),
    responses((status = 200, description = "A page of agents", body = Page<Agent>)))]
pub(super) async fn list_agents(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<AgentsQuery>,
) -> Answer<Json<Page<Agent>>> {
    let limit = limit(query.limit)?;
    let tenant: Option<TenantId> = query
        .tenant
        .as_deref()
        .map(|text| name("tenant", text))
        .transpose()?;
    let state = query.state.as_deref().map(known_state).transpose()?;
    let after: Option<Address> = query
        .cursor
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|_error| super::page::bad_cursor())?;
    let node = plane.read_tenant(&caller, tenant.as_ref()).await?;
    let mut found = Vec::new();
    let mut next = PageOf {
        tenant,
        after,
        // One more shows whether there is another page.
        limit: limit + 1,
    };
    while found.len() <= limit {
        let records = node.tree.registry.page(next.clone()).await?;
        let is_last = records.len() < next.limit;
        next.after = records.last().map(|record| record.address.clone());
        let is_wanted = |record: &&AgentRecord| {
            state.is_none_or(|wanted| {
                let port = node.tree.gateway.routes().get(&record.address);
                convert::agent_state(&node, record, port.as_deref()) == wanted
            })
        };
        let wanted = records.iter().filter(is_wanted);
        found.extend(wanted.map(|record| convert::agent(&node, record)));
        if is_last {
            break;
        }
    }
    Ok(Json(page(found, limit, |agent| {
        format!("{}/{}", agent.tenant, agent.name)
    })))
}

fn known_state(text: &str) -> Answer<&'static str> {
    STATES
        .into_iter()
        .find(|known| *known == text)
        .ok_or_else(|| {
            let (text, known) = (shown(text), STATES.join(", "));
            Failure::invalid(format!("unknown state `{text}`; expected one of {known}"))
        })
}

/// Shows an agent with its versions.
#[utoipa::path(get, path = paths::AGENT, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent")),
    responses((status = 200, description = "The agent", body = Agent)))]
pub(super) async fn get_agent(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    _none: NoQuery,
) -> Answer<Json<Agent>> {
    let node = plane.agent(&caller, PolicyAction::Read, &address).await?;
    let record = agent_record(&node, &address).await?;
    Ok(Json(convert::whole_agent(&node, &record)))
}

/// Starts an agent. A running agent is unchanged.
#[utoipa::path(post, path = paths::AGENT_START, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 200, description = "The agent", body = Agent),
        (status = 409, description = "A deployment of this agent is in progress", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn start_agent(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Agent>>> {
    set_desired(&plane, &caller, address, Desired::Running, dry_run).await
}

/// Stops an agent. Durable messages to it are kept until it starts again.
#[utoipa::path(post, path = paths::AGENT_STOP, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 200, description = "The agent", body = Agent),
        (status = 409, description = "A deployment of this agent is in progress", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn stop_agent(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Agent>>> {
    set_desired(&plane, &caller, address, Desired::Stopped, dry_run).await
}

async fn set_desired(
    plane: &Arc<HandlerContext>,
    caller: &Caller,
    address: Address,
    desired: Desired,
    dry_run: bool,
) -> Answer<Outcome<Json<Agent>>> {
    let (action, kind, verb, done) = match desired {
        Desired::Running => (
            PolicyAction::Start,
            EventType::AgentStarted,
            "starts",
            "started",
        ),
        Desired::Stopped => (
            PolicyAction::Stop,
            EventType::AgentStopped,
            "stops",
            "stopped",
        ),
    };
    let node = plane.agent(caller, action, &address).await?;
    let before = convert::agent(&node, &agent_record(&node, &address).await?);
    let is_reached = matches!(
        (desired, before.state.as_str()),
        (Desired::Running, "running") | (Desired::Stopped, "stopped")
    );
    if dry_run && is_reached {
        return unchanged(&format!("agent {address} is {} already", before.state));
    }
    if dry_run {
        let waiting = counted(before.mailbox, "message");
        return planned(format!("{verb} agent {address}: {waiting} in its mailbox"));
    }
    let changed = node.tree.registry.set_desired(address, desired).await;
    let record = changed.map_err(|error| unknown(&node, error))?;
    let words = format!("version {}", record.current);
    node.record_event(caller, kind, &words).await;
    Ok(Outcome::Done(Json(Agent {
        outcome: Some(if is_reached { "unchanged" } else { done }.to_owned()),
        ..convert::whole_agent(&node, &record)
    })))
}

/// Rolls an agent back to an earlier version, by default to the previous one.
#[utoipa::path(post, path = paths::AGENT_ROLLBACK, tag = "agents", request_body = Rollback,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 200, description = "The result of the rollback", body = Deployed),
        (status = 409, description = "A deployment of this agent is in progress, it is a remote agent, or the version has more rights and `grant` is absent", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The version failed its trial", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn roll_back_agent(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<Rollback, true>,
) -> Answer<Outcome<Json<Deployed>>> {
    let begun = Instant::now();
    let node = plane.agent(&caller, PolicyAction::Deploy, &address).await?;
    refuse_remote(&agent_record(&node, &address).await?)?;
    let roll_back = async |version, dry_run| {
        let done = node
            .tree
            .registry
            .rollback(address.clone(), version, body.force, dry_run)
            .await;
        done.map_err(|error| unknown(&node, error))
    };
    let plan = roll_back(body.version, true).await?;
    let rights = |number| {
        let version = plan
            .record
            .versions
            .iter()
            .find(|version| version.number == number);
        version.map_or(&[][..], |version| &version.rights)
    };
    let current = agent_record(&node, &address).await?.current;
    check_returning(
        &plane,
        &caller,
        &address,
        [rights(current), rights(plan.record.current)],
        body.grant,
    )
    .await?;
    if dry_run {
        let (address, version) = (&plan.record.address, plan.record.current);
        if plan.outcome == PlanResult::Unchanged {
            return unchanged(&format!(
                "version {version} of {address} is the current one"
            ));
        }
        let fields = Vec::from_iter(plan.changes.iter().map(|change| change.field.as_str()));
        let changes = format!(
            "{} ({})",
            counted(fields.len(), "change"),
            fields.join(", ")
        );
        return planned(format!(
            "rolls agent {address} back to version {version}, if that passes its trial: {changes}"
        ));
    }
    // SECURITY: the version that was checked, whatever has changed meanwhile.
    let plan = roll_back(Some(plan.record.current), false).await?;
    record_deployment(&node, &caller, &plan, ", by a rollback").await;
    Ok(Outcome::Done(Json(deployed(&node, plan, false, begun))))
}

/// Removes an agent with its stored keys and its log. Unhandled messages become dead letters.
#[utoipa::path(delete, path = paths::AGENT, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), DryRunQuery),
    responses((status = 200, description = "The removed agent; `sequence` is that of the removal", body = Agent),
        (status = 409, description = "A deployment of this agent is in progress", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn remove_agent(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Agent>>> {
    let node = plane.agent(&caller, PolicyAction::Remove, &address).await?;
    let record = agent_record(&node, &address).await?;
    let before = convert::whole_agent(&node, &record);
    if dry_run {
        return planned(removal(&node, &record)?);
    }
    let removed = node.tree.registry.remove(address).await;
    let record = removed.map_err(|error| unknown(&node, error))?;
    if let Some(devices) = node.devices.as_ref().filter(|_| before.remote.is_some()) {
        devices.release_name(&record.address).await;
    }
    node.logs.forget(record.id);
    node.freed.notify_one();
    let words = format!("was version {}", record.current);
    node.record_event(&caller, EventType::AgentRemoved, &words)
        .await;
    Ok(Outcome::Done(Json(Agent {
        sequence: record.sequence,
        ..before
    })))
}

/// The effect of removing an agent.
fn removal(node: &Permitted<'_>, record: &AgentRecord) -> Answer<String> {
    let versions = counted(record.versions.len(), "version");
    let ledger = node.ledger(record.partition)?;
    // Timers are stored as keys, and would be counted among them.
    let keys = match StoredTimers::of(&ledger, record.id).count()? {
        0 => counted(ledger.usage(record.id)?.keys, "stored key"),
        timers => format!("{} besides its stored keys", counted(timers, "timer")),
    };
    let waiting = match ledger.waiting_count(record.id)? {
        0 => "no durable message waits".to_owned(),
        1 => "1 durable message becomes a dead letter".to_owned(),
        waiting => format!("{waiting} durable messages become dead letters"),
    };
    Ok(format!(
        "deletes agent {} with {versions} and {keys}; {waiting}",
        record.address
    ))
}

/// The record of an agent. For an unknown agent the error suggests a similar name that the caller may see.
pub(super) async fn agent_record(node: &Permitted<'_>, address: &Address) -> Answer<AgentRecord> {
    let found = node.tree.registry.get(address.clone()).await;
    found.map_err(|error| unknown(node, error))
}

/// The failure for an error of the registry, with a suggestion for an unknown agent.
fn unknown(node: &Permitted<'_>, error: RegistryError) -> Failure {
    let RegistryError::Unknown(address) = &error else {
        return error.into();
    };
    let is_led = |partition| {
        node.partitions
            .as_ref()
            .is_some_and(|all| all.leads(partition))
    };
    if let Some(partition) = node
        .tree
        .gateway
        .partition_of(address)
        .filter(|partition| !is_led(*partition))
    {
        return RegistryError::NotLeader(partition).into();
    }
    match suggestion(node, address) {
        Some(close) => Failure::not_found(format!("{error}; did you mean `{close}`?")),
        None => error.into(),
    }
}

/// The agent of the same tenant with the most similar name, if the caller may see it.
pub(super) fn suggestion(node: &Permitted<'_>, address: &Address) -> Option<Address> {
    let ports = node.tree.gateway.routes().all();
    let placed = node
        .partitions
        .as_ref()
        .map(|all| all.agents_of(Some(&address.tenant)))
        .unwrap_or_default();
    let all = ports.iter().map(|port| &port.address).chain(&placed);
    let same = all.filter(|at| at.tenant == address.tenant && *at != address);
    let names: Vec<&str> = same.map(|at| at.agent.as_str()).collect();
    let close = nearest(address.agent.as_str(), names.into_iter())?;
    let close = Address::new(address.tenant.clone(), close.parse().ok()?);
    let trust = node.tree.trust.now();
    let now = node.environment.now();
    let request = PolicyRequest {
        principal: trust.standing().principal(node.principal()),
        action: PolicyAction::Read,
        resource: PolicyResource::new(ResourceId::Agent(close.clone())),
        context: PolicyContext::at(now),
    };
    trust.decide(&request, now).ok().map(|_rule| close)
}
