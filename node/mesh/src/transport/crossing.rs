//! Two dials that cross: each end dials the other at the same time, and one connection is enough. The dial of the
//! smaller name stays, and both ends know which that is. Pure: the moment is handed in.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use tokio::time::Instant;

use crate::PeerName;

/// A dial that is this old blocks nobody any longer: it may go to a process that is gone, or that a firewall
/// hides, while the peer's own dial has arrived. A handshake takes milliseconds, on a starved machine a
/// second.
const IN_THE_WAY: Duration = Duration::from_secs(2);

/// A dial of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct OurDial {
    /// `None` once the peer has answered: then the address no longer matters.
    to: Option<SocketAddr>,
    begun: Instant,
}

/// Dials of this node in progress.
#[derive(Debug)]
pub(super) struct Crossing {
    own: PeerName,
    dials: HashMap<PeerName, Vec<OurDial>>,
}

impl Crossing {
    pub(super) fn new(own: PeerName) -> Self {
        Self {
            own,
            dials: HashMap::new(),
        }
    }

    pub(super) fn begins(&mut self, peer: &PeerName, to: SocketAddr, now: Instant) -> OurDial {
        self.add(peer, Some(to), now)
    }

    /// The handshake of a dial has named its peer, which is greeted next. A dial to a seed has no name before.
    pub(super) fn greets(&mut self, peer: &PeerName, now: Instant) -> OurDial {
        self.add(peer, None, now)
    }

    fn add(&mut self, peer: &PeerName, to: Option<SocketAddr>, now: Instant) -> OurDial {
        let dial = OurDial { to, begun: now };
        self.dials
            .entry(PeerName::clone(peer))
            .or_default()
            .push(dial);
        dial
    }

    pub(super) fn ends(&mut self, peer: &PeerName, dial: OurDial) {
        if let Some(dials) = self.dials.get_mut(peer) {
            if let Some(at) = dials.iter().position(|held| *held == dial) {
                dials.swap_remove(at);
            }
            if dials.is_empty() {
                self.dials.remove(peer);
            }
        }
    }

    pub(super) fn is_dialling(&self, peer: &str) -> bool {
        self.dials.contains_key(peer)
    }

    /// Whether a dial of this peer, which can be dialled at `address`, crosses one of ours that is kept.
    /// Dials to an earlier address are ignored.
    pub(super) fn stays(&self, peer: &str, address: SocketAddr, now: Instant) -> bool {
        let mut kept = self.kept(peer, now);
        kept.any(|dial| dial.to.is_none_or(|to| to == address))
    }

    /// The same by the address only, before a name is known: a guess that saves work. A peer that connects
    /// from another address than it is dialled at is refused after its greeting.
    pub(super) fn stays_at(&self, address: SocketAddr, now: Instant) -> bool {
        let mut peers = self.dials.keys();
        peers.any(|peer| self.kept(peer, now).any(|dial| dial.to == Some(address)))
    }

    fn kept(&self, peer: &str, now: Instant) -> impl Iterator<Item = &OurDial> {
        let dials = self.dials.get(peer).filter(|_| *self.own < *peer);
        (dials.into_iter().flatten())
            .filter(move |dial| now.duration_since(dial.begun) < IN_THE_WAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn own_dial_is_kept_only_if_recent_and_our_name_is_smaller() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let (mut crossing, start) = (Crossing::new("b".into()), Instant::now());
        let [a, c]: [PeerName; 2] = ["a".into(), "c".into()];
        crossing.begins(&a, address(2), start);
        let of_c = crossing.begins(&c, address(3), start);
        let later = start + IN_THE_WAY;
        let cases = [
            ("a", 2, start, false),
            ("c", 3, start, true),
            ("c", 9, start, false), // It has moved.
            ("c", 3, later, false),
            ("d", 4, start, false),
        ];
        for (peer, port, now, expected) in cases {
            assert_eq!(
                crossing.stays(peer, address(port), now),
                expected,
                "{peer} at {port}"
            );
            assert_eq!(crossing.stays_at(address(port), now), expected, "{port}");
        }
        // Another dial to the same peer is still in progress.
        crossing.begins(&c, address(3), start + IN_THE_WAY / 2);
        crossing.ends(&c, of_c);
        assert!(crossing.stays("c", address(3), later));
        crossing.greets(&c, start);
        assert!(crossing.stays("c", address(9), start));
        assert!(!crossing.stays_at(address(9), start));
    }
}
