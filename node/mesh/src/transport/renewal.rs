//! Replaces the connections on which this node has presented a certificate that it no longer uses.
//!
//! A peer closes a connection when the certificate of its handshake expires or is revoked, and knows nothing of a later
//! one. So the node that has renewed connects again, whichever end has dialled, until it succeeds.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::{endpoint::Net, tls::Expected};

/// The delay before the second attempt. It doubles with each further one.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest delay, for a peer that cannot be dialled from here.
const RETRY_MAX: Duration = Duration::from_secs(10 * 60);

/// This node's certificate on one connection.
#[derive(Debug)]
pub(crate) struct Presented {
    /// The edition of the node's credentials before the handshake. A renewal during the handshake costs one dial too many.
    edition: u64,
    /// The last attempt to replace the connection, and the delay before the next.
    attempt: Mutex<Option<(Instant, Duration)>>,
}

impl Presented {
    pub(super) const fn new(edition: u64) -> Self {
        Self {
            edition,
            attempt: Mutex::new(None),
        }
    }

    /// Whether to dial now, for a node whose credentials have this edition. If so, the attempt is counted.
    fn take_attempt(&self, edition: u64, now: Instant) -> bool {
        if edition == self.edition {
            return false;
        }
        let mut attempt = self.attempt.lock().unwrap_or_else(PoisonError::into_inner);
        let delay = match *attempt {
            None => RETRY_MIN,
            Some((at, delay)) if now >= at + delay => (delay * 2).min(RETRY_MAX),
            Some(_) => return false,
        };
        *attempt = Some((now, delay));
        true
    }
}

impl Net {
    /// Dials each peer that knows only an earlier certificate of this node.
    pub(crate) fn present_renewed(self: &Arc<Self>) {
        let (edition, now) = (self.own.edition(), Instant::now());
        let links = self.table().links();
        for (name, peer) in links {
            let is_dialling = self.table().crossing().is_dialling(&name);
            if is_dialling || !peer.presented.take_attempt(edition, now) {
                continue;
            }
            let net = Arc::clone(self);
            self.tasks.spawn(async move {
                let dial = net.dial(peer.hello.advertise, Expected::Member(name));
                // Two nodes that renew together dial each other, and one of them is refused.
                if let Some(Err(error)) = net.stop.run_until_cancelled(dial).await {
                    tracing::debug!(peer = &*peer.name, %error, "the renewed certificate was not presented");
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn attempts_begin_with_a_renewal_and_become_rarer() {
        let (presented, start) = (Presented::new(3), Instant::now());
        assert!(!presented.take_attempt(3, start));
        let is_due = |s: &u64| presented.take_attempt(4, start + Duration::from_secs(*s));
        let attempts: Vec<u64> = (0..2_500).filter(is_due).collect();
        let doubling = [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 1_023];
        assert_eq!(attempts, [&doubling[..], &[1_623, 2_223]].concat());
    }
}
