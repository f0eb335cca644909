//! PostgreSQL 14 and later.
//!
//! | module | responsibility |
//! |---|---|
//! | `connection` | pipelined statements of the extended protocol, with values as text |
//! | `login`, `scram` | TLS and authentication |
//! | `session` | the transaction of an agent's call |
//! | `statement` | which statements an agent may send (pure) |
//! | `values` | values from and to JSON (pure) |

mod connection;
mod login;
mod scram;
mod session;
mod statement;
mod values;

pub use connection::{Connection, Rows};
pub(crate) use session::Session;
pub(crate) use statement::{PARAMETERS_MAX, Statement, check_statement, verb};
pub(crate) use values::parameter_text;
