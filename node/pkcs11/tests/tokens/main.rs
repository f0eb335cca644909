//! Keys in real software tokens: SoftHSM (PKCS#11 2.40, no ML-DSA) and Kryoptic (3.2).
//!
//! `CAXTON_KRYOPTIC` names the library of Kryoptic, which `.ci/tools` builds.

#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail by panicking, as the tests do"
)]

mod connection;
mod fixture;
mod key;
mod opening;
