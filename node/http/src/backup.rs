//! Backup and restore. The bodies have the format of `caxton backup`, which also encrypts them.

use std::collections::BTreeMap;

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse as _, Response},
};
use caxton_access::{
    service::ChangeAccessError,
    state::{Access, ChangeError, RestoreReport, Wanted},
};
use caxton_api::types::counted;
use caxton_audit::EventType;
use caxton_capabilities::{Address, TenantId};
use caxton_partitions::backup::Restored;
use futures_util::TryStreamExt as _;

use crate::{
    call::Call,
    dry_run,
    extract::OCTETS,
    partitions::partitions,
    plan::{Done, Edit, Plan},
    problem::Answer,
};

/// The largest step: a whole access state.
const STEP_BYTES_MAX: usize = 192 << 20;
/// Bytes of access rows that one transaction adds.
const ACCESS_PART_BYTES: usize = 2 << 20;

pub(crate) async fn take_backup(call: &Call) -> Answer<Response> {
    let node = call.node()?;
    let caxton_api::queries::BackupQuery { ca } = call.query()?;
    let (items, has_ca) = partitions(node)?.backup(ca.into()).await?;
    let details = if has_ca {
        "backup with the CA"
    } else {
        "backup"
    };
    call.record(EventType::AdminCreated, details).await;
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
            Restored::Access {
                backup,
                wanted,
                is_own,
                is_dry_run,
            } => {
                let report = restore_access(call, &backup, &wanted, is_own, is_dry_run);
                answer = Restored::report(&Box::pin(report).await?);
            }
            Restored::Program(bytes) => drop(call.node()?.wasm.upload(bytes).await?),
            Restored::Devices(rows) => {
                if let Some(devices) = &call.node()?.devices
                    && let added @ 1.. = devices.adopt_keys(rows).await?
                {
                    let details =
                        format!("the keys of {} restored", counted(added, "remote agent"));
                    call.record(EventType::BackupRestored, &details).await;
                }
            }
            Restored::Entity(entity) => {
                let details = format!("1 entity restored: {entity}");
                call.record(EventType::BackupRestored, &details).await;
            }
            Restored::Finished(agents) => record_restored(call, &agents).await,
        }
        Ok(Done::without_event((
            [(header::CONTENT_TYPE, OCTETS)],
            answer,
        )))
    }))
}

/// Checks the whole restore of the access state, and then makes it unless `is_dry_run`.
async fn restore_access(
    call: &Call,
    backup: &Access,
    wanted: &Wanted,
    is_own: bool,
    is_dry_run: bool,
) -> Answer<RestoreReport> {
    let node = call.node()?;
    let (rows, report) = node.access.plan_restore(backup, wanted, is_own).await?;
    let adopt = |access: &mut Access, rows: &Access| {
        if is_own {
            access.release_names(rows);
        }
        access.adopt(rows);
    };
    let mut agents = BTreeMap::<&TenantId, u64>::new();
    for agent in wanted
        .agents
        .iter()
        .filter(|agent| !report.replaced_tenants.contains(&agent.tenant))
    {
        *agents.entry(&agent.tenant).or_default() += 1;
    }
    // An agent that has lost only shards is among both.
    let is_other = |agent: &Address| wanted.copy.is_some() || !wanted.agents.contains(agent);
    for (agent, _) in dry_run::all_agents(node)
        .iter()
        .filter(|(agent, _)| is_other(agent))
    {
        if let Some(count) = agents.get_mut(&agent.tenant) {
            *count += 1;
        }
    }
    let check = Edit::new("", |access: &mut Access| {
        let before = access.clone();
        adopt(access, &rows);
        // A tenant that returns may have had more agents than its quota, if that was lowered after their deployment.
        (agents.iter().filter(|(tenant, _)| before.tenants.contains_key(**tenant))).try_for_each(|(tenant, count)| {
            match access.tenants.get(*tenant).and_then(|row| row.quota.get("agents")) {
                Some(most) if count > most => Err(ChangeError::Invalid(format!(
                    "tenant `{tenant}` would have {count} agents, and a quota of {most}, which is the lowest of its own, the backup's and that at its deletion: raise its own, or restore fewer with --agent"
                ))),
                Some(_) | None => Ok(()),
            }
        })
    });
    if !call.try_edit(check).await?.changes || is_dry_run {
        return Ok(report);
    }
    let added = report
        .added
        .iter()
        .map(|(kind, count)| counted(count, kind.noun()));
    let added = added.reduce(|all, one| format!("{all}, {one}"));
    let effect = format!(
        "restored from a backup: {}",
        added.as_deref().unwrap_or("restrictions of agents")
    );
    // An operator can be an administrator, which raises an alert.
    let event = if rows.operators.is_empty() {
        EventType::BackupRestored
    } else {
        EventType::OperatorUpdated
    };
    for part in rows
        .split(ACCESS_PART_BYTES)
        .map_err(ChangeAccessError::Unreadable)?
    {
        let edit = Edit::new(&effect, |access: &mut Access| {
            adopt(access, &part);
            Ok(())
        });
        call.edit(edit.event(event)).await?;
    }
    Ok(report)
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
        call.record(EventType::BackupRestored, &details).await;
        if names.peek().is_none() {
            break;
        }
        "also restored".clone_into(&mut details);
    }
}
