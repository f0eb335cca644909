//! A node on a simulated machine.
//!
//! - `start`: starts its real parts
//! - `access`: in place of its access control, its audit log and its certificate
//! - `authority`: in place of the certificate authority, which signs the list of members

mod access;
pub(crate) mod authority;
mod start;

pub(crate) use start::{Node, Progress, start};
