//! The actors of a node. Each is a pure core that decides and a thin shell that acts. How bytes are sent and stored
//! and how programs run is behind [`ports`]. [`tree`] lists the actors.
#![forbid(unsafe_code)]

pub mod agent;
pub mod auth;
pub mod blocking;
pub mod ca;
pub mod canary;
pub mod conversation;
mod entities;
pub mod envelope;
#[cfg(any(test, fuzzing))]
#[path = "../fuzz/mod.rs"]
pub mod fuzz;
pub mod gateway;
pub mod key_copy;
pub mod labels;
pub mod new_message;
mod outage;
pub mod own_keys;
pub mod policy;
pub mod ports;
pub mod pulse;
pub mod rates;
pub mod registry;
pub mod runs;
pub mod shards;
pub mod supervision;
#[cfg(test)]
mod testing;
mod ticker;
pub mod timers;
pub mod tree;
