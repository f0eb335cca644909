//! What a node gets from its machine.
//!
//! | module | contents |
//! |---|---|
//! | [`Environment`] | time, ids and random bytes |
//! | [`clocks`] | whether the clock is right |
//! | [`disk`] | free space |
//! | [`jobs`] | the state of its work in the background |
//! | [`key_files`] | reads certificates and keys |
//! | [`outbound`] | the CAs and the proxy of connections to other servers |
//! | [`short_lived`] | renews the credentials of its platform |
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a name that needs no comment has none, and errors are documented where they are defined"
)]

pub mod clocks;
pub mod disk;
pub mod jobs;
pub mod key_files;
pub mod outbound;
pub mod short_lived;
mod system;

pub use system::{Environment, SimulatedMachine};

/// The release of this binary, as `caxton/VERSION`. A test of mixed clusters changes these bytes in a copy of the binary.
pub static RELEASE: &str = concat!("caxton/", env!("CARGO_PKG_VERSION"));
