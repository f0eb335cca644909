//! Tokens and manifests by the public API.

mod manifests;
mod tokens;
