//! `caxton secret …`, `caxton model …`, `caxton tool …`, `caxton database …` and `caxton hook …`.

pub(super) mod database;
pub(super) mod hook;
pub(super) mod model;
mod request_flags;
mod rows;
pub(super) mod secret;
mod statements;
pub(super) mod tool;
