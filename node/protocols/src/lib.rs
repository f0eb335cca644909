//! The protocols of other products, so that their clients work with Caxton. This crate only translates, and has no authority.
//!
//! ```text
//! agents       an application calls an agent by OpenAI's API, MCP or A2A; each becomes requests of the REST API
//! models       a program calls a model of its node with a provider's library; each request becomes a prompt
//! tools        a remote agent calls the tools of its node by MCP
//! mcp          what both servers of MCP share
//! chat         the responses of OpenAI's chat completions
//! json         reads fields, and writes events
//! ```
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

pub mod agents;
mod chat;
mod json;
mod mcp;
pub mod models;
pub mod tools;

pub use chat::error as openai_error;
