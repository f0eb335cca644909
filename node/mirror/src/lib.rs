//! Copies of the cluster's state in PostgreSQL and Redis. They are written one way, and no decision reads them.
//!
//! Each node writes what it has itself, so no rows cross the mesh. Nothing waits for a mirror, and nothing is queued for it: a writer
//! compares the present state with what the server has, or continues the audit log at the position that the server has. So an outage
//! of any length costs no memory, and leaves no gap.
//!
//! | file | responsibility |
//! |---|---|
//! | `service` | the writers, their repetition after a failure, and their lag |
//! | `server` | connections |
//! | `schema` | the tables |
//! | `source` | this node's part of the state, as rows |
//! | `tables` | writes the rows that have changed |
//! | `events` | appends the audit log |
//! | `retention` | erases the text of old events |
//! | `sessions` | keys in Redis that expire unless they are renewed |
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "a name that needs no comment has none")]

mod events;
mod retention;
mod schema;
mod server;
mod service;
mod sessions;
mod source;
mod tables;

pub use server::Servers;
pub use service::Mirror;
pub use source::Source;
