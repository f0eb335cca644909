//! Terminates sessions. A device then opens a new one if it still may: only a revocation keeps it out.

use std::{pin::pin, time::Duration};

use axum::{Json, extract::State};
use caxton_api::{
    paths,
    types::{Incident, Problem, TerminateAll, Terminated, counted},
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId, TenantId};
use caxton_control::access::document::{Access, ChangeRecord};
use caxton_devices::{Confirmation, Scope};
use futures_util::future::join;
use tokio::time::timeout;

use super::{
    facts::devices,
    sessions::{Found, find, session_id, unanswered},
};
use crate::{
    access::{change_record, with_reason},
    action_events::ActionEvent,
    convert::{count, words},
    dry_run::{DryRunQuery, Outcome, planned},
    extract::{Caller, JsonBody, PathParam, QueryParams, name},
    permit::{Permitted, Shared},
    problem::Answer,
};

/// How long a termination waits for the nodes to count their sessions. A node that is down must not delay it for longer.
const COUNTED_WITHIN: Duration = Duration::from_millis(250);

/// Terminates a session.
///
/// When this returns, the members in `effective_on` have closed its connection. The device can open a new session unless
/// its agent is revoked.
#[utoipa::path(post, path = paths::SESSION_TERMINATE, tag = "remote agents", request_body = Incident,
    params(("id" = String, Path, description = "Id of the session"), DryRunQuery),
    responses((status = 200, description = "The session has ended", body = Terminated),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn terminate_session(
    State(plane): Shared,
    caller: Caller,
    PathParam(text): PathParam,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<Incident, true>,
) -> Answer<Outcome<Json<Terminated>>> {
    let (id, action) = (session_id(&text)?, PolicyAction::Freeze);
    let (resource, what, sessions) = match find(&plane, &caller, action, id).await? {
        Found::Session(session) => {
            let what = format!("session {id} of {}", session.agent);
            (ResourceId::Agent(session.agent), what, 1)
        }
        // Its agent is unknown, so this needs the right to end all sessions.
        Found::Unanswered(_) if plane.may_on(&caller, action, ResourceId::Cluster) => {
            (ResourceId::Cluster, format!("session {id}"), 0)
        }
        Found::Unanswered(nodes) => return Err(unanswered(id, &nodes)),
    };
    let node = plane.permit(&caller, action, resource).await?;
    let record = change_record(&node, body.reason)?;
    if dry_run {
        return planned(format!("terminates {what}: the device can open a new one"));
    }
    let ending = devices(&node)?.terminate(Scope::Session(id), &record.by, &record.reason);
    let confirmed = ending.await?;
    audit(&node, &caller, what, &record).await;
    Ok(terminated(sessions, &confirmed))
}

/// Terminates a session, as `POST` of its `terminate` does.
#[utoipa::path(delete, path = paths::SESSION, tag = "remote agents", request_body = Incident,
    params(("id" = String, Path, description = "Id of the session"), DryRunQuery),
    responses((status = 200, description = "The session has ended", body = Terminated),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn delete_session(
    plane: Shared,
    caller: Caller,
    id: PathParam,
    query: QueryParams<DryRunQuery>,
    body: JsonBody<Incident, true>,
) -> Answer<Outcome<Json<Terminated>>> {
    terminate_session(plane, caller, id, query, body).await
}

/// Terminates all sessions of the cluster, or of one tenant.
///
/// When this returns, the members in `effective_on` have closed their connections. Devices can open new sessions unless
/// their agents are revoked.
#[utoipa::path(post, path = paths::SESSIONS_TERMINATE_ALL, tag = "remote agents", request_body = TerminateAll, params(DryRunQuery),
    responses((status = 200, description = "The sessions have ended", body = Terminated),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The tenant or the reason is invalid", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn terminate_all_sessions(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(body): JsonBody<TerminateAll, true>,
) -> Answer<Outcome<Json<Terminated>>> {
    let tenant = body.tenant.as_deref().map(|text| name("tenant", text));
    let tenant: Option<TenantId> = tenant.transpose()?;
    let (resource, scope, what) = match &tenant {
        Some(tenant) => (
            ResourceId::Tenant(tenant.clone()),
            Scope::Tenant(tenant.clone()),
            format!("all sessions of tenant {tenant}"),
        ),
        None => (ResourceId::Cluster, Scope::All, "all sessions".to_owned()),
    };
    let node = plane
        .permit(&caller, PolicyAction::Freeze, resource)
        .await?;
    let (record, devices) = (change_record(&node, body.reason)?, devices(&node)?);
    let mut counting = pin!(async {
        let all = devices.sessions(None).await.sessions.into_iter();
        let is_meant = |own: &TenantId| tenant.as_ref().is_none_or(|only| only == own);
        count(all.filter(|one| is_meant(&one.agent.tenant)).count())
    });
    if dry_run {
        let sessions = counted(counting.await, "session");
        return planned(format!("terminates {what}: {sessions}"));
    }
    let counted_early = timeout(COUNTED_WITHIN, &mut counting).await;
    let ending = devices.terminate(scope, &record.by, &record.reason);
    let (sessions, confirmed) = match counted_early {
        Ok(sessions) => (sessions, ending.await),
        Err(_elapsed) => join(counting, ending).await,
    };
    let confirmed = confirmed?;
    let what = format!("{what}: {}", counted(sessions, "session"));
    audit(&node, &caller, what, &record).await;
    Ok(terminated(sessions, &confirmed))
}

/// Terminates all sessions of devices, and without a tenant also all sessions of the console.
///
/// The path also works without its prefix.
#[utoipa::path(post, path = paths::ADMIN_REVOKE_ALL_SESSIONS, tag = "remote agents", request_body = TerminateAll, params(DryRunQuery),
    responses((status = 200, description = "The sessions have ended", body = Terminated),
        (status = 409, description = "This node is in no cluster", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The tenant or the reason is invalid", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn revoke_all_sessions(
    plane: Shared,
    caller: Caller,
    query: QueryParams<DryRunQuery>,
    body: JsonBody<TerminateAll, true>,
) -> Answer<Outcome<Json<Terminated>>> {
    if body.0.tenant.is_none() && !query.0.dry_run {
        let node = (plane.permit(&caller, PolicyAction::Freeze, ResourceId::Cluster)).await?;
        let record = change_record(&node, body.0.reason.clone())?;
        let words = with_reason("all sessions of the console".to_owned(), &record);
        let event = ActionEvent {
            words: &words,
            ..EventType::SessionsTerminated.into()
        };
        let change = |access: &mut Access| {
            access.sign_out_all(&record);
            Ok(())
        };
        node.change(&caller, event, change).await?;
    }
    terminate_all_sessions(plane, caller, query, body).await
}

async fn audit(node: &Permitted<'_>, caller: &Caller, what: String, record: &ChangeRecord) {
    let words = with_reason(what, record);
    node.record_event(caller, EventType::SessionsTerminated, &words)
        .await;
}

fn terminated(sessions: u64, confirmed: &Confirmation) -> Outcome<Json<Terminated>> {
    Outcome::Done(Json(Terminated {
        sessions,
        effective_on: words(&confirmed.effective_on),
        awaited: words(&confirmed.awaited),
    }))
}
