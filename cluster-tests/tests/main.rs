//! Tests of whole nodes, and of the repository. They are one program, so that tests that wait run beside others.

mod aws;
mod bench;
mod cluster;
mod database_servers;
mod failed_counter;
mod keys;
mod kill;
mod lost_founder;
mod main_job;
mod mirror;
mod network;
mod node;
mod partitions;
mod remote;
mod remote_messages;
mod restored_access;
mod scheduled_backups;
mod tidy;

use std::{env, path::Path, sync::LazyLock, thread};

use tokio::sync::{Semaphore, SemaphorePermit};

/// The binary under test: the one that `CAXTON_TEST_BINARY` names, or the one that was built with the tests.
#[expect(clippy::expect_used, reason = "no test can run without it")]
fn binary() -> &'static str {
    static BINARY: LazyLock<String> = LazyLock::new(|| {
        let Some(named) = env::var_os("CAXTON_TEST_BINARY") else {
            return env!("CARGO_BIN_EXE_caxton-under-test").to_owned();
        };
        // Tests start it from other folders.
        let is_usable = |path: &String| Path::new(path).is_absolute() && Path::new(path).is_file();
        (named.into_string().ok())
            .filter(is_usable)
            .expect("CAXTON_TEST_BINARY must be the absolute path of a file")
    });
    &BINARY
}

/// Whether the binary under test is unoptimized.
fn is_quick_build() -> bool {
    Path::new(binary())
        .parent()
        .is_some_and(|folder| folder.ends_with("debug"))
}

/// Waits until there is a core for one more production cluster. With less, nodes of the quick build lose their leases.
async fn core_for_a_site() -> Option<SemaphorePermit<'static>> {
    static CORES: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(thread::available_parallelism().map_or(1, usize::from)));
    if !is_quick_build() {
        return None;
    }
    CORES.acquire().await.ok()
}
