//! The length of long repetitions: a few rounds by default, and all of them if `CAXTON_FULL` is set, as by `.ci/run --full`.

use std::{env, ops::RangeInclusive};

/// `few`, or `all` in a full run.
pub fn few_or_all<T>(few: T, all: T) -> T {
    if env::var_os("CAXTON_FULL").is_some() {
        all
    } else {
        few
    }
}

/// The seeds of random faults: the one in `CAXTON_SEED`, or from 1 to `CAXTON_SEEDS`.
#[must_use]
pub fn seeds() -> RangeInclusive<u64> {
    seed().map_or_else(
        || 1..=count("CAXTON_SEEDS", few_or_all(2, 20)),
        |seed| seed..=seed,
    )
}

/// The seed in `CAXTON_SEED`, which repeats a run.
#[must_use]
pub fn seed() -> Option<u64> {
    number("CAXTON_SEED")
}

/// How often a test kills a node: `CAXTON_KILLS`.
#[must_use]
pub fn kills() -> u64 {
    count("CAXTON_KILLS", few_or_all(3, 50))
}

fn count(variable: &str, default: u64) -> u64 {
    let count = number(variable).unwrap_or(default);
    assert!(count > 0, "{variable} must be at least 1");
    count
}

fn number(variable: &str) -> Option<u64> {
    let text = env::var_os(variable)?;
    let number = text.to_str().and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("{variable} must be a number")))
}
