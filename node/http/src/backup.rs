//! Backup and restore. The bodies have the format of `caxton backup`, which also encrypts them.

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse as _, Response},
};
use caxton_api::types::counted;
use caxton_audit::EventType;
use caxton_capabilities::Address;
use caxton_partitions::backup::Restored;
use futures_util::TryStreamExt as _;

use crate::{
    call::Call,
    extract::OCTETS,
    partitions::partitions,
    plan::{Done, Edit, Plan},
    problem::Answer,
};

/// The largest step: 2 MiB and one part, which can end with a message of 64 MiB.
const STEP_BYTES_MAX: usize = 72 << 20;
const RESTORED_ACCESS: &str = "operators, tenants, policies, revocations, and any secrets, models, tools, databases and webhooks of a backup";

pub(crate) async fn take_backup(call: &Call) -> Answer<Response> {
    let node = call.node()?;
    let caxton_api::queries::BackupQuery { ca } = call.query()?;
    let (items, has_ca) = partitions(node)?.backup(ca.into()).await?;
    let details = if has_ca {
        "backup with the CA"
    } else {
        "backup"
    };
    call.record(EventType::ResourceCreated, details).await;
    let items = items.inspect_err(|error| tracing::warn!(%error, "a backup has failed"));
    Ok(([(header::CONTENT_TYPE, OCTETS)], Body::from_stream(items)).into_response())
}

pub(crate) async fn restore(call: &Call) -> Answer<Plan<'_>> {
    let partitions = partitions(call.node()?)?;
    let step = call.upload(STEP_BYTES_MAX).await?;
    let bytes = counted(step.len(), "byte");
    let effect = format!("performs one step of a restore, of {bytes}");
    Ok(Plan::new(effect, async move {
        let mut answer = Vec::new();
        match Box::pin(partitions.restore(&step)).await? {
            // What such a step imports is used only after the last one.
            Restored::Answer(bytes) => answer = bytes,
            Restored::Access(mut export) => {
                call.node()?.access.omit_deleted(&mut export).await;
                let edit = Edit::new(RESTORED_ACCESS, |access| {
                    access.adopt(&export);
                    Ok(())
                });
                // It can add an administrator, which raises an alert.
                call.edit(edit.event(EventType::OperatorUpdated)).await?;
            }
            Restored::Classes(export) => {
                let (before, effect) = (call.context.access(), "the classes and keys of a backup");
                let mut after = caxton_access::state::Access::clone(&before);
                after.adopt(&export);
                if after != *before {
                    call.edit(Edit::new(effect, |access| {
                        access.adopt(&export);
                        Ok(())
                    }))
                    .await?;
                }
            }
            Restored::Devices(rows) => {
                if let Some(devices) = &call.node()?.devices
                    && let added @ 1.. = devices.adopt_keys(rows).await?
                {
                    let details =
                        format!("the keys of {} restored", counted(added, "remote agent"));
                    call.record(EventType::ResourceCreated, &details).await;
                }
            }
            Restored::Entity(entity) => {
                let details = format!("1 entity restored: {entity}");
                call.record(EventType::ResourceCreated, &details).await;
            }
            Restored::Finished(agents) => record_restored(call, &agents).await,
        }
        Ok(Done::without_event((
            [(header::CONTENT_TYPE, OCTETS)],
            answer,
        )))
    }))
}

/// Names the agents in as many events as they need: the reason of one has 512 bytes, and an address up to 128.
async fn record_restored(call: &Call, agents: &[Address]) {
    let mut names = agents.iter().map(ToString::to_string).peekable();
    let mut details = format!("{} restored", counted(agents.len(), "agent"));
    loop {
        let mut separator = ": ";
        while let Some(name) = names.next_if(|name| details.len() + name.len() < 480) {
            details.extend([separator, &name]);
            separator = ", ";
        }
        call.record(EventType::ResourceCreated, &details).await;
        if names.peek().is_none() {
            break;
        }
        "also restored".clone_into(&mut details);
    }
}
