//! What all runs of a node share, and the events that they report.

use std::sync::{Arc, OnceLock, Weak};

use super::{Approval, RunDetails, RunRecord, parts::Streams};
use crate::{
    gateway::Gateway,
    ports::{Programs, Version},
};

/// Receives events of runs after their commits. It MUST NOT block. A crash right after a commit loses its event.
pub trait RunObserver: Send + Sync + 'static {
    /// A call was held, or its approval has expired.
    fn approval_changed(&self, approval: &Approval);

    /// A run has ended.
    fn run_ended(&self, record: &RunRecord, details: &RunDetails);
}

#[derive(Default)]
pub(crate) struct Runs {
    pub(crate) observer: OnceLock<Box<dyn RunObserver>>,
    /// They refer to the gateway.
    pub(crate) programs: OnceLock<Weak<dyn Programs>>,
    pub(crate) streams: Streams,
}

impl Runs {
    /// Reports a committed end to the observer, and to the readers of the run's stream.
    pub(crate) fn report_end(&self, record: &RunRecord, details: &RunDetails) {
        if let Some(observer) = self.observer.get() {
            observer.run_ended(record, details);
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
