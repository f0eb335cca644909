//! Partitions in virtual time: the real service, consensus and ledger on simulated disks and a simulated network. The history
//! checker judges each run.
//!
//! A seed repeats the faults and their times, but not the order of tasks. `CAXTON_SEED` runs one seed, `CAXTON_SEEDS` more.
#![cfg(test)]
#![expect(
    clippy::disallowed_methods,
    reason = "tests own their runtime, and read their seeds from the environment"
)]

mod agents;
mod disk;
mod faults;
mod leaders;
mod moves;
mod planted;
mod scale;
mod view;
mod world;

/// A bug that the checker must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    AcknowledgesBeforeFlush,
    VoteNotFlushed,
    AppliesTwiceAfterRestart,
    RepliesBeforeCommit,
    KeepsLostReaction,
    ReusesIdentityWithEmptyDisk,
    LosesOutbox,
    SkipsMessage,
    TwoOwners,
}

fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap()
}
