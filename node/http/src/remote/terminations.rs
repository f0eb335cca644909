//! Terminates sessions. A device then opens a new one if it still may: only a revocation keeps it out.

use std::{pin::pin, time::Duration};

use axum::Json;
use caxton_access::state::Access;
use caxton_api::types::{DryRun, Incident, TerminateAll, Terminated, counted};
use caxton_capabilities::{PolicyAction, ResourceId, TenantId};
use caxton_devices::{Confirmation, Devices, Scope};
use futures_util::future::join;
use tokio::time::timeout;

use super::{
    facts::devices,
    sessions::{Found, find, session_id, unanswered},
};
use crate::{
    access::{change_record, with_reason},
    call::Call,
    convert::{count, words},
    extract::name,
    plan::{Done, Edit, Plan},
    problem::Answer,
};

/// How long a termination waits for the nodes to count their sessions. A node that is down must not delay it for longer.
const COUNTED_WITHIN: Duration = Duration::from_millis(250);

pub(crate) async fn terminate_session(call: &Call) -> Answer<Plan<'_>> {
    let (context, caller) = (&call.context, &call.caller);
    let (body, id): (Incident, _) = (call.body()?, session_id(call.text("id"))?);
    let action = PolicyAction::Freeze;
    let (resource, what, sessions) = match find(context, caller, action, id).await? {
        Found::Session(session) => {
            let what = format!("session {id} of {}", session.agent);
            (ResourceId::Agent(session.agent), what, 1)
        }
        // Its agent is unknown, so this needs the right to end all sessions.
        Found::Unanswered(_) if context.may_on(caller, action, ResourceId::Cluster) => {
            (ResourceId::Cluster, format!("session {id}"), 0)
        }
        Found::Unanswered(nodes) => return Err(unanswered(id, &nodes)),
    };
    let node = call.permit(action, resource).await?;
    let record = change_record(node, body.reason)?;
    let effect = format!("terminates {what}: the device can open a new one");
    Ok(Plan::new(effect, async move {
        let ending = devices(node)?.terminate(Scope::Session(id), &record.by, &record.reason);
        let confirmed = ending.await?;
        Ok(terminated(with_reason(what, &record), sessions, &confirmed))
    }))
}

pub(crate) async fn terminate_all_sessions(call: &Call) -> Answer<Plan<'_>> {
    terminate_all(call, false).await
}

pub(crate) async fn revoke_all_sessions(call: &Call) -> Answer<Plan<'_>> {
    terminate_all(call, true).await
}

/// Terminates the sessions of devices. If `with_console`, those of the console end too, unless a tenant is named.
async fn terminate_all(call: &Call, with_console: bool) -> Answer<Plan<'_>> {
    let body: TerminateAll = call.body()?;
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
    let node = call.permit(PolicyAction::Freeze, resource).await?;
    let record = change_record(node, body.reason)?;
    let (only, effect) = (tenant.clone(), format!("terminates {what}"));
    let preview = async move {
        let sessions = counted(count_sessions(devices(node)?, only).await, "session");
        Ok(Json(DryRun::new(format!("{effect}: {sessions}"))))
    };
    Ok(Plan::with_preview(preview, async move {
        if with_console && tenant.is_none() {
            let details = with_reason("all sessions of the console".to_owned(), &record);
            let change = |access: &mut Access| {
                access.sign_out_all(&record);
                Ok(())
            };
            call.edit(Edit::new(details, change)).await?;
        }
        let devices = devices(node)?;
        let mut counting = pin!(count_sessions(devices, tenant));
        let counted_early = timeout(COUNTED_WITHIN, &mut counting).await;
        let ending = devices.terminate(scope, &record.by, &record.reason);
        let (sessions, confirmed) = match counted_early {
            Ok(sessions) => (sessions, ending.await),
            Err(_elapsed) => join(counting, ending).await,
        };
        let confirmed = confirmed?;
        let what = format!("{what}: {}", counted(sessions, "session"));
        Ok(terminated(with_reason(what, &record), sessions, &confirmed))
    }))
}

async fn count_sessions(devices: &Devices, tenant: Option<TenantId>) -> u64 {
    let all = devices.sessions(None).await.sessions.into_iter();
    let is_meant = |own: &TenantId| tenant.as_ref().is_none_or(|only| only == own);
    count(all.filter(|one| is_meant(&one.agent.tenant)).count())
}

fn terminated(details: String, sessions: u64, confirmed: &Confirmation) -> Done {
    let terminated = Terminated {
        sessions,
        effective_on: words(&confirmed.effective_on),
        awaited: words(&confirmed.awaited),
    };
    Done::new(details, Json(terminated))
}
