//! Calls of servers outside the cluster, with credentials that programs never see.
//!
//! ```text
//! fetch    a program's request: checks each redirect, inserts secrets
//! models   one interface for OpenAI, Anthropic and Ollama
//! tools    sessions of the Model Context Protocol, over HTTP or with a confined process
//!   client      connections of one tenant; responses are bounded and masked
//!     connect     resolves a name, checks its addresses, and connects
//! ```
//!
//! | module | responsibility |
//! |---|---|
//! | `addresses` | which addresses are not public (pure) |
//! | `resolver`, `proxy`, `trust` | names, tunnels and CAs, for `connect` |
//! | `stream` | an open connection, also for other protocols |
//! | `headers` | an operator's headers for a model or a server of tools (pure) |
//! | `placeholder`, `inject` | placeholders of secrets, and their replacement (pure) |
//! | `mask` | removes values of secrets from responses (pure) |
//! | [`webhook`] | signatures of incoming requests (pure) |
//!
//! This crate knows no rights, budgets or audit log, and sets no deadline for a call: its caller drops the future.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

mod addresses;
mod client;
mod connect;
mod failure;
mod fetch;
mod gzip;
mod headers;
mod inject;
mod mask;
pub mod models;
mod placeholder;
mod proxy;
mod resolver;
mod stream;
#[cfg(test)]
mod testing;
pub mod tools;
mod trust;
pub mod webhook;

pub use addresses::PrivateNetwork;
pub use client::{Body, Client, Destination, Response, Traffic};
pub use connect::{Network, NetworkSettings};
pub use failure::{CallFailure, FailureKind};
pub use fetch::{FetchRequest, Permissions, Permit, fetch};
pub use headers::{ServerHeaders, names_credential};
pub use inject::Place;
pub use mask::{Masker, SecretValue};
pub use placeholder::Placeholder;
pub use proxy::Proxy;
pub use stream::Stream;
pub use trust::Trust;
