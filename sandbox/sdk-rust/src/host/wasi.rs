//! The clock, random numbers and environment variables of a program, with the feature `wasi`.
//!
//! A compiled program calls the node directly and not through [`Host`](super::Host), so that it imports only what it
//! calls.

use super::Context;
#[cfg(target_arch = "wasm32")]
use crate::bindings::wasi::{cli::environment, clocks::wall_clock, random::random};

impl Context {
    /// The value of an environment variable of the deployment.
    #[must_use]
    pub fn env(&self, name: &str) -> Option<String> {
        #[cfg(target_arch = "wasm32")]
        let variables = environment::get_environment();
        #[cfg(not(target_arch = "wasm32"))]
        let variables = self.host.environment();
        let named = variables.into_iter().find(|(found, _)| found == name);
        named.map(|(_, value)| value)
    }

    /// The time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn now(&self) -> u64 {
        #[cfg(target_arch = "wasm32")]
        {
            let now = wall_clock::now();
            now.seconds * 1_000 + u64::from(now.nanoseconds / 1_000_000)
        }
        #[cfg(not(target_arch = "wasm32"))]
        self.host.now()
    }

    /// A secure random number.
    #[must_use]
    pub fn random(&self) -> u64 {
        #[cfg(target_arch = "wasm32")]
        {
            random::get_random_u64()
        }
        #[cfg(not(target_arch = "wasm32"))]
        self.host.random()
    }

    /// Secure random bytes.
    #[must_use]
    pub fn random_bytes(&self, len: usize) -> Vec<u8> {
        #[cfg(target_arch = "wasm32")]
        {
            random::get_random_bytes(len as u64)
        }
        #[cfg(not(target_arch = "wasm32"))]
        self.host.random_bytes(len)
    }
}
