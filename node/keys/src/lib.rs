//! Keys that protect other keys.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

pub mod secrets;
