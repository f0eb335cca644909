//! Every way of impersonation that RFC 8725 names, and some that were found later. Keys are generated here.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

mod claims;
mod confusion;
mod fixture;
mod forms;
mod header;
mod keys;
mod properties;
mod providers;
mod signatures;
