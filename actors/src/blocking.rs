//! Runs work that blocks, such as a read of many rows. A node uses tokio's threads for it.
//!
//! The simulation has only one thread, because the system's scheduler would not repeat the order of several. There the work is a task,
//! which begins after a delay. So all crates that the simulation runs use this function, and not that of tokio.

use std::{cell::Cell, time::Duration};

use tokio::{runtime::Handle, task::JoinHandle, time::sleep};

thread_local! {
    static SIMULATED_DELAY: Cell<Option<fn() -> Duration>> = const { Cell::new(None) };
}

/// As [`tokio::task::spawn_blocking`]: the work is also done if the result is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match SIMULATED_DELAY.get() {
        None => tokio::task::spawn_blocking(work),
        Some(delay) => Handle::current().spawn(async move {
            sleep(delay()).await;
            work()
        }),
    }
}

/// From now on, this thread does its blocking work itself, each time after a `delay`.
pub fn stay_on_this_thread(delay: fn() -> Duration) {
    SIMULATED_DELAY.set(Some(delay));
}
