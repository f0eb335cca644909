//! Webhooks: add, list and delete. `deliveries` receives their requests.

use axum::{Json, extract::State, http::StatusCode};
use caxton_api::{
    paths,
    types::{Hook, NewHook, Page, Problem},
};
use caxton_capabilities::{Address, ExternalKind, PolicyAction};
use caxton_control::access::document::{Access, HookRow, Signature, hook_sender};

use super::rows::{RowPath, RowsQuery, delete, list, permit_write, usable_secret};
use crate::{
    access::change_record,
    convert::rfc3339_ms,
    dry_run::{DryRunQuery, Outcome},
    extract::{Caller, JsonBody, QueryParams, name},
    permit::Shared,
    problem::{Answer, Failure},
};

const KIND: ExternalKind = ExternalKind::Hook;
/// Senders give up long before.
const WAIT_MS_MAX: u64 = 60_000;

fn shape(name: &Address, row: &HookRow) -> Hook {
    Hook {
        name: name.to_string(),
        path: paths::fill(paths::HOOK_DELIVERY, &[name.agent.as_str()]),
        to: format!("{}/{}", name.tenant, row.agent),
        sender: hook_sender(&name.agent)
            .map(|sender| format!("operator:{sender}"))
            .unwrap_or_default(),
        secret: row.secret.to_string(),
        signature: row.signature.to_string(),
        wait_ms: row.wait_ms,
        changed_at: rfc3339_ms(row.changed.at_ms),
        changed_by: row.changed.by.clone(),
    }
}

/// Lists the webhooks that the caller may see.
#[utoipa::path(get, path = paths::HOOKS, tag = "hooks", params(RowsQuery),
    responses((status = 200, description = "A page of webhooks, by name", body = Page<Hook>)))]
pub(crate) async fn list_hooks(
    State(plane): Shared,
    caller: Caller,
    QueryParams(query): QueryParams<RowsQuery>,
) -> Answer<Json<Page<Hook>>> {
    list(
        &plane,
        &caller,
        query,
        (KIND, &plane.access().hooks),
        |_, name, row| shape(name, row),
    )
    .await
}

/// Adds a webhook, or replaces it.
///
/// Its name is unique in the cluster. The caller must also be permitted to `send` to its agent, and to `execute` its secret.
#[utoipa::path(put, path = paths::HOOK, tag = "hooks", request_body = NewHook,
    params(("tenant" = String, Path, description = "Name of the tenant"), ("hook" = String, Path, description = "Name of the webhook"), DryRunQuery),
    responses((status = 200, description = "The webhook", body = Hook),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json"),
        (status = 413, description = "The body is too large", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not JSON", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn set_hook(
    State(plane): Shared,
    caller: Caller,
    RowPath(address): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewHook>,
) -> Answer<Outcome<Json<Hook>>> {
    let (agent, secret) = (
        Address::new(address.tenant.clone(), name("to", &new.to)?),
        name("secret", &new.secret)?,
    );
    let access = plane.access();
    // Another scheme would refuse every delivery of the sender.
    let before = access
        .hooks
        .get(&address)
        .map_or(Signature::Standard, |row| row.signature);
    let signature = new.signature.as_deref().map_or(Ok(before), str::parse)?;
    if new
        .wait_ms
        .is_some_and(|ms| !(1..=WAIT_MS_MAX).contains(&ms))
    {
        return Err(Failure::invalid(format!(
            "a webhook waits for 1 to {WAIT_MS_MAX} ms"
        )));
    }
    let (node, event) = permit_write(
        &plane,
        &caller,
        (KIND, &address),
        access.hooks.contains_key(&address),
    )
    .await?;
    plane.agent(&caller, PolicyAction::Send, &agent).await?;
    usable_secret(&plane, &caller, &access, (&address.tenant, &secret)).await?;
    let row = HookRow {
        agent: agent.agent.clone(),
        secret,
        signature,
        wait_ms: new.wait_ms,
        changed: change_record(&node, None)?,
    };
    let shown = shape(&address, &row);
    let effect = format!(
        "lets requests to {} that are signed with secret {} reach agent {agent}",
        shown.path, row.secret
    );
    let change = |access: &mut Access| access.set_hook(&address, row);
    node.change_row(&caller, (event, effect), dry_run, change, |_| {
        Ok(Json(shown))
    })
    .await
}

/// Deletes a webhook.
#[utoipa::path(delete, path = paths::HOOK, tag = "hooks",
    params(("tenant" = String, Path, description = "Name of the tenant"), ("hook" = String, Path, description = "Name of the webhook"), DryRunQuery),
    responses((status = 204, description = "The webhook was deleted"),
        (status = 409, description = "The access document is read-only on this node, or was changed meanwhile", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn delete_hook(
    State(plane): Shared,
    caller: Caller,
    RowPath(name): RowPath,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<StatusCode>> {
    delete(&plane, &caller, (KIND, &name), dry_run, |access| {
        &mut access.hooks
    })
    .await
}
