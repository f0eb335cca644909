//! Runs nodes as an operator does: processes of the real binary, used through its command line and its REST API only.
//!
//! [`process`] starts and stops nodes, [`operator`] calls their API, [`guest`] writes programs for them. [`network`]
//! makes machines of network namespaces and injects faults, with [`latency`]; [`scenario`] describes as data what
//! happens to a cluster of them. [`load`] sends numbered messages and checks that none is missing. [`chaos`] mixes
//! all faults while clients record a history.
#![forbid(unsafe_code)]

pub mod chaos;
pub mod clock;
pub mod flushes;
pub mod guest;
pub mod latency;
pub mod load;
mod mesh_ports;
pub mod network;
pub mod operator;
mod process;
pub mod scenario;
pub mod unwritable;

pub use process::{CommandOutput, Home, NodeProcess, polls};
