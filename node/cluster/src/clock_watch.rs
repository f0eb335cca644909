//! Watches this machine's clock while the node runs: logs and audits jumps, asks other members for their time, and
//! saves the latest time for the next start.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use caxton_audit::{Ending, EventType};
use caxton_audit_service::Audit;
use caxton_environment::{Environment, clocks::Disagreement};
use caxton_files::durable;
use futures_util::future::join_all;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::{member_service::TIME, start::Cluster};

/// File with the latest time that this node has reached, in Unix milliseconds.
const FILE: &str = "clock";
const LOOK_EVERY: Duration = Duration::from_secs(1);
const WRITE_EVERY: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_secs(30);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Members that are asked: enough clocks for a cluster of any size.
const ASKED_MAX: usize = 15;
/// How often a contradicted clock is logged again.
const REPEAT_EVERY: Duration = Duration::from_secs(60 * 60);

/// Restores the latest time that was reached before this start.
pub fn restore(data: &Path, environment: &Environment) {
    let path = data.join(FILE);
    let text = fs::read_to_string(&path).unwrap_or_default();
    let Ok(reached) = text.trim().parse() else {
        return;
    };
    if let Some(behind) = environment.restore_reached(reached) {
        tracing::warn!(
            behind_s = behind.as_secs(),
            file = %path.display(),
            "this machine's clock is behind the latest time that the node has seen: credentials that had expired by then stay expired. If the clock is right, stop the node, remove the file, and start the node again"
        );
    }
}

/// Watches the clock until the node stops.
pub async fn watch(
    data: PathBuf,
    environment: Arc<Environment>,
    audit: Arc<Audit>,
    cluster: Option<Arc<Cluster>>,
    stop: CancellationToken,
) {
    let mut tick = tokio::time::interval(LOOK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut written, mut asked) = (None::<Instant>, None::<(Instant, usize)>);
    let mut reported = None::<Instant>;
    let is_over = |at: Option<Instant>, every| at.is_none_or(|at| at.elapsed() >= every);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = tick.tick() => {}
        }
        if let Some(cluster) = &cluster {
            let connected = connected(cluster).len();
            let is_news = asked.is_none_or(|(_, then)| connected > then);
            if is_news || is_over(asked.map(|(at, _)| at), ASK_EVERY) {
                ask(&environment, cluster).await;
                asked = Some((Instant::now(), connected));
            }
        }
        if let Some(by_ms) = environment.look_at_clock() {
            report_jump(&audit, by_ms);
        }
        match environment.clock_disagreement() {
            Some(disagreement) if is_over(reported, REPEAT_EVERY) => {
                report_disagreement(&disagreement);
                reported = Some(Instant::now());
            }
            Some(_) => {}
            None => reported = None,
        }
        if is_over(written, WRITE_EVERY) {
            written = Some(Instant::now());
            keep(&data, &environment);
        }
    }
}

fn report_jump(audit: &Audit, by_ms: i64) {
    tracing::warn!(by_ms, "this machine's clock was set");
    let event = audit.event(EventType::ClockChanged, "set", "clock");
    let words = format!("by {by_ms} ms");
    audit.append(event.ended(Ending::Success, &words));
}

fn report_disagreement(disagreement: &Disagreement) {
    tracing::error!(%disagreement, "the clocks of other members contradict this node's clock, which is not used to sign certificates");
}

fn keep(data: &Path, environment: &Environment) {
    let path = data.join(FILE);
    let text = format!("{}\n", environment.lasting_ms());
    if let Err(error) = durable::write(&path, text.as_bytes(), 0o600) {
        tracing::debug!(%error, "the latest time cannot be saved");
    }
}

fn connected(cluster: &Cluster) -> Vec<caxton_mesh::PeerName> {
    let view = cluster.mesh.view().borrow().clone();
    let others = view.members.iter();
    let others = others.filter(|member| !member.is_own && member.is_connected);
    others
        .take(ASKED_MAX)
        .map(|member| Arc::clone(&member.name))
        .collect()
}

/// Asks connected members for their time.
async fn ask(environment: &Environment, cluster: &Cluster) {
    let calls = connected(cluster).into_iter().map(|member| async move {
        let begun = Instant::now();
        let answer = cluster.mesh.call(&member, TIME, (), ASK_TIMEOUT);
        let wall_ms: i64 = answer.await.ok()?.try_into().ok()?;
        let one_way_ms = i64::try_from(begun.elapsed().as_millis() / 2).ok()?;
        environment.note_clock(&member, wall_ms.saturating_add(one_way_ms));
        Some(())
    });
    join_all(calls).await;
}
