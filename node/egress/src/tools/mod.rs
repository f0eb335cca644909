//! Tools through the Model Context Protocol, revisions 2026-07-28 and 2025-11-25.
//!
//! | file | responsibility |
//! |---|---|
//! | `session` | lists and calls the tools of one server |
//! | `description` | a tool, its digest, and the validation of its arguments (pure) |
//! | `listing`, `schema` | the tools of a list, and the repair of their schemas (pure) |
//! | `http` | Streamable HTTP through the tenant's client |
//! | `oauth` | access tokens for such a server |
//! | `command`, `confine` | a server as a child process, and its confinement |
//!
//! The node offers a server nothing: no sampling, elicitation or roots. What a server returns is data for the program.

mod command;
mod confine;
mod description;
mod http;
mod listing;
mod oauth;
pub(crate) mod schema;
mod session;

pub use command::{Command, Launcher};
pub use confine::run_confined;
pub use description::Description;
pub use listing::ToolList;
pub use oauth::OAuth;
pub use session::{Endpoint, Session, ToolRequest};
