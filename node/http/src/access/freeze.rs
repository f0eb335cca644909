//! The emergency stop: freezes the programs of all tenants.

use axum::{Json, extract::State};
use caxton_api::{
    codes, paths,
    types::{Freeze, NewFreeze, Problem},
};
use caxton_audit::EventType;
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_control::{
    access::{
        document::{Access, ChangeRecord},
        service::ChangeAccessError,
    },
    cluster::ca::Propagation,
};

use super::{change_record, with_reason};
use crate::{
    action_events::ActionEvent,
    app::App,
    convert::rfc3339_ms,
    dry_run::{self, DryRunQuery, Outcome, planned},
    extract::{Caller, JsonBody, NoQuery, QueryParams},
    permit::{HandlerContext, Shared},
    problem::{Answer, Failure},
};

/// Shows whether the programs of all tenants are frozen.
#[utoipa::path(get, path = paths::FREEZE, tag = "access",
    responses((status = 200, description = "The state of the freeze", body = Freeze)))]
pub(crate) async fn get_freeze(
    State(plane): Shared,
    caller: Caller,
    _none: NoQuery,
) -> Answer<Json<Freeze>> {
    let node = plane.read_cluster(&caller).await?;
    Ok(Json(shape(&node)))
}

/// Freezes the programs of all tenants.
///
/// Running programs are interrupted, and what they did while handling the current message is discarded. Messages are
/// kept.
#[utoipa::path(post, path = paths::FREEZE, tag = "access", request_body = NewFreeze, params(DryRunQuery),
    responses((status = 200, description = "The programs are frozen", body = Freeze),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json"),
        (status = 422, description = "The reason is too long", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn freeze(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
    JsonBody(new): JsonBody<NewFreeze, true>,
) -> Answer<Outcome<Json<Freeze>>> {
    let node = plane
        .permit(&caller, PolicyAction::Freeze, ResourceId::Cluster)
        .await?;
    let record = change_record(&node, new.reason)?;
    let words = with_reason("all nodes".to_owned(), &record);
    let event = ActionEvent {
        words: &words,
        ..EventType::Frozen.into()
    };
    let change = |access: &mut Access| {
        access.frozen.get_or_insert(record);
        Ok(())
    };
    if dry_run {
        let agents = dry_run::agents(&node, |_, _| true);
        let effect = format!("stops the programs of all tenants: {agents}");
        return node.plan_change(effect, false, change).await;
    }
    let ((), reached) = node.change(&caller, event, change).await?;
    tracing::warn!("programs of all tenants frozen");
    Ok(Outcome::Done(Json(changed(&node, reached))))
}

/// Unfreezes the programs of all tenants.
#[utoipa::path(delete, path = paths::FREEZE, tag = "access", params(DryRunQuery),
    responses((status = 200, description = "The programs run again", body = Freeze),
        (status = 409, description = "The access document is read-only on this node", body = Problem, content_type = "application/problem+json")))]
pub(crate) async fn unfreeze(
    State(plane): Shared,
    caller: Caller,
    QueryParams(DryRunQuery { dry_run }): QueryParams<DryRunQuery>,
) -> Answer<Outcome<Json<Freeze>>> {
    let node = plane
        .permit(&caller, PolicyAction::Freeze, ResourceId::Cluster)
        .await?;
    let change = |access: &mut Access| {
        access.frozen = None;
        Ok(())
    };
    if dry_run {
        let agents = dry_run::agents(&node, |_, _| true);
        let effect = format!("lets the programs of all tenants run again: {agents}");
        return node.plan_change(effect, false, change).await;
    }
    let ((), reached) = node.change(&caller, EventType::Unfrozen, change).await?;
    tracing::warn!("programs of all tenants unfrozen");
    Ok(Outcome::Done(Json(changed(&node, reached))))
}

/// Freezes or unfreezes the programs of this node only, for the user that runs the node. A freeze of the whole
/// cluster stays in force.
pub(crate) async fn here(
    plane: &HandlerContext,
    caller: &Caller,
    new: Option<NewFreeze>,
    dry_run: bool,
) -> Answer<Outcome<Json<Freeze>>> {
    let permitted = plane.permit(caller, PolicyAction::Freeze, ResourceId::Node(None));
    let node = match (permitted.await, &new) {
        (Ok(node), _) => node,
        // SECURITY: an emergency stop must work even if the audit log is not writable.
        (Err(_unaudited), Some(_)) => {
            tracing::error!(
                "freezing this node without an audit event: the audit log is not writable"
            );
            plane.seen(caller)
        }
        (Err(unaudited), None) => return Err(unaudited),
    };
    let kind = if new.is_some() {
        EventType::Frozen
    } else {
        EventType::Unfrozen
    };
    let record = match new {
        Some(new) => Some(ChangeRecord {
            by: caller.credential.clone(),
            ..change_record(&node, new.reason)?
        }),
        None => None,
    };
    let is_frozen = record.is_some();
    if dry_run {
        let agents = dry_run::agents(&node, |_, member| member == Some(&node.about.name));
        let verb = if is_frozen { "stops" } else { "unfreezes" };
        return planned(format!(
            "{verb} the programs of node {}: {agents}",
            node.about.name
        ));
    }
    tracing::warn!(
        by = caller.credential,
        is_frozen,
        "freeze of this node changed through the local socket"
    );
    let words = record.iter().fold("this node".to_owned(), with_reason);
    let changed = node.access.freeze_here(record).await;
    node.record_event(caller, kind, &words).await;
    changed.map_err(|error| not_durable(error, is_frozen))?;
    Ok(Outcome::Done(Json(shape(&node))))
}

/// The error for a change of the freeze that could not be written to disk. It first says whether the programs are
/// stopped, which matters most in an emergency.
fn not_durable(error: ChangeAccessError, is_frozen: bool) -> Failure {
    match error {
        ChangeAccessError::File(error) => {
            tracing::error!(
                ?error,
                is_frozen,
                "the freeze of this node could not be saved"
            );
            let detail = if is_frozen {
                "the programs are stopped, but the freeze could not be saved to disk: they run again after a restart"
            } else {
                "the freeze could not be lifted: the disk is not writable"
            };
            Failure::new(codes::NOT_DURABLE, detail)
        }
        other => other.into(),
    }
}

/// The freeze after a change, with the members that have confirmed it.
fn changed(node: &App, reached: Propagation) -> Freeze {
    Freeze {
        effective_on: reached.effective_on,
        awaited: reached.awaited,
        ..shape(node)
    }
}

fn shape(node: &App) -> Freeze {
    let of_cluster = node.access.in_force().access.frozen.clone();
    let frozen = of_cluster.or_else(|| node.access.frozen_here());
    let field = |read: fn(&ChangeRecord) -> String| frozen.as_ref().map(read);
    Freeze {
        frozen: frozen.is_some(),
        since: field(|record| rfc3339_ms(record.at_ms)),
        by: field(|record| record.by.clone()),
        reason: field(|record| record.reason.clone()).filter(|reason| !reason.is_empty()),
        effective_on: Vec::new(),
        awaited: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use caxton_control::identity::IdentityError;

    #[test]
    fn a_freeze_that_is_not_durable_reports_its_effect() {
        let full = IdentityError::File(caxton_files::FileError {
            path: "/data/frozen".into(),
            source: ErrorKind::StorageFull.into(),
        });
        let failure = not_durable(full.into(), true);
        let expected = "the programs are stopped, but the freeze could not be saved";
        assert!(failure.detail().starts_with(expected), "{failure:?}");
        // After a timeout it is unknown whether the programs are stopped.
        let failure = not_durable(ChangeAccessError::Late, true);
        assert!(!failure.detail().contains("stopped"), "{failure:?}");
    }
}
