//! The sandbox by its public API, with real compile children and workers.

mod authority;
mod common;
mod compile;
mod hostile;
mod programs;
mod tasks;
mod wasi;
mod worker;
