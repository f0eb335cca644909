//! Shared by the tests of all crates.
//!
//! A test that needs more than a C compiler, bash, coreutils, grep, sed, cmp and xargs says so with [`needs!`]. [`Need`] has
//! everything that can be missing, and how to find it. [`rounds`] sets the length of long repetitions.
//!
//! cargo runs test programs in the order of their crates' names, so this crate's comes last and lists the skipped tests.
#![forbid(unsafe_code)]

mod need;
pub mod rounds;
mod skip;
mod trials;

pub use need::Need;
pub use skip::{Skipped, is_skipped, skip};
