//! A production cluster under all faults at once, with clients that record a history.
//!
//! - `site`: the machines, each with its own network namespace, disk and clock
//! - `clients`: the agents and their clients
//! - `fault`: the faults, and random mixtures of them

mod clients;
mod fault;
mod site;

pub use clients::{Clients, PAIRS, deploy_recorders, deploy_recording_entities, journal};
pub use fault::Fault;
pub use site::{Site, name};
