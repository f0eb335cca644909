//! The part of WASI 0.2 that programs can import: clocks, random numbers, environment variables, standard output,
//! exit and outgoing HTTP. Files and sockets are closed.
//!
//! | file | responsibility |
//! |---|---|
//! | `imports` | which interfaces programs can import, and how their functions are defined |
//! | `system` | clocks, random numbers, environment, exit, terminals |
//! | `streams` | standard input and output, bodies of HTTP |
//! | `poll` | waiting |
//! | `http/` | outgoing HTTP |
//! | `output` | joins output into log lines, and keeps the text of an exception |
//! | `closed` | the interfaces for files and sockets, without access |
//!
//! Decision: **our own functions, not the crate `wasmtime-wasi`.** With an empty context that crate is closed as well. But
//! it links code for files and sockets and ten more crates into the node, with their advisories; its calls are not counted,
//! and a program could sleep beyond its `wall` limit. Without files and sockets, some forty functions of a few lines remain.
//! The price: a function that a later release of WASI 0.2 adds must be added here; until then a program that imports it is
//! refused by name.
//!
//! Every call passes through `imports::Interface`, which counts it towards `host_calls`. A program without these imports
//! pays nothing: its instance has no [`Context`].

mod closed;
mod http;
mod imports;
mod output;
mod poll;
mod streams;
mod system;

pub(crate) use closed::link_closed;
pub(crate) use imports::{is_provided, link};
pub(crate) use output::Context;
