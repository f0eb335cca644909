//! Tests of whole nodes, and of the repository. They are one program, so that tests that wait run beside others.

mod bench;
mod cluster;
mod failed_counter;
mod keys;
mod kill;
mod lost_founder;
mod main_job;
mod network;
mod node;
mod partitions;
mod released_api;
mod remote;
mod remote_messages;
mod restored_access;
mod tidy;

/// The binary under test.
const BINARY: &str = env!("CARGO_BIN_EXE_caxton-under-test");
