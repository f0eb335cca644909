//! Signed manifests by the public API: properties against an independent model, every flipped bit, and the test
//! vectors that independent implementations check too (`../peers`).
#![expect(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

mod cast;
mod forge;
mod model;
mod properties;
mod recipes;
mod vectors;
