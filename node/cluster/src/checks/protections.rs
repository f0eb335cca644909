//! Protections that hold only if every member has them: each can get a copy of any partition, and run its agents.

use caxton_api::types::counted;

use super::{Check, Facts, encryption};

/// How many other members have a protection, and how many lack it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Protection {
    pub with: usize,
    pub without: usize,
}

/// The protections of the other members, as far as they have reported them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Protections {
    pub encryption: Protection,
    pub workers: Protection,
}

/// The warning if members differ. `lack` is the state of one without the protection.
fn uneven(
    name: &'static str,
    is_on: bool,
    others: Protection,
    lack: &str,
    remedy: &str,
) -> Option<Check> {
    let text = if is_on && others.without > 0 {
        format!(
            "there is {lack} on {}, which can hold the same agents",
            counted(others.without, "other member")
        )
    } else if !is_on && others.with > 0 {
        format!(
            "unlike {}, this node has {lack}",
            counted(others.with, "other member")
        )
    } else {
        return None;
    };
    Some(Check::warn(name, text, remedy))
}

pub(super) fn encryption(facts: &Facts) -> Option<Check> {
    let (own, others) = (facts.encryption.as_ref(), facts.protections.encryption);
    let remedy = "set encryption.key_file on every node; caxton doctor names those without it";
    let uneven = uneven(
        "encryption",
        own.is_some(),
        others,
        "no encryption at rest",
        remedy,
    );
    // While nodes are encrypted one after the other, the operator waits for the state of this one.
    match (own.map(encryption::check), uneven) {
        (Some(own), Some(uneven)) => Some(Check {
            text: format!("{}; {}", uneven.text, own.text),
            remedy: own.remedy.or(uneven.remedy),
            ..uneven
        }),
        (own, uneven) => own.or(uneven),
    }
}

pub(super) fn workers(facts: &Facts) -> Option<Check> {
    let (is_on, others) = (facts.has_workers, facts.protections.workers);
    let remedy = "set isolation: process on every node; caxton doctor names those without it";
    let passed = || {
        Check::pass(
            "workers",
            "programs run in a worker process for each tenant",
        )
    };
    uneven("workers", is_on, others, "no process isolation", remedy).or_else(|| is_on.then(passed))
}
