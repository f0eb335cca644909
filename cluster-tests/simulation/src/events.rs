//! What has happened in a run: the hash of all events, their history, the rare branches that it has reached, and its first violation.
//!
//! The texts of the product's log are constants, so each of them names a branch. That is how a run knows its rare branches without a
//! mark in the product.

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use caxton_capabilities::hex::hex;
use caxton_store::invariants;
use sha2::{Digest as _, Sha256};
use tracing::{Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, filter::Targets, layer::Context, prelude::*};

use crate::{
    check::{Invariant, Violation},
    machine::NodeId,
    scheduler,
    workload::TaskId,
};

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Task(TaskId),
    /// A fault, or a step of the operator.
    Cluster,
    Log(Level),
}

#[derive(Debug)]
struct Event {
    at_ms: u64,
    node: Option<NodeId>,
    subject: Subject,
    text: String,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, millis) = (self.at_ms / 1_000, self.at_ms % 1_000);
        let node = self.node.map(|node| node.to_string()).unwrap_or_default();
        write!(f, "{seconds:4}.{millis:03} {node:8} ")?;
        match self.subject {
            Subject::Task(task) => write!(f, "{task}: {}", self.text),
            Subject::Cluster => write!(f, "-- {}", self.text),
            Subject::Log(level) => write!(f, "{level} {}", self.text),
        }
    }
}

#[derive(Default)]
struct Events {
    hash: Sha256,
    history: Vec<Event>,
    reached: BTreeSet<String>,
    violation: Option<Violation>,
}

crate::state!(Events);

/// Adds an event to the hash only, such as a packet.
pub(crate) fn hash(facts: &[u64]) {
    let now_ms = scheduler::now_ms();
    state(|events| {
        for fact in facts.iter().chain([&now_ms]) {
            events.hash.update(fact.to_le_bytes());
        }
    });
}

/// Adds an event to the history. What a killed process does in its last step is left out.
pub(crate) fn record(subject: Subject, text: String) {
    if !scheduler::is_alive(scheduler::current()) {
        return;
    }
    let event = Event {
        at_ms: scheduler::now_ms(),
        node: scheduler::current_node(),
        subject,
        text,
    };
    hash(&[event.node.map_or(0, |node| node.0)]);
    state(|events| {
        // The fields of a log line can contain the path of the temporary folder.
        if !matches!(subject, Subject::Log(_)) {
            events.hash.update(&event.text);
        }
        events.history.push(event);
    });
}

/// Records a fault, or a step of the operator.
pub(crate) fn announce(text: String) {
    record(Subject::Cluster, text);
}

/// Notes that the run has reached a branch.
pub(crate) fn reach(branch: &str) {
    state(|events| {
        if !events.reached.contains(branch) {
            events.reached.insert(branch.to_owned());
        }
    });
}

/// Ends the run after the present step.
pub(crate) fn fail(violation: Violation) {
    state(|events| {
        events.violation.get_or_insert(violation);
    });
}

pub(crate) fn has_failed() -> bool {
    state(|events| events.violation.is_some())
}

pub(crate) fn violation() -> Option<Violation> {
    state(|events| events.violation.clone())
}

pub(crate) fn digest() -> String {
    let digest = state(|events| events.hash.clone().finalize());
    hex(&digest).chars().take(16).collect()
}

pub(crate) fn has_reached(branch: &str) -> bool {
    state(|events| events.reached.contains(branch))
}

pub(crate) fn reached() -> BTreeSet<String> {
    state(|events| events.reached.clone())
}

/// The wanted events, one in each line.
pub(crate) fn history(is_wanted: impl Fn(Subject) -> bool) -> String {
    state(|events| {
        let wanted = events.history.iter().filter(|one| is_wanted(one.subject));
        wanted.map(|event| format!("{event}\n")).collect()
    })
}

struct Log;

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &tracing::Event<'_>, _context: Context<'_, S>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _infallible = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        if scheduler::is_alive(scheduler::current()) {
            reach(&message);
            if message == invariants::LOG_MESSAGE {
                fail(Violation::new(
                    Invariant::Assertion,
                    fields.trim().to_owned(),
                ));
            }
            record(Subject::Log(*event.metadata().level()), message + &fields);
        }
    }
}

/// Records the log of the product, until the result is dropped.
pub(crate) fn record_log() -> tracing::subscriber::DefaultGuard {
    let own = Targets::new().with_target("caxton", Level::DEBUG);
    tracing_subscriber::registry()
        .with(own)
        .with(Log)
        .set_default()
}
