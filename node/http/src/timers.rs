//! The timers and schedules of an agent, and the timers of an entity: list and cancel.

use std::sync::Arc;

use axum::{Json, http::StatusCode};
use caxton_actors::{
    gateway::{AgentPort, CancelError},
    ports::unix_ms,
    registry::RegistryError,
    timers::StoredTimers,
};
use caxton_api::{
    codes,
    queries::{KeysQuery, TimerQuery},
    types::{DryRun, Page, Timer},
};
use caxton_capabilities::{Address, Reason};
use futures_util::future::ready;

use super::{
    agents::agent_record,
    call::Call,
    convert::rfc3339_ms,
    entities::{Storage, described},
    extract::shown,
    page::{limit, page},
    permit::Permitted,
    plan::{Done, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn list_timers(call: &Call) -> Answer<Json<Page<Timer>>> {
    let context = &call.context;
    let address = call.agent_or_entity()?;
    let query: KeysQuery = call.query()?;
    let (limit, prefix) = (limit(query.limit)?, query.prefix.unwrap_or_default());
    let node = call.node()?;
    let (storage, now_ms) = (Storage::of(node, &address).await?, unix_ms(context.now()));
    let cursor = query.cursor.unwrap_or_default();
    let read = move || -> Answer<Vec<Timer>> {
        let (stored, mut found) = (StoredTimers::of(&storage.ledger, storage.id), Vec::new());
        let schedules = storage
            .agent
            .current_version()
            .filter(|_| storage.entity.is_none())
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

pub(crate) async fn cancel_timer(call: &Call) -> Answer<Plan<'_>> {
    let (node, address, TimerQuery { name, .. }) =
        (call.node()?, call.agent_or_entity()?, call.query()?);
    let (port, timer) = (
        port(node, &address).await?,
        format!("timer `{}`", shown(&name)),
    );
    let version = port.version();
    let mut schedules = version.triggers.schedules.keys();
    let hint = if schedules.any(|known| known.as_str() == name) {
        "; a schedule ends when it is removed from the deployment"
    } else {
        ""
    };
    let unknown = Failure::not_found(format!("unknown {timer}{hint}")).reason(Reason::UnknownTimer);
    let effect = DryRun::new(format!("cancels {timer} of {}", described(&address)));
    let Storage { ledger, id, .. } = Storage::of(node, &address).await?;
    let timers = StoredTimers::of(&ledger, id);
    if let Some(run) = timers.open_run(&name)? {
        let detail = format!("{timer} has fired, and its run {run} has begun");
        return Err(Failure::new(codes::CONFLICT, detail)
            .remedy("cancel the run with `caxton run cancel`, which lets it compensate"));
    }
    let exists = timers.contains(&name, None)?;
    let preview = ready(
        exists
            .then_some(Json(effect))
            .ok_or_else(|| unknown.clone()),
    );
    Ok(Plan::with_preview(preview, async move {
        let gateway = &node.tree.gateway;
        let is_cancelled = match address.entity {
            Some(entity) => gateway.cancel_entity_timer(&port, entity, &name).await?,
            None => gateway.cancel_timer(&port, &name).await?,
        };
        if !is_cancelled {
            return Err(unknown);
        }
        Ok(Done::new(timer, StatusCode::NO_CONTENT))
    }))
}

impl From<CancelError> for Failure {
    fn from(error: CancelError) -> Self {
        match error {
            CancelError::Reacting => Self::new(codes::CONFLICT, error.to_string()),
            CancelError::Ledger(error) => error.into(),
        }
    }
}

pub(super) async fn port(node: &Permitted, address: &Address) -> Answer<Arc<AgentPort>> {
    agent_record(node, address).await?;
    Ok(node
        .tree
        .gateway
        .routes()
        .get(address)
        .ok_or(RegistryError::NotRunning)?)
}
