//! A node's end of the protocol. It authenticates devices and keeps their heartbeats; the [`Cluster`] authorizes them, and receives their
//! lines unread.
//!
//! | module | responsibility |
//! |---|---|
//! | `socket`, `admission` | drop invalid packets, and limit handshakes by address (pure) |
//! | `proxied` | the packets of devices behind a [proxy](crate::proxy) |
//! | `listener` | from a first packet to an authenticated connection, or an answered enrolment |
//! | `serve` | one connection, from its `hello` to its end |
//! | `session` | its state, which the cluster shares |
//! | `pulse`, `token` | when heartbeats are due and tokens rotate (pure); session tokens |
//! | `counts` | metrics |

mod admission;
mod cluster;
mod counts;
mod listener;
mod proxied;
pub(crate) mod pulse;
mod serve;
mod session;
mod socket;
mod token;

pub use cluster::{Cluster, EnrollRequest, Opened, Published, TunnelTerms};
pub use counts::Counts;
pub use listener::{Gateway, GatewaySettings};
pub use session::{ClientId, Outbox, Session};
pub use socket::Admits;
pub(crate) use socket::{Ids, destination};
