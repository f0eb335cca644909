//! The timers and schedules of an agent: list and cancel.

use std::sync::Arc;

use axum::{Json, extract::State, http::StatusCode};
use caxton_actors::{
    gateway::{AgentPort, CancelError},
    ports::unix_ms,
    registry::RegistryError,
    timers::StoredTimers,
};
use caxton_api::{
    codes, paths,
    types::{Page, Problem, Timer},
};
use caxton_audit::EventType;
use caxton_capabilities::{Address, PolicyAction};
use serde::Deserialize;

use super::{
    agents::agent_record,
    convert::rfc3339_ms,
    dry_run::{Outcome, planned},
    extract::{AgentPath, Caller, QueryParams, shown},
    kv::KeysQuery,
    page::{limit, page},
    permit::{Permitted, Shared},
    problem::{Answer, Failure},
};

/// A timer to cancel.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TimerQuery {
    /// The name of the timer.
    name: String,
    /// Only report what the request would do; absent: `false`.
    #[serde(default)]
    dry_run: bool,
}

/// Lists the schedules of an agent and then its pending timers, each by name. Names of timers are data of the agent, like its keys.
#[utoipa::path(get, path = paths::AGENT_TIMERS, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), KeysQuery),
    responses((status = 200, description = "A page of schedules and timers", body = Page<Timer>)))]
pub(super) async fn list_timers(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(query): QueryParams<KeysQuery>,
) -> Answer<Json<Page<Timer>>> {
    let (limit, prefix) = (limit(query.limit)?, query.prefix.unwrap_or_default());
    let node = plane.agent(&caller, PolicyAction::KvRead, &address).await?;
    let record = agent_record(&node, &address).await?;
    let (ledger, now_ms) = (node.ledger(record.partition)?, unix_ms(plane.now()));
    let cursor = query.cursor.unwrap_or_default();
    let read = move || -> Answer<Vec<Timer>> {
        let (stored, mut found) = (StoredTimers::of(&ledger, record.id), Vec::new());
        let schedules = record
            .current_version()
            .into_iter()
            .flat_map(|version| &version.triggers.schedules);
        for (name, schedule) in schedules {
            if name.as_str().starts_with(&prefix) && format!("schedule/{name}") > cursor {
                found.extend(stored.next_of(name, schedule, now_ms)?.map(|due_ms| Timer {
                    name: name.to_string(),
                    kind: "schedule".to_owned(),
                    due_at: rfc3339_ms(due_ms),
                    schedule: Some(schedule.to_string()),
                }));
            }
        }
        let timers = stored.list(&prefix, cursor.strip_prefix("timer/"), limit + 1, now_ms)?;
        found.extend(timers.into_iter().map(|(name, due_ms)| Timer {
            name,
            kind: "timer".to_owned(),
            due_at: rfc3339_ms(due_ms),
            schedule: None,
        }));
        Ok(found)
    };
    // The times are stored with the contents, so a page can read many megabytes.
    let found = tokio::task::spawn_blocking(read)
        .await
        .map_err(|error| Failure::internal("reading the store was interrupted", &error))??;
    Ok(Json(page(found, limit, |timer| {
        format!("{}/{}", timer.kind, timer.name)
    })))
}

/// Cancels a timer. Its message is not delivered, also if it is due.
#[utoipa::path(delete, path = paths::AGENT_TIMERS, tag = "agents",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("agent" = String, Path, description = "Name of the agent"), TimerQuery),
    responses((status = 204, description = "The timer was cancelled"),
        (status = 409, description = "The agent has been handling one message for ten seconds", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn cancel_timer(
    State(plane): Shared,
    caller: Caller,
    AgentPath(address): AgentPath,
    QueryParams(TimerQuery { name, dry_run }): QueryParams<TimerQuery>,
) -> Answer<Outcome<StatusCode>> {
    let node = plane
        .agent(&caller, PolicyAction::KvWrite, &address)
        .await?;
    let port = port(&node, &address).await?;
    let exists = if dry_run {
        port.timers().contains(&name, None)?
    } else {
        node.tree.gateway.cancel_timer(&port, &name).await?
    };
    let timer = format!("timer `{}`", shown(&name));
    if !exists {
        let version = port.version();
        let is_schedule = version
            .triggers
            .schedules
            .keys()
            .any(|known| known.as_str() == name);
        let hint = if is_schedule {
            "; a schedule ends when it is removed from the deployment"
        } else {
            ""
        };
        return Err(Failure::not_found(format!("unknown {timer}{hint}")));
    }
    if dry_run {
        return planned(format!("cancels {timer} of agent {address}"));
    }
    node.record_event(&caller, EventType::ResourceDeleted, &timer)
        .await;
    Ok(Outcome::Done(StatusCode::NO_CONTENT))
}

impl From<CancelError> for Failure {
    fn from(error: CancelError) -> Self {
        match error {
            CancelError::Reacting => Self::new(codes::CONFLICT, error.to_string()),
            CancelError::Ledger(error) => error.into(),
        }
    }
}

pub(super) async fn port(node: &Permitted<'_>, address: &Address) -> Answer<Arc<AgentPort>> {
    agent_record(node, address).await?;
    Ok(node
        .tree
        .gateway
        .routes()
        .get(address)
        .ok_or(RegistryError::NotRunning)?)
}
