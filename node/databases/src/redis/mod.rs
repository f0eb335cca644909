//! Redis 7 and later, and Valkey.
//!
//! | module | responsibility |
//! |---|---|
//! | `connection` | RESP2, with replies as JSON |
//! | `commands` | which commands an agent may send (pure) |
//! | `call` | the commands of an agent's call |

mod call;
mod commands;
mod connection;

pub(crate) use commands::{Command, check_listed, permitted};
pub use connection::Connection;
