//! The invariants of a run.
//!
//! - `violation`: their names, and how a broken one is reported
//! - `snapshot`: reads all ledgers of an idle cluster
//! - `messages`: compares that with what clients were told

mod messages;
mod snapshot;
mod violation;

use std::time::Duration;

use tokio::time::{Instant, sleep};
pub(crate) use violation::{Invariant, Violation};

use crate::{
    cluster::{self, PROGRESS_WITHIN},
    events, faults,
    machine::host,
    workload::{restore::Rollback, task},
};

/// Ends all faults, waits until the cluster is idle, and checks it. Returns the number of handled messages.
pub(crate) async fn finish(rollback: Option<Rollback>) -> Result<usize, Violation> {
    cluster::heal();
    events::announce("no further fault follows; the checks begin".to_owned());
    let members = cluster::members();
    let have_started = || members.iter().all(|node| cluster::running(*node).is_some());
    cluster::until("all nodes start", have_started).await?;
    // A timer that was set by a clock that was ahead is due only then.
    if events::has_reached("fault: ClockStep") {
        for node in &members {
            host::with(*node, |host| host.clock_step_ms = faults::CLOCK_STEP_MS_MAX);
        }
    }
    (members.iter()).for_each(|node| faults::set_drain(*node, false));
    cluster::until_healthy().await?;
    let deadline = Instant::now() + PROGRESS_WITHIN;
    loop {
        let checked = snapshot::take().and_then(|snapshot| {
            messages::check(&task::all(), &snapshot, rollback)?;
            Ok(snapshot.logs.values().map(Vec::len).sum())
        });
        match checked {
            Err(violation) if violation.may_pass && Instant::now() < deadline => {
                sleep(Duration::from_secs(1)).await;
            }
            checked => return checked,
        }
    }
}
