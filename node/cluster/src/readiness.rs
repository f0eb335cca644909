//! What the health checks of a member have found. Each member publishes its own, so that every node can report them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use caxton_mesh::membership::Facts;

use crate::checks::{self, Check, CheckStatus};

/// The checks that fail. Each of these facts has names, separated by commas.
const FAILING: &str = "failing";
/// The checks that only warn, because the node serves requests, but with which the cluster is not healthy.
const DEGRADING: &str = "degrading";
/// Which of encryption and workers the node has.
const PROTECTIONS: &str = "protections";

#[derive(Debug, Default)]
struct Found {
    failing: Vec<&'static str>,
    degrading: Vec<&'static str>,
    /// `None` before the checks have run.
    protections: Option<Vec<&'static str>>,
}

/// The results of this node's checks when they last ran.
#[derive(Debug, Default)]
pub struct FailingChecks(Mutex<Found>);

impl FailingChecks {
    fn found(&self) -> MutexGuard<'_, Found> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes over new results. The membership already shows that a node starts or stops, and the cluster's status has the
    /// partitions themselves.
    pub fn update(&self, checks: &[Check], facts: &checks::Facts) {
        let failing = checks.iter().filter(|check| {
            check.outcome == CheckStatus::Fail && !["lifecycle", "partitions"].contains(&check.name)
        });
        let those = |all: &[(&'static str, bool)]| {
            all.iter()
                .filter_map(|(name, is)| is.then_some(*name))
                .collect()
        };
        *self.found() = Found {
            failing: failing.map(|check| check.name).collect(),
            degrading: those(&[
                ("clock", facts.contradicting_clocks.is_some()),
                ("freeze", facts.is_frozen_locally),
                ("audit-log", !facts.is_audit_writable),
            ]),
            protections: Some(those(&[
                ("encryption", facts.encryption.is_some()),
                ("workers", facts.has_workers),
            ])),
        };
    }

    /// Whether this node was removed from its cluster, or its certificate was revoked.
    pub fn is_excluded(&self) -> bool {
        self.found().failing.contains(&"members")
    }

    pub(super) fn publish(&self, facts: &mut Facts) {
        let found = self.found();
        for (fact, names) in [(FAILING, &found.failing), (DEGRADING, &found.degrading)] {
            if !names.is_empty() {
                facts.insert(fact.to_owned(), names.join(","));
            }
        }
        if let Some(names) = &found.protections {
            let names = if names.is_empty() {
                "none".to_owned()
            } else {
                names.join(",")
            };
            facts.insert(PROTECTIONS.to_owned(), names);
        }
    }
}

fn names(facts: &Facts, fact: &str) -> Vec<String> {
    let names = facts.get(fact).into_iter().flat_map(|fact| fact.split(','));
    names.map(str::to_owned).collect()
}

/// The checks that fail on the member with these facts.
pub fn failing_checks(facts: &Facts) -> Vec<String> {
    names(facts, FAILING)
}

/// The checks that warn on it, and with which the cluster is not healthy.
pub fn degrading_checks(facts: &Facts) -> Vec<String> {
    names(facts, DEGRADING)
}

/// Whether it has a protection; `None` if it has not reported that yet.
pub(crate) fn has_protection(facts: &Facts, name: &str) -> Option<bool> {
    Some(facts.get(PROTECTIONS)?.split(',').any(|one| one == name))
}
