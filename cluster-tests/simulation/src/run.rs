//! Runs one seed of a scenario, and reports its result.

use std::{backtrace::Backtrace, collections::BTreeSet, panic, sync::mpsc, time::Duration};

use caxton_actors::blocking;

use crate::{
    chance,
    check::{Invariant, Violation},
    cluster, events,
    scenarios::Scenario,
    scheduler,
};

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub scenario: Scenario,
    pub seed: u64,
    /// The number of nodes; the scenario chooses without it.
    pub nodes: Option<usize>,
    /// Whether the report has all events.
    pub with_history: bool,
}

#[derive(Debug)]
pub struct Report {
    /// Of all events. It is the same for the same settings.
    pub hash: String,
    pub simulated: Duration,
    /// The messages that agents have handled.
    pub messages: usize,
    pub reached: BTreeSet<String>,
    pub history: String,
    /// The broken invariant, after the history of the messages concerned.
    pub violation: Option<String>,
}

/// Call it once in a process, on a new thread, whose `getrandom` is [`chance::fill`]: the hash maps of the standard library and the
/// choices of tokio and openraft draw from that.
///
/// # Errors
/// The temporary folder cannot be written.
pub fn run(settings: Settings) -> anyhow::Result<Report> {
    chance::begin(settings.seed);
    let folder = tempfile::tempdir()?;
    cluster::prepare(folder.path().to_owned())?;
    // The certificates have drawn a number of times that is not known.
    chance::begin(settings.seed);
    blocking::stay_on_this_thread(|| chance::pick(&[0, 0, 1, 5].map(Duration::from_millis)));
    panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::force_capture().to_string();
        let is_own = |line: &&str| line.contains(": caxton_") || line.contains(": <caxton_");
        let frames: Vec<_> = backtrace.lines().filter(is_own).collect();
        let text = format!("{panic}\n{}", frames.join("\n"));
        events::fail(Violation::new(Invariant::Assertion, text));
    }));
    let (_recording, (sender, handled)) = (events::record_log(), mpsc::channel());
    scheduler::run(async move {
        match (settings.scenario.direct)(settings).await {
            Ok(messages) => drop(sender.send(messages)),
            Err(violation) => events::fail(violation),
        }
    });
    Ok(Report {
        hash: events::digest(),
        simulated: Duration::from_millis(scheduler::now_ms()),
        messages: handled.try_recv().unwrap_or(0),
        reached: events::reached(),
        history: events::history(|_| settings.with_history),
        violation: events::violation().map(|violation| violation.to_string()),
    })
}
