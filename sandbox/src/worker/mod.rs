//! Process isolation: the programs of each tenant run in a worker process without files, network or keys.
//!
//! | file | side | responsibility |
//! |---|---|---|
//! | `tenants` | node | the current worker of each tenant, and its replacement |
//! | `process`, `cgroup` | node | one worker: starts it, serves it, ends it |
//! | `instance`, `session` | node | an instance in a worker; its host calls and effects, which are checked again |
//! | `child`, `proxy`, `confine` | worker | runs the instances, forwards their host calls, and gives up everything else |
//! | `protocol`, `wire`, `channel` | both | requests and answers, their encoding, their sockets |
//!
//! The one idea to know first: the node trusts nothing that a worker sends. A program that escapes from WebAssembly can act as
//! those agents of its tenant that are handling a message, within their rights and limits, and no further.
//!
//! Decision: a worker loads all its programs before it runs one, and can never map code again. So a new program needs a new
//! worker, in which the tenant's other agents get new instances. The price is what they keep in memory between messages, which the
//! contract does not promise them.

mod cgroup;
mod channel;
mod child;
mod confine;
mod instance;
mod process;
mod protocol;
mod proxy;
mod session;
mod tenants;
#[cfg(test)]
mod tests;
mod wire;

pub use cgroup::{Cgroup, CgroupError};
pub use child::{Escape, run_worker};
pub use instance::IsolatedInstance;
pub use tenants::{Artifacts, IsolatedStart, Workers, WorkersConfig};
