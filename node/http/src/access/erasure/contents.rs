//! Erases the traces and logs of deleted agents and entities on all nodes.
//!
//! Any node can have some of them: a message leaves hops where it enters the cluster, and agents move. So the node that has deleted one
//! erases its own records, and lists the erasure in its row `erasures/NODE` until every member has applied it. A member that was down
//! finds it there when it returns.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use caxton_actors::ports::unix_ms;
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{Change, ControlState, ERASURES};
use caxton_store::history::{Deletions, Erased, Erasure};
use tokio::time::{Instant, sleep, timeout};

use super::{RoundError, announcement::Announcement};
use crate::app::App;

/// The shortest pause between two rounds, unless a request waits for the next.
const PAUSE: Duration = Duration::from_millis(500);
/// A round can read all files of traces, so the pause is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;
/// How long the request for a deletion waits for its erasure, which goes on without it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's erasures that are not finished.
#[derive(Default)]
struct Backlog {
    unapplied: Vec<Erasure>,
    unannounced: Vec<Erasure>,
}

/// Begins to erase the contents of an agent with this id, or of one of its entities, which was just deleted.
pub(crate) fn erase(app: &App, deleted: Address, agent: AgentId) {
    let since = app
        .environment
        .now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let at_us = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
    app.traces
        .deletions()
        .add(Erasure::new(deleted, agent, at_us));
}

/// Waits until this node has erased the contents of what it has deleted, and the other nodes can do so.
pub(crate) async fn until_erased(app: &App) {
    let _goes_on = timeout(REQUEST_TIMEOUT, app.traces.deletions().until_done()).await;
}

/// Runs until it is dropped.
pub(super) async fn run(app: &Arc<App>) {
    let (deletions, mut backlog, mut has_failed) =
        (app.traces.deletions(), Backlog::default(), false);
    let mut revision = (app.cluster.as_ref()).map(|cluster| cluster.control.revision());
    loop {
        let (begun, (new, count)) = (Instant::now(), deletions.take());
        for list in [&mut backlog.unapplied, &mut backlog.unannounced] {
            list.extend_from_slice(&new);
            Deletions::bound(list);
        }
        if let Some(revision) = &mut revision {
            revision.mark_unchanged();
        }
        let result = round(app, &mut backlog).await;
        deletions.set_done(count);
        if let (Err(error), false) = (&result, has_failed) {
            tracing::warn!(%error, "traces and logs of deleted agents or entities are not erased everywhere yet; the node keeps trying");
        }
        has_failed = result.is_err();
        let pause = PAUSE.max(begun.elapsed().saturating_mul(PAUSE_FACTOR));
        let _paused = timeout(pause, deletions.until_awaited()).await;
        let changed = async {
            let is_changed = match &mut revision {
                Some(revision) => revision.changed().await.is_ok(),
                None => false,
            };
            if !is_changed {
                pending::<()>().await;
            }
        };
        tokio::select! {
            () = deletions.until_added() => {}
            () = changed => {}
            () = sleep(PAUSE), if has_failed => {}
        }
    }
}

async fn round(app: &Arc<App>, backlog: &mut Backlog) -> Result<(), RoundError> {
    let control = app.cluster.as_ref().map(|cluster| &*cluster.control);
    let mut others = control.map(announcements).unwrap_or_default();
    let (before, revision) = others.remove(app.about.name.as_str()).unwrap_or_default();
    let others: BTreeMap<String, Announcement> = (others.into_iter())
        .map(|(node, (announcement, _))| (node, announcement))
        .collect();
    let mut own = before.clone();
    let due: Vec<&Erasure> = before.due(&others).chain(&backlog.unapplied).collect();
    let applied = if due.is_empty() {
        Ok(())
    } else {
        apply(app, Erased::contents(due)).await
    };
    if applied.is_ok() {
        backlog.unapplied.clear();
        own.confirm(&others);
    }
    if let Some(control) = control {
        let now_us = unix_ms(app.environment.now()).saturating_mul(1_000);
        own.add(&backlog.unannounced, now_us);
        own.shorten(control.name(), &control.members(), &others);
        if own != before {
            let name = format!("{ERASURES}{}", app.about.name);
            let change = Change {
                // This node's copy of its row can be outdated, as after a restart.
                conditions: vec![(name.clone(), revision)],
                writes: vec![(name, Some(own.encode()))],
            };
            control.commit(change).await?;
        }
    }
    backlog.unannounced.clear();
    applied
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
