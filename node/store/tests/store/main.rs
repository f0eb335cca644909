//! Tests of the store's public interface: guarantees, comparison with a model, `kill -9`, and damaged files.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot continue must stop"
)]

mod agents;
mod arrivals;
mod crash;
mod dead_letters;
mod encrypted;
mod entities;
mod files;
mod full_disk;
mod garbage;
mod guarantees;
mod keys;
mod model;
mod moving;
mod outboxes;
mod released;
mod removal;
mod requests;
mod restored;
mod runs;
mod sample;
mod totals;
