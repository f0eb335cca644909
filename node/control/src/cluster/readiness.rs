//! The health checks that fail on a member. Each member publishes its own, so that every node can report them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use caxton_mesh::membership::Facts;

use crate::checks::{Check, CheckStatus};

/// Fact with the names of the failing checks, separated by commas.
const FACT: &str = "failing";

/// The checks that failed on this node when they last ran.
#[derive(Debug, Default)]
pub struct FailingChecks(Mutex<Vec<&'static str>>);

impl FailingChecks {
    fn names(&self) -> MutexGuard<'_, Vec<&'static str>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes over new results. The membership already shows that a node starts or stops.
    pub fn update(&self, checks: &[Check]) {
        let failing = checks
            .iter()
            .filter(|check| check.outcome == CheckStatus::Fail && check.name != "lifecycle");
        *self.names() = failing.map(|check| check.name).collect();
    }

    /// Whether this node was removed from its cluster, or its certificate was revoked.
    pub fn is_excluded(&self) -> bool {
        self.names().contains(&"members")
    }

    pub(super) fn publish(&self, facts: &mut Facts) {
        let names = self.names().join(",");
        if !names.is_empty() {
            facts.insert(FACT.to_owned(), names);
        }
    }
}

/// The checks that fail on the member with these facts.
pub fn failing_checks(facts: &Facts) -> Vec<String> {
    let names = facts.get(FACT).into_iter().flat_map(|fact| fact.split(','));
    names.map(str::to_owned).collect()
}
