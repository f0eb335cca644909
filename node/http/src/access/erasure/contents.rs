//! Erases the traces and logs of deleted agents and entities on all nodes.
//!
//! A deletion leaves its erasure in the ledger, where the node that writes this ledger finds it. Any node can have some of the records: a
//! message leaves hops where it enters the cluster, and agents move. So that node erases its own, lists the erasure in its row
//! `erasures/NODE`, and only then removes it from the ledger. It stays in the row until every member has applied it, so a member that was
//! down finds it there when it returns.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_actors::ports::unix_ms;
use caxton_metadata::{Change, ControlState, ERASED, ERASURES};
use caxton_store::{
    DueErasures, StoredLedger,
    history::{Erased, Erasure},
};
use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{RoundError, announcement::Announcement};
use crate::{app::App, ledgers::unless_deposed};

/// The shortest pause between two rounds, unless a request waits for the next.
const PAUSE: Duration = Duration::from_millis(500);
/// A round can read all files of traces, so the pause is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;
/// How long the request for a deletion waits for its erasure, which goes on without it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Erasures of all ledgers in one round, at up to 500 bytes each.
const ROUND_ERASURES_MAX: usize = 32_768;
/// An entity that deletes itself releases its last messages right after that commit. Their hops must be recorded before they are erased.
const RELEASE_GRACE: Duration = Duration::from_millis(100);

/// Lets a request start the next round of erasures at once, and wait for its end.
#[derive(Debug, Default)]
pub struct ErasureRounds {
    /// The number of requests so far.
    requested: watch::Sender<u64>,
    /// That number at the start of the last finished round.
    served: watch::Sender<u64>,
}

/// Waits until this node has erased the contents of what it has deleted, and the other nodes can do so.
pub(crate) async fn until_erased(app: &App) {
    let rounds = &app.erasure_rounds;
    rounds.requested.send_modify(|count| *count += 1);
    let (count, mut served) = (*rounds.requested.borrow(), rounds.served.subscribe());
    let _goes_on = timeout(REQUEST_TIMEOUT, served.wait_for(|served| *served >= count))
        .await
        .is_err();
}

/// Runs until it is dropped.
pub(super) async fn run(app: &Arc<App>) {
    let rounds = &app.erasure_rounds;
    let (mut requested, mut has_failed) = (rounds.requested.subscribe(), false);
    loop {
        let count = *requested.borrow_and_update();
        let (due, read) = due_erasures(app);
        let is_requested = count > *rounds.served.borrow();
        if !due.is_empty() && !is_requested {
            sleep(RELEASE_GRACE).await;
        }
        let begun = Instant::now();
        let result = round(app, due).await.and(read);
        rounds.served.send_replace(count);
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(%error, "traces and logs of deleted agents or entities are not erased everywhere yet; the node keeps trying");
        }
        has_failed = result.is_err();
        let pause = PAUSE.max(begun.elapsed().saturating_mul(PAUSE_FACTOR));
        let _paused = timeout(pause, requested.changed()).await;
    }
}

/// The ledgers of this node that have erasures, and the error of one that cannot be read.
fn due_erasures(app: &App) -> (Vec<(StoredLedger, DueErasures)>, Result<(), RoundError>) {
    let (ledgers, mut all, mut result) = (app.ledgers(), Vec::new(), Ok(()));
    let limit = ROUND_ERASURES_MAX.div_ceil(ledgers.len());
    for ledger in ledgers {
        match unless_deposed(ledger.due_erasures(limit)) {
            Ok(due) if due.is_empty() => {}
            Ok(due) => all.push((ledger, due)),
            Err(error) => result = Err(error.into()),
        }
    }
    (all, result)
}

/// After an error the erasures stay in their ledgers, and the next round repeats them.
async fn round(app: &Arc<App>, due: Vec<(StoredLedger, DueErasures)>) -> Result<(), RoundError> {
    let control = app.cluster.as_ref().map(|cluster| &*cluster.control);
    let rows = control.map(announcements).unwrap_or_default();
    let name = app.about.name.as_str();
    let (before, revision) = rows.get(name).cloned().unwrap_or_default();
    let others: BTreeMap<String, Announcement> = (rows.iter())
        .filter(|(node, _)| *node != name)
        .map(|(node, (announcement, _))| (node.clone(), announcement.clone()))
        .collect();
    let new = Vec::from_iter(due.iter().flat_map(|(_, due)| &due.erasures).cloned());
    let mut own = before.clone();
    let all: Vec<&Erasure> = before.due(&others).chain(&new).collect();
    let applied = if all.is_empty() {
        Ok(())
    } else {
        apply(app, Erased::contents(all)).await
    };
    if applied.is_ok() {
        own.confirm(&others);
    }
    if let Some(control) = control {
        let now_us = unix_ms(app.environment.now()).saturating_mul(1_000);
        own.add(&new, now_us);
        own.shorten(name, &control.members(), &others);
        if own != before {
            let name = format!("{ERASURES}{name}");
            let change = Change {
                // This node's copy of its row can be outdated, as after a restart.
                conditions: vec![(name.clone(), revision)],
                writes: vec![(name, Some(own.encode()))],
            };
            control.commit(change).await?;
        }
    }
    applied?;
    let finished = (due.into_iter()).map(|(ledger, due)| ledger.finish_erasures(due));
    for result in join_all(finished).await {
        unless_deposed(result)?;
    }
    forget_removed_members(app, &rows).await
}

/// Lets the leader delete the rows of removed members, once all members have applied the erasures in them.
async fn forget_removed_members(
    app: &App,
    rows: &BTreeMap<String, (Announcement, u64)>,
) -> Result<(), RoundError> {
    let leader = (app.cluster.as_ref())
        .filter(|cluster| cluster.leader().as_deref() == Some(app.about.name.as_str()));
    let Some(control) = leader.map(|cluster| &cluster.control) else {
        return Ok(());
    };
    let members = control.members();
    let of_members = || {
        let row = |member| rows.get(member).map(|(announcement, _)| announcement);
        members.iter().map(row)
    };
    let finished = (rows.iter())
        .filter(|(node, (row, _))| {
            !members.contains(*node) && row.is_applied_by(node, of_members())
        })
        .map(|(node, (_, revision))| (format!("{ERASURES}{node}"), *revision));
    let reports = (control.list(ERASED).into_iter())
        .filter(|(name, _)| {
            !(members.iter()).any(|member| name.strip_prefix(ERASED) == Some(member.as_str()))
        })
        .map(|(name, row)| (name.to_string(), row.revision));
    let conditions: Vec<(String, u64)> = finished.chain(reports).collect();
    // Without a readable cluster state no node was removed.
    if !conditions.is_empty() && !members.is_empty() {
        let writes = Vec::from_iter(conditions.iter().map(|(name, _)| (name.clone(), None)));
        control.commit(Change { conditions, writes }).await?;
    }
    Ok(())
}

/// The rows of all nodes, each with its revision.
fn announcements(control: &ControlState) -> BTreeMap<String, (Announcement, u64)> {
    let rows = control.list(ERASURES).into_iter();
    rows.filter_map(|(name, row)| {
        let announcement = Announcement::decode(&row.bytes).unwrap_or_default();
        Some((
            name.strip_prefix(ERASURES)?.to_owned(),
            (announcement, row.revision),
        ))
    })
    .collect()
}

/// Erases records of this node, in memory and on disk.
pub(super) async fn apply(app: &Arc<App>, erased: Erased) -> Result<(), RoundError> {
    let app = Arc::clone(app);
    let applied = tokio::task::spawn_blocking(move || {
        app.traces.apply(&erased);
        app.logs.apply(&erased);
        (app.history.iter()).try_for_each(|history| history.apply(&erased))
    });
    Ok(applied.await??)
}
