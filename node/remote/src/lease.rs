//! Which connection has an agent's session, and until when. Pure: times are those of a monotonic clock.
//!
//! The node that runs the agent decides this, and stores session and connection with the agent. So an agent has one session in the whole
//! cluster, any gateway can continue it, and no wall clock is compared.

use std::time::Duration;

use crate::protocol::{CloseCode, Closed};

/// Identifies a connection in the cluster.
pub type ConnectionId = u64;

/// The lease of a session with the id `S`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Lease<S> {
    pub session: S,
    pub connection: ConnectionId,
    until: Duration,
}

impl<S: Copy + PartialEq> Lease<S> {
    /// The lease of a connection that has just proven its key, or one that a new leader has read from the store. It lasts until the next
    /// heartbeat and the one after it are missed.
    pub fn new(session: S, connection: ConnectionId, now: Duration, interval: Duration) -> Self {
        Self {
            session,
            connection,
            until: now + 3 * interval,
        }
    }

    pub fn is_expired(&self, now: Duration) -> bool {
        now >= self.until
    }

    /// Whether a new connection that names `resume` continues this session.
    pub fn continues(&self, resume: Option<S>, now: Duration) -> bool {
        resume == Some(self.session) && !self.is_expired(now)
    }

    /// Checks that `connection` has the session. A heartbeat, with its interval, renews the lease.
    pub fn confirm(
        lease: Option<&mut Self>,
        connection: ConnectionId,
        now: Duration,
        heartbeat: Option<Duration>,
    ) -> Result<(), Closed> {
        match lease.filter(|lease| !lease.is_expired(now)) {
            Some(lease) if lease.connection == connection => {
                if let Some(interval) = heartbeat {
                    *lease = Self::new(lease.session, connection, now, interval);
                }
                Ok(())
            }
            Some(_) => Err(replaced()),
            None => Err(expired()),
        }
    }
}

#[must_use]
pub fn replaced() -> Closed {
    CloseCode::Replaced.because("another connection with this agent's key has replaced this one")
}

#[must_use]
pub fn expired() -> Closed {
    CloseCode::Expired.because("two heartbeats were missed")
}
