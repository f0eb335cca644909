//! Has no code. Its manifest names every library of the workspace, with every feature that any crate uses.
//!
//! cargo compiles a library with the features that the selected crates need, so `cargo test -p caxton-store` would compile
//! tokio, and everything above it, a second time. Every crate has this one as a dev-dependency, and `cargo run` selects
//! it as a member of the workspace, so all of them need the same features. `cargo install` and the packages select only
//! `caxton-cli`, and get no feature that only tests use.

#![forbid(unsafe_code)]
