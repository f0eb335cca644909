//! Counters and logs of the mesh: connected peers, and refused ones with their reasons.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    PeerName,
    lane::{Counters, LaneCounts},
    membership::Unbounded,
    transport::{bucket::Bucket, peer::Peer, refusal::Refusal},
};

/// Refusals that are logged a second, lasting and at once; the rest is counted, so that a flood cannot fill
/// the disk.
const LOGGED_RATE: (f64, f64) = (5.0, 50.0);
/// The same warning about one peer is logged once in this time.
const REPEATED_AFTER: Duration = Duration::from_secs(60);
/// Warnings remembered for that, about 100 bytes each. [`LOGGED_RATE`] limits floods from unknown addresses.
const REPEATED_MAX: usize = 1_024;

/// The direction of a refused connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// They dialled us.
    In,
    /// We dialled them.
    Out,
    /// It was in use.
    Live,
}

impl Direction {
    const fn word(self) -> &'static str {
        match self {
            Self::In => "in",
            Self::Out => "out",
            Self::Live => "live",
        }
    }
}

/// Warnings by peer and reason, so that the same one is not logged again and again.
#[derive(Debug, Default)]
struct Repeated(HashMap<(String, String), (Instant, u64)>);

impl Repeated {
    /// How often the warning was suppressed since it was last logged; `None` when it is suppressed now.
    fn take(&mut self, peer: &str, reason: &str, now: Instant) -> Option<u64> {
        let is_recent = |since: Instant| now.duration_since(since) < REPEATED_AFTER;
        let key = (peer.to_owned(), reason.to_owned());
        if let Some((since, left_out)) = self.0.get_mut(&key)
            && is_recent(*since)
        {
            *left_out += 1;
            return None;
        }
        let left_out = self.0.remove(&key).map_or(0, |(_, left_out)| left_out);
        if self.0.len() >= REPEATED_MAX {
            self.0.retain(|_, (since, _)| is_recent(*since));
        }
        if self.0.len() < REPEATED_MAX {
            self.0.insert(key, (now, 0));
        }
        Some(left_out)
    }
}

/// Counters, and the log.
#[derive(Debug)]
pub struct Watch {
    refused: Mutex<BTreeMap<u32, u64>>,
    bucket: Mutex<Bucket>,
    repeated: Mutex<Repeated>,
    unlogged: AtomicU64,
    shed: AtomicU64,
    broken: AtomicU64,
    violations: AtomicU64,
    gossip_dropped: AtomicU64,
    joins: AtomicU64,
    pub(crate) lanes: Counters,
}

impl Watch {
    pub(crate) fn new() -> Self {
        let (rate, burst) = LOGGED_RATE;
        Self {
            refused: Mutex::default(),
            bucket: Mutex::new(Bucket::new(rate, burst, Instant::now())),
            repeated: Mutex::default(),
            unlogged: AtomicU64::default(),
            shed: AtomicU64::default(),
            broken: AtomicU64::default(),
            violations: AtomicU64::default(),
            gossip_dropped: AtomicU64::default(),
            joins: AtomicU64::default(),
            lanes: Counters::default(),
        }
    }

    /// Refusals so far, by their code (docs/internals/formats/wire.md, section 7).
    #[must_use]
    pub fn refusals(&self) -> BTreeMap<u32, u64> {
        self.refused
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Failed handshakes, and those rejected because too many were in progress.
    #[must_use]
    pub fn handshakes_lost(&self) -> (u64, u64) {
        (
            self.broken.load(Ordering::Relaxed),
            self.shed.load(Ordering::Relaxed),
        )
    }

    /// Peers that broke the protocol and lost their connection.
    #[must_use]
    pub fn violations(&self) -> u64 {
        self.violations.load(Ordering::Relaxed)
    }

    /// Messages of gossip that were dropped: a flood, or more than could be taken up.
    #[must_use]
    pub fn gossip_lost(&self) -> u64 {
        self.gossip_dropped.load(Ordering::Relaxed)
    }

    /// Counters of all lanes of this node.
    #[must_use]
    pub fn lanes(&self) -> LaneCounts {
        self.lanes.now()
    }

    /// `Some` when another line may be logged, with the number of suppressed lines.
    fn may_log(&self) -> Option<u64> {
        let mut bucket = self.bucket.lock().unwrap_or_else(PoisonError::into_inner);
        if bucket.take(Instant::now()) {
            Some(self.unlogged.swap(0, Ordering::Relaxed))
        } else {
            self.unlogged.fetch_add(1, Ordering::Relaxed);
            None
        }
    }

    /// The same for a warning about one peer, with the number of its own suppressed lines since the last one.
    fn may_warn(&self, peer: &str, reason: &str) -> Option<(u64, u64)> {
        let mut repeated = self.repeated.lock().unwrap_or_else(PoisonError::into_inner);
        let left_out = repeated.take(peer, reason, Instant::now())?;
        let unlogged = self.may_log();
        if unlogged.is_none() {
            // Nothing is written: the next one like it has another chance.
            let key = (peer.to_owned(), reason.to_owned());
            repeated.0.remove(&key);
        }
        Some((left_out, unlogged?))
    }

    pub(crate) fn refused(
        &self,
        direction: Direction,
        address: SocketAddr,
        peer: Option<PeerName>,
        refusal: &Refusal,
    ) {
        if matches!(refusal, Refusal::Duplicate | Refusal::Ourselves) {
            return;
        }
        *self
            .refused
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(refusal.code())
            .or_default() += 1;
        let who = peer
            .as_deref()
            .map_or_else(|| address.ip().to_string(), str::to_owned);
        let (direction, code) = (direction.word(), refusal.code());
        if let Some((repeated, unlogged)) = self.may_warn(&who, &format!("{direction} {refusal}")) {
            let peer = peer.as_deref().unwrap_or("unknown");
            tracing::warn!(%address, peer, direction, code, reason = %refusal, repeated, unlogged, "peer refused");
        }
    }

    pub(crate) fn join_refused(&self, address: SocketAddr, reason: &str) {
        self.joins.fetch_add(1, Ordering::Relaxed);
        if let Some(unlogged) = self.may_log() {
            tracing::warn!(%address, reason, unlogged, "join refused");
        }
    }

    pub(crate) fn broken(&self, address: SocketAddr, reason: &str) {
        self.broken.fetch_add(1, Ordering::Relaxed);
        if let Some((repeated, unlogged)) = self.may_warn(&address.ip().to_string(), reason) {
            tracing::warn!(%address, reason, repeated, unlogged, "handshake failed");
        }
    }

    pub(crate) fn shed(&self, address: SocketAddr) {
        self.shed.fetch_add(1, Ordering::Relaxed);
        if let Some(unlogged) = self.may_log() {
            let reason = "limit of concurrent handshakes reached";
            tracing::warn!(%address, reason, unlogged, "handshake rejected");
        }
    }

    pub(crate) fn violation(&self, peer: &Peer, what: &str) {
        self.violations.fetch_add(1, Ordering::Relaxed);
        if let Some((repeated, unlogged)) = self.may_warn(&peer.name, what) {
            let (address, peer) = (peer.address(), &*peer.name);
            tracing::warn!(%address, peer, reason = what, repeated, unlogged, "peer violated the protocol");
        }
    }

    pub(crate) fn gossip_dropped(&self) {
        self.gossip_dropped.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn gossip_refused(&self, address: SocketAddr, error: &Unbounded) {
        self.gossip_dropped();
        let reason = error.to_string();
        if let Some((repeated, unlogged)) = self.may_warn(&address.to_string(), &reason) {
            tracing::warn!(%address, reason, repeated, unlogged, "gossip refused");
        }
    }

    pub(crate) fn gossip_flood(&self, peer: &Peer) {
        self.gossip_dropped();
        if let Some((repeated, unlogged)) = self.may_warn(&peer.name, "gossip") {
            let (address, peer) = (peer.address(), &*peer.name);
            tracing::warn!(%address, peer, repeated, unlogged, "gossip dropped: peer exceeds its rate limit");
        }
    }

    #[expect(
        clippy::unused_self,
        reason = "one place for what is logged of connections"
    )]
    pub(crate) fn connected(&self, dialled: bool, peer: &Peer) {
        let (address, peer, generation) = (peer.address(), &*peer.name, peer.hello.generation);
        tracing::info!(%address, peer, generation, dialled, "peer connected");
    }

    #[expect(
        clippy::unused_self,
        reason = "one place for what is logged of connections"
    )]
    pub(crate) fn ended(&self, peer: &Peer, last: bool) {
        let (address, name) = (peer.address(), &*peer.name);
        let reason = peer
            .connection
            .close_reason()
            .map(|reason| reason.to_string())
            .unwrap_or_default();
        let lasted_s = peer.since.elapsed().as_secs();
        if last {
            tracing::info!(%address, peer = name, reason, lasted_s, "peer disconnected");
        } else {
            tracing::debug!(%address, peer = name, reason, "superseded connection ended");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_warning_about_a_peer_is_logged_once_a_minute() {
        let (mut repeated, start) = (Repeated::default(), Instant::now());
        let mut check = |at_s: u64, peer: &str, reason: &str, expected: Option<u64>| {
            let now = start + Duration::from_secs(at_s);
            assert_eq!(repeated.take(peer, reason, now), expected, "{peer} {at_s}");
        };
        check(0, "a", "expired", Some(0));
        check(3, "a", "expired", None);
        check(3, "a", "revoked", Some(0));
        check(3, "b", "expired", Some(0));
        check(59, "a", "expired", None);
        check(60, "a", "expired", Some(2));
        check(119, "a", "expired", None);
        check(120, "a", "expired", Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn warning_suppressed_by_a_flood_is_logged_after_it() {
        let watch = Watch::new();
        while watch.may_log().is_some() {}
        assert_eq!(watch.may_warn("a", "expired"), None);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(watch.may_warn("a", "expired").is_some());
    }

    #[test]
    fn memory_for_repeated_warnings_is_limited() {
        let (mut repeated, now) = (Repeated::default(), Instant::now());
        for peer in 0..2 * REPEATED_MAX {
            assert_eq!(repeated.take(&peer.to_string(), "", now), Some(0));
        }
        assert_eq!(repeated.0.len(), REPEATED_MAX);
        assert_eq!(repeated.take("new", "", now + REPEATED_AFTER), Some(0));
        assert_eq!(repeated.0.len(), 1);
    }
}
