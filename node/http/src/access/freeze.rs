//! The emergency stop: freezes the programs of all tenants.

use axum::Json;
use caxton_access::{
    service::ChangeAccessError,
    state::{Access, ChangeRecord},
};
use caxton_api::{
    codes,
    types::{Freeze, NewFreeze},
};
use caxton_capabilities::{PolicyAction, ResourceId};
use caxton_metadata::Propagation;

use super::{change_record, with_reason};
use crate::{
    app::App,
    call::Call,
    convert::rfc3339_ms,
    dry_run,
    extract::Method,
    plan::{Done, Edit, Plan},
    problem::{Answer, Failure},
};

pub(crate) async fn get_freeze(call: &Call) -> Answer<Json<Freeze>> {
    let node = call.node()?;
    Ok(Json(shape(node)))
}

pub(crate) async fn freeze(call: &Call) -> Answer<Plan<'_>> {
    let new: NewFreeze = call.body()?;
    if call.caller.method == Method::Local {
        return here(call, Some(new)).await;
    }
    let node = call
        .permit(PolicyAction::Freeze, ResourceId::Cluster)
        .await?;
    let record = change_record(node, new.reason)?;
    let details = with_reason("all nodes".to_owned(), &record);
    let agents = dry_run::agents(node, |_, _| true);
    let effect = format!("stops the programs of all tenants: {agents}");
    let change = |access: &mut Access| {
        access.frozen.get_or_insert(record);
        Ok(())
    };
    Ok(Edit::new(effect, change)
        .details(details)
        .then(move |reached| async move {
            tracing::warn!("programs of all tenants frozen");
            Ok(Json(changed(node, reached)))
        }))
}

pub(crate) async fn unfreeze(call: &Call) -> Answer<Plan<'_>> {
    if call.caller.method == Method::Local {
        return here(call, None).await;
    }
    let node = call
        .permit(PolicyAction::Freeze, ResourceId::Cluster)
        .await?;
    let agents = dry_run::agents(node, |_, _| true);
    let effect = format!("lets the programs of all tenants run again: {agents}");
    let change = |access: &mut Access| Ok(access.frozen.take());
    Ok(Edit::new(effect, change).then(move |reached| async move {
        tracing::warn!("programs of all tenants unfrozen");
        Ok(Json(changed(node, reached)))
    }))
}

/// Freezes or unfreezes the programs of this node only, for the user that runs the node. A freeze of the whole
/// cluster stays in force.
async fn here(call: &Call, new: Option<NewFreeze>) -> Answer<Plan<'_>> {
    let (by, is_frozen) = (&call.caller.credential, new.is_some());
    let node = match call
        .permit(PolicyAction::Freeze, ResourceId::Node(None))
        .await
    {
        Ok(node) => node,
        // SECURITY: an emergency stop must work even if the audit log is not writable.
        Err(_unaudited) if is_frozen => {
            tracing::error!(
                "freezing this node without an audit event: the audit log is not writable"
            );
            call.keep(call.context.seen(&call.caller))
        }
        Err(unaudited) => return Err(unaudited),
    };
    let record = match new {
        Some(new) => Some(ChangeRecord {
            by: by.clone(),
            ..change_record(node, new.reason)?
        }),
        None => None,
    };
    let name = &node.about.name;
    let agents = dry_run::agents(node, |_, member| member == Some(name));
    let verb = if is_frozen { "stops" } else { "unfreezes" };
    let effect = format!("{verb} the programs of node {name}: {agents}");
    Ok(Plan::new(effect, async move {
        tracing::warn!(
            by,
            is_frozen,
            "freeze of this node changed through the local socket"
        );
        let details = record.iter().fold("this node".to_owned(), with_reason);
        let changed = node.access.freeze_here(record).await;
        let changed = changed.map_err(|error| not_durable(error, is_frozen));
        Ok(Done::new(details, changed.map(|_| Json(shape(node)))))
    }))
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
    use caxton_environment::key_files::IdentityError;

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
