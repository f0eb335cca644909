//! Policies by the public API.

mod examples;
mod oracle;
mod random;
mod roles;
