//! What all runs of a node share, and the events that they report.

use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;

use super::{Approval, RunDetails, RunRecord, audit_outbox::InFlight, parts::Streams};
use crate::{
    gateway::Gateway,
    ports::{Programs, Version},
};

/// The audit log, as runs use it. An event is a line of text that only the observer reads. No method may block.
pub trait RunObserver: Send + Sync + 'static {
    /// The event for the present state of an approval, if that has one.
    fn approval_event(&self, approval: &Approval) -> Option<String>;

    /// The event for the end of a run, if that has one.
    fn end_event(&self, record: &RunRecord, details: &RunDetails) -> Option<String>;

    /// Queues an event at once. The future returns whether it is on disk.
    fn record(&self, line: &str) -> BoxFuture<'static, bool>;

    /// Records those of the events that the log does not have. Returns whether all are on disk.
    fn record_missing(&self, lines: Vec<String>) -> BoxFuture<'static, bool>;

    /// Queues an event that no ledger has. It waits in memory while the log cannot be written.
    fn append(&self, line: &str);
}

#[derive(Default)]
pub(crate) struct Runs {
    observer: OnceLock<Box<dyn RunObserver>>,
    pub(super) in_flight: InFlight,
    /// They refer to the gateway.
    pub(crate) programs: OnceLock<Weak<dyn Programs>>,
    pub(crate) streams: Streams,
}

impl Runs {
    pub(super) fn observer(&self) -> Option<&dyn RunObserver> {
        self.observer.get().map(|observer| &**observer)
    }

    /// Reports a run that has ended with the deletion of its entity, which leaves no key for its event.
    pub(crate) fn report_deleted(&self, record: &RunRecord, details: &RunDetails) {
        if let Some(observer) = self.observer()
            && let Some(line) = observer.end_event(record, details)
        {
            observer.append(&line);
        }
        self.streams.ended(record.id);
    }

    pub(crate) fn programs(&self) -> Option<Arc<dyn Programs>> {
        self.programs.get()?.upgrade()
    }
}

impl Gateway {
    /// Sets the receiver of the events of runs, once, before agents start.
    pub fn observe_runs(&self, observer: impl RunObserver) {
        let _set_before = self.runs().observer.set(Box::new(observer));
    }

    /// Whether any policy demands approvals. Cheap enough for each message.
    #[must_use]
    pub fn has_approval_rules(&self) -> bool {
        self.parts().trust.now().has_approval_rules()
    }

    /// Whether the durable messages of a version are runs.
    #[must_use]
    pub fn has_journal(&self, version: &Version) -> bool {
        self.runs()
            .programs()
            .is_some_and(|programs| programs.journal_limit(version) > 0)
    }
}
