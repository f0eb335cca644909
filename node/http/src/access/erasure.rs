//! Erases the agents, messages, dead letters, stored replies, traces and logs of tenants that are being deleted. `contents` erases
//! the traces and logs of single agents and entities.
//!
//! Each node erases them in the ledgers that it writes, and reports those in its row `erased/NODE`. The leader frees the name when
//! every member has reported, and every partition is in some report. So a deletion outlasts restarts and elections.

mod announcement;
pub(crate) mod contents;
mod progress;

use std::{collections::BTreeMap, error::Error, sync::Arc, time::Duration};

use caxton_access::service::Author;
use caxton_actors::registry::PageOf;
use caxton_audit::{Ending, EventType};
use caxton_capabilities::TenantId;
use caxton_cluster::directory;
use caxton_mesh::membership::State;
use caxton_metadata::{Change, ERASED};
use caxton_store::{DeadLetterFilter, StoredLedger, history::Erased};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use self::progress::{Ledgers, MemberReport, NodeReport, Pending, Progress};
use crate::{agents::remove, app::App};

/// The pause between two rounds.
const ROUND: Duration = Duration::from_millis(500);
/// Agents that are removed at the same time, and those whose records are read at once.
const AGENTS_AT_ONCE: usize = 32;
const RECORDS_AT_ONCE: usize = 512;
/// Dead letters in one commit.
const LETTERS_AT_ONCE: usize = 1_000;

/// A tenant, and when its deletion began.
type Deletion = (TenantId, u64);
type Report = Vec<(Deletion, NodeReport)>;
/// It is only logged, and the next round tries again.
type RoundError = Box<dyn Error + Send + Sync>;

/// Runs until it is dropped.
pub(crate) async fn run(app: Arc<App>) {
    tokio::join!(contents::run(&app), erase_tenants(&app));
}

async fn erase_tenants(app: &Arc<App>) {
    let mut changes = app.access.changes();
    let mut all: BTreeMap<Deletion, Progress> = BTreeMap::new();
    loop {
        let deletions = changes.borrow_and_update().access.deletions();
        all.retain(|deletion, _| deletions.contains(deletion));
        let report: Report = (all.iter())
            .map(|(deletion, progress)| (deletion.clone(), progress.report.clone()))
            .collect();
        let unpublished = publish(app, &report)
            .await
            .err()
            .map(|error| error.to_string());
        for deletion in &deletions {
            let progress = all.entry(deletion.clone()).or_default();
            let error = round(app, deletion, progress).await.err();
            let error = error
                .map(|error| error.to_string())
                .or_else(|| unpublished.clone());
            if progress.count(error.is_some()) {
                tracing::warn!(tenant = %deletion.0, error, "a deleted tenant cannot be erased; the node keeps trying");
            }
        }
        if !deletions.is_empty() || unpublished.is_some() {
            sleep(ROUND).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn round(
    app: &Arc<App>,
    deletion: &Deletion,
    progress: &mut Progress,
) -> Result<(), RoundError> {
    let mut empty = Ledgers::new();
    let mut erased = erase(app, &deletion.0, &progress.report.erased, &mut empty).await;
    // The node's own ledger stands for its traces and logs too. It is empty only when no node has an agent of the tenant.
    if empty.contains(&None)
        && !progress.report.erased.contains(&None)
        && let Err(error) = contents::apply(app, Erased::tenant(deletion.0.clone())).await
    {
        empty.remove(&None);
        erased = Err(error);
    }
    progress.found_empty(empty);
    let leads = (app.cluster.as_ref())
        .is_none_or(|cluster| cluster.leader().as_deref() == Some(app.about.name.as_str()));
    if leads && progress.report.erased.contains(&None) && pending(app, deletion).is_none() {
        finish(app, deletion).await?;
    }
    erased
}

/// Adds the ledgers to `empty` that had nothing of a tenant without agents. Those that are `reported` need no search for
/// its requests, which takes long.
async fn erase(
    app: &App,
    tenant: &TenantId,
    reported: &Ledgers,
    empty: &mut Ledgers,
) -> Result<(), RoundError> {
    let is_listed = app.cluster.as_ref().is_some_and(|cluster| {
        directory::has_agents(&cluster.control, &cluster.state().borrow(), tenant)
    });
    // Shards can survive the loss of their agent.
    for port in app.tree.gateway.routes().units() {
        if port.address.tenant == *tenant
            && port.address.shard.is_some()
            && !app.tree.gateway.exists(&port.address.without_entity())
        {
            app.tree.registry.remove(port.address.clone()).await?;
        }
    }
    if remove_agents(app, tenant).await? || is_listed {
        return Ok(());
    }
    let mut result = Ok(());
    for ledger in app.ledgers() {
        let erased = async {
            let mut rows = purge(&ledger, tenant).await?;
            if !reported.contains(&ledger.partition()) {
                rows += ledger.erase_requests(tenant).await?;
            }
            Ok(rows)
        };
        match erased.await {
            Ok(rows) => empty.extend((rows == 0).then(|| ledger.partition())),
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Removes the tenant's agents on this node, also after one has failed. Returns whether there were any.
async fn remove_agents(app: &App, tenant: &TenantId) -> Result<bool, RoundError> {
    let (mut after, mut result) = (None, Ok(()));
    loop {
        let page = PageOf {
            tenant: Some(tenant.clone()),
            after: after.clone(),
            limit: RECORDS_AT_ONCE,
        };
        let agents = app.tree.registry.page(page).await?;
        let Some(last) = agents.last() else {
            return result.map(|()| after.is_some());
        };
        after = Some(last.address.clone());
        let removals = stream::iter(agents).map(|agent| remove(app, agent.address));
        let mut removals = removals.buffer_unordered(AGENTS_AT_ONCE);
        while let Some(removed) = removals.next().await {
            if let Err(error) = removed {
                result = Err(error.into());
            }
        }
    }
}

/// Deletes the tenant's dead letters, and returns how many there were.
async fn purge(ledger: &StoredLedger, tenant: &TenantId) -> Result<usize, RoundError> {
    let (mut after, mut purged) = (None, 0);
    loop {
        let filter = DeadLetterFilter {
            tenant: Some(tenant.clone()),
            ..DeadLetterFilter::default()
        };
        let reader = ledger.clone();
        let scan = tokio::task::spawn_blocking(move || {
            reader.scan_dead_letters(&filter, after, LETTERS_AT_ONCE)
        });
        let scan = scan.await??;
        let messages: Vec<_> = scan.found.iter().map(|letter| letter.message).collect();
        if !messages.is_empty() {
            ledger.purge_dead_letters(&messages).await?;
        }
        (after, purged) = (scan.next, purged + messages.len());
        if after.is_none() {
            // A deposed leader has old rows.
            ledger.flush().await?;
            return Ok(purged);
        }
    }
}

/// Writes the report into this node's row.
async fn publish(app: &App, report: &Report) -> Result<(), RoundError> {
    let Some(cluster) = &app.cluster else {
        return Ok(());
    };
    let name = format!("{ERASED}{}", app.about.name);
    let wanted = serde_json::to_vec(report)
        .ok()
        .filter(|_| !report.is_empty());
    if cluster.control.get(&name).map(|row| row.bytes.to_vec()) == wanted {
        return Ok(());
    }
    let change = Change {
        conditions: Vec::new(),
        writes: vec![(name, wanted)],
    };
    cluster.control.commit(change).await?;
    Ok(())
}

/// What a deletion waits for in the cluster; `None` if all its ledgers are erased.
pub(super) fn pending(app: &App, deletion: &Deletion) -> Option<Pending> {
    let cluster = app.cluster.as_ref()?;
    let view = cluster.mesh.view().borrow().clone();
    let mut members = Vec::new();
    for name in cluster.control.members() {
        let row = cluster.control.get(&format!("{ERASED}{name}"));
        let all: Option<Report> = row.and_then(|row| serde_json::from_slice(&row.bytes).ok());
        let own = all.into_iter().flatten().find(|(of, _)| of == deletion);
        members.push(MemberReport {
            is_running: (view.member(&name))
                .is_some_and(|one| matches!(one.state, State::Alive | State::Suspect)),
            name,
            report: own.map(|(_, report)| report).unwrap_or_default(),
        });
    }
    let layout = app.partitions.as_ref().map(|all| all.service.layout());
    let partitions = layout.iter().flat_map(|layout| layout.partitions.keys());
    Pending::of(&members, &Vec::from_iter(partitions.copied()))
}

/// Revokes the tenant's enrolment tokens, and frees its name.
async fn finish(app: &App, (tenant, begun_ms): &Deletion) -> Result<(), RoundError> {
    if let Some(devices) = &app.devices {
        for (id, token) in devices.tokens() {
            if token.terms.tenant == *tenant && !token.is_revoked {
                devices.revoke_token(&id).await?;
            }
        }
    }
    let author = Author {
        operator: app.access.owner(),
        force: false,
    };
    let changed = app.access.change(author, |access| {
        access.end_deletion(tenant, *begun_ms);
        Ok(())
    });
    if changed.await?.epoch.is_some() {
        let event = app.audit.event(
            EventType::AdminDeleted,
            "erase",
            &format!("tenant:{tenant}"),
        );
        app.audit.append(event.ended(
            Ending::Success,
            "all nodes have erased its agents, messages, dead letters, traces and logs",
        ));
        tracing::info!(%tenant, "tenant deleted");
    }
    Ok(())
}
