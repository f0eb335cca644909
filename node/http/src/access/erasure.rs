//! Erases the agents, messages and dead letters of tenants that are being deleted.
//!
//! Each node erases them in the ledgers that it writes, and reports those in its row `erased/NODE`. The leader frees the name when
//! every member has reported, and every partition is in some report. So a deletion outlasts restarts and elections.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use caxton_access::service::Author;
use caxton_actors::{ports::PartitionId, registry::PageOf};
use caxton_audit::{Ending, EventType};
use caxton_capabilities::TenantId;
use caxton_cluster::directory;
use caxton_metadata::{Change, ERASED};
use caxton_store::{DeadLetterFilter, StoredLedger};
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use crate::{agents::remove, app::App};

/// The pause between two rounds. A ledger counts as erased if two in a row find nothing: the last answers have arrived by then.
const ROUND: Duration = Duration::from_millis(500);
/// Agents that are removed at the same time, and dead letters in one commit.
const AGENTS_AT_ONCE: usize = 16;
const LETTERS_AT_ONCE: usize = 1_000;

/// A tenant, and when its deletion began.
type Deletion = (TenantId, u64);
/// Partitions; `None` stands for the ledger of the node itself.
type Ledgers = BTreeSet<Option<PartitionId>>;
type Report = Vec<(Deletion, Ledgers)>;

/// Runs until it is dropped.
pub(crate) async fn run(app: Arc<App>) {
    let mut changes = app.access.changes();
    // The ledgers that had nothing in the last round, and those that are erased.
    let mut progress: BTreeMap<Deletion, (Ledgers, Ledgers)> = BTreeMap::new();
    loop {
        let deletions = changes.borrow_and_update().access.deletions();
        progress.retain(|deletion, _| deletions.contains(deletion));
        for deletion in &deletions {
            let (before, erased) = progress.entry(deletion.clone()).or_default();
            let empty = erase(&app, &deletion.0).await;
            erased.extend(empty.intersection(before));
            *before = empty;
        }
        let report: Report = progress
            .iter()
            .map(|(deletion, (_, erased))| (deletion.clone(), erased.clone()))
            .collect();
        let is_reported = publish(&app, &report).await;
        for (deletion, erased) in &report {
            if erased.contains(&None) && is_complete(&app, deletion) {
                finish(&app, deletion).await;
            }
        }
        if !deletions.is_empty() || !is_reported {
            sleep(ROUND).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

/// One round. Returns the ledgers that had nothing of a tenant without agents.
async fn erase(app: &App, tenant: &TenantId) -> Ledgers {
    let is_listed = app.cluster.as_ref().is_some_and(|cluster| {
        directory::has_agents(&cluster.control, &cluster.state().borrow(), tenant)
    });
    let page = PageOf {
        tenant: Some(tenant.clone()),
        after: None,
        limit: usize::MAX,
    };
    let Ok(agents) = app.tree.registry.page(page).await else {
        return Ledgers::new();
    };
    if is_listed || !agents.is_empty() {
        let removals = stream::iter(agents).for_each_concurrent(AGENTS_AT_ONCE, async |agent| {
            if let Err(error) = remove(app, agent.address.clone()).await {
                tracing::debug!(agent = %agent.address, %error, "an agent of a deleted tenant is not removed yet");
            }
        });
        removals.await;
        return Ledgers::new();
    }
    let mut empty = Ledgers::new();
    for ledger in app.ledgers() {
        if purge(&ledger, tenant).await == Some(0) {
            empty.insert(ledger.partition());
        }
    }
    empty
}

/// Deletes the tenant's dead letters, and returns how many there were; `None` after an error.
async fn purge(ledger: &StoredLedger, tenant: &TenantId) -> Option<usize> {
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
        let scan = scan.await.ok()?.ok()?;
        let messages: Vec<_> = scan.found.iter().map(|letter| letter.message).collect();
        if !messages.is_empty() {
            ledger.purge_dead_letters(&messages).await.ok()?;
        }
        (after, purged) = (scan.next, purged + messages.len());
        if after.is_none() {
            // A deposed leader has old rows.
            return ledger.flush().await.ok().map(|_| purged);
        }
    }
}

/// Returns whether this node's row has the report.
async fn publish(app: &App, report: &Report) -> bool {
    let Some(cluster) = &app.cluster else {
        return true;
    };
    let name = format!("{ERASED}{}", app.about.name);
    let wanted = serde_json::to_vec(report)
        .ok()
        .filter(|_| !report.is_empty());
    if cluster.control.get(&name).map(|row| row.bytes.to_vec()) == wanted {
        return true;
    }
    let change = Change {
        conditions: Vec::new(),
        writes: vec![(name, wanted)],
    };
    cluster.control.commit(change).await.is_ok()
}

/// Whether this node leads, and all ledgers of the cluster are erased.
fn is_complete(app: &App, deletion: &Deletion) -> bool {
    let Some(cluster) = &app.cluster else {
        return true;
    };
    if cluster.leader().as_deref() != Some(app.about.name.as_str()) {
        return false;
    }
    let mut all = Ledgers::new();
    for member in cluster.control.members() {
        let row = cluster.control.get(&format!("{ERASED}{member}"));
        let report: Report = row
            .and_then(|row| serde_json::from_slice(&row.bytes).ok())
            .unwrap_or_default();
        match report
            .into_iter()
            .find(|(reported, _)| reported == deletion)
        {
            Some((_, erased)) if erased.contains(&None) => all.extend(erased),
            Some(_) | None => return false,
        }
    }
    app.partitions.as_ref().is_none_or(|partitions| {
        let layout = partitions.service.layout();
        layout
            .partitions
            .keys()
            .all(|partition| all.contains(&Some(*partition)))
    })
}

/// Revokes the tenant's enrolment tokens, and frees its name. After a failure the next round tries again.
async fn finish(app: &App, (tenant, begun_ms): &Deletion) {
    if let Some(devices) = &app.devices {
        for (id, token) in devices.tokens() {
            if token.terms.tenant == *tenant
                && !token.is_revoked
                && devices.revoke_token(&id).await.is_err()
            {
                return;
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
    if changed.await.is_ok_and(|changed| changed.epoch.is_some()) {
        let event = app.audit.event(
            EventType::ResourceDeleted,
            "erase",
            &format!("tenant:{tenant}"),
        );
        app.audit.append(event.ended(
            Ending::Success,
            "all nodes have erased its agents, messages and dead letters",
        ));
        tracing::info!(%tenant, "tenant deleted");
    }
}
