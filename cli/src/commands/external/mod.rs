//! `caxton secret …`, `caxton model …`, `caxton tool …` and `caxton hook …`.

pub(super) mod hook;
pub(super) mod model;
mod request_flags;
mod rows;
pub(super) mod secret;
pub(super) mod tool;
