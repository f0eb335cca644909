//! PostgreSQL 14 and later.
//!
//! | module | responsibility |
//! |---|---|
//! | `connection` | pipelined statements of the extended protocol, with values as text |
//! | `login`, `scram` | TLS and authentication |
//! | `lists` | whether a parameter takes a list as an array or as JSON |
//! | `session` | the transaction of an agent's call |
//! | `statement` | which statements an agent may send (pure) |
//! | `stored` | the encrypted result of a write (pure) |
//! | `values` | values from and to JSON (pure) |

mod connection;
mod lists;
mod login;
mod scram;
mod session;
mod statement;
mod stored;
mod values;

pub use connection::{Connection, Rows};
pub(crate) use session::Session;
pub(crate) use statement::{PARAMETERS_MAX, Statement, check_statement, verb};
pub(crate) use values::Parameter;
