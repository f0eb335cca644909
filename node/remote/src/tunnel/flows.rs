//! The flows of one device. Pure: times are those of a monotonic clock.
//!
//! The first packet of a flow is authorized, at the gateways of both devices; the others, also the replies, are only looked up.

use std::{
    collections::{HashMap, VecDeque},
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use super::{
    Peer, Peers, Protocol,
    packet::{ACK, FIN, Kind, Packet, RST, SYN, segment},
};

/// Flows of one device, about 100 bytes each.
const FLOWS_MAX: usize = 16_384;
/// New flows that one device may open in a second. Each is a decision and an audit event.
const NEW_PER_S: u32 = 500;
/// Fragmented packets whose first fragment is remembered.
const FRAGMENTED_MAX: usize = 32;
/// RFC 5382, REQ-5.
const TCP_IDLE: Duration = Duration::from_secs(7_440);
const IDLE: Duration = Duration::from_secs(60);
/// For a TCP connection that is not established, or was reset.
const TRANSITORY_IDLE: Duration = Duration::from_secs(10);

/// A flow as policies see it.
#[derive(Clone, Copy, Debug)]
pub struct Flow<'a> {
    pub opener: &'a Peer,
    pub target: &'a Peer,
    pub protocol: Protocol,
    pub from: SocketAddrV4,
    /// With port 0 for ICMP.
    pub to: SocketAddrV4,
}

/// Decides and audits flows. Only the gateway of the opener audits: `is_own`.
pub trait FlowPolicy {
    fn opens(&self, flow: Flow<'_>, is_own: bool) -> bool;

    fn still_permits(&self, flow: Flow<'_>) -> bool;

    /// A flow that this device has opened has ended.
    fn ended(&self, flow: Flow<'_>, reason: &str, bytes: u64);
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    Forward,
    /// With the reason for the metrics.
    Drop(&'static str),
    /// The packet is dropped, and the device receives this reset.
    Reset(Vec<u8>),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Key {
    protocol: Protocol,
    own: SocketAddrV4,
    other: SocketAddrV4,
}

#[derive(Debug)]
struct Entry {
    peer: Arc<Peer>,
    /// Whether this device has opened it.
    is_own: bool,
    is_permitted: bool,
    idle: Duration,
    used: Duration,
    bytes: u64,
    /// The sequence number that the device expects, which a reset must have.
    expected: Option<u32>,
}

impl Entry {
    fn flow<'a>(&'a self, own: &'a Peer, key: &Key) -> Flow<'a> {
        let ((opener, from), (target, mut to)) = if self.is_own {
            ((own, key.own), (&*self.peer, key.other))
        } else {
            ((&*self.peer, key.other), (own, key.own))
        };
        if key.protocol == Protocol::Icmp {
            to.set_port(0);
        }
        Flow {
            opener,
            target,
            protocol: key.protocol,
            from,
            to,
        }
    }

    fn end(&self, own: &Peer, key: &Key, reason: &str, policy: &impl FlowPolicy) {
        if self.is_own && self.is_permitted {
            policy.ended(self.flow(own, key), reason, self.bytes);
        }
    }

    fn note(&mut self, kind: Kind, is_sent: bool, bytes: usize, now: Duration) {
        (self.used, self.bytes) = (now, self.bytes + bytes as u64);
        let Kind::Tcp {
            flags,
            acknowledged,
            ..
        } = kind
        else {
            return;
        };
        if is_sent && flags & ACK != 0 {
            self.expected = Some(acknowledged);
        }
        // After a FIN the other direction can go on.
        self.idle = match (
            flags & (SYN | RST) != 0,
            flags & FIN != 0 || self.idle == IDLE,
        ) {
            (true, _) => TRANSITORY_IDLE,
            (false, true) => IDLE,
            (false, false) => TCP_IDLE,
        };
    }
}

#[derive(Debug, Default)]
pub struct Flows {
    flows: HashMap<Key, Entry>,
    /// Sender, receiver, protocol and identification of first fragments that were forwarded.
    fragmented: VecDeque<(Ipv4Addr, Ipv4Addr, Protocol, u16)>,
    /// A second, and the flows that the device has opened in it.
    opened: (u64, u32),
}

impl Flows {
    /// The number of permitted flows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.flows
            .values()
            .filter(|entry| entry.is_permitted)
            .count()
    }

    /// Decides about a packet that the device `own` sends to `peer`, or receives from it.
    pub fn pass(
        &mut self,
        (own, peer): (&Peer, &Arc<Peer>),
        is_sent: bool,
        bytes: &[u8],
        now: Duration,
        policy: &impl FlowPolicy,
    ) -> Verdict {
        let Some(packet) = Packet::parse(bytes) else {
            return Verdict::Drop("tunnel-malformed");
        };
        let (sender, receiver): (&Peer, &Peer) = if is_sent { (own, peer) } else { (peer, own) };
        // SECURITY: a device sends only from its own addresses, and receives only for them.
        let has = |device: &Peer, address: &Ipv4Addr| {
            device.address == *address || device.routes.iter().any(|route| route.contains(address))
        };
        if !has(sender, &packet.sender)
            || !has(sender, packet.from.ip())
            || !has(receiver, packet.to.ip())
        {
            return Verdict::Drop("tunnel-spoofed");
        }
        let fragment = packet
            .fragment
            .map(|id| (packet.sender, *packet.to.ip(), packet.protocol, id));
        if packet.kind == Kind::Fragment {
            let is_known = fragment.is_some_and(|fragment| self.fragmented.contains(&fragment));
            return if is_known {
                Verdict::Forward
            } else {
                Verdict::Drop("tunnel-no-flow")
            };
        }
        let (own_end, other) = if is_sent {
            (packet.from, packet.to)
        } else {
            (packet.to, packet.from)
        };
        let key = Key {
            protocol: packet.protocol,
            own: own_end,
            other,
        };
        let entry = match self.entry((own, peer), key, packet.kind, is_sent, now, policy) {
            Ok(entry) => entry,
            Err(reason) => return Verdict::Drop(reason),
        };
        // SECURITY: the target of a flow cannot open a connection, or send echo requests, in the other direction.
        let opens = matches!(packet.kind, Kind::Tcp { flags, .. } if flags & (SYN | ACK) == SYN)
            || (packet.protocol == Protocol::Icmp && packet.kind == Kind::Datagram);
        if !entry.is_permitted || (opens && entry.is_own != is_sent) {
            return match packet.kind {
                Kind::Tcp {
                    flags,
                    end,
                    acknowledged,
                } if is_sent && flags & RST == 0 => Verdict::Reset(segment(
                    packet.to,
                    packet.from,
                    RST | ACK,
                    if flags & ACK == 0 { 0 } else { acknowledged },
                    end,
                )),
                _ => Verdict::Drop("tunnel-denied"),
            };
        }
        entry.note(packet.kind, is_sent, bytes.len(), now);
        if let Some(fragment) = fragment {
            self.fragmented.truncate(FRAGMENTED_MAX - 1);
            self.fragmented.push_front(fragment);
        }
        Verdict::Forward
    }

    /// The flow of a packet, which is decided if it is new.
    fn entry(
        &mut self,
        (own, peer): (&Peer, &Arc<Peer>),
        key: Key,
        kind: Kind,
        is_sent: bool,
        now: Duration,
        policy: &impl FlowPolicy,
    ) -> Result<&mut Entry, &'static str> {
        if self
            .flows
            .get(&key)
            .is_none_or(|entry| entry.peer.agent != peer.agent)
        {
            if matches!(kind, Kind::EchoReply | Kind::Error) {
                return Err("tunnel-no-flow");
            }
            let opened = if self.opened.0 == now.as_secs() {
                self.opened.1
            } else {
                0
            };
            if self.flows.len() >= FLOWS_MAX || (is_sent && opened >= NEW_PER_S) {
                return Err("tunnel-limit");
            }
            self.opened = (now.as_secs(), opened + u32::from(is_sent));
            let idle = if key.protocol == Protocol::Tcp {
                TRANSITORY_IDLE
            } else {
                IDLE
            };
            let mut entry = Entry {
                peer: Arc::clone(peer),
                is_own: !is_sent,
                is_permitted: true,
                idle,
                used: now,
                bytes: 0,
                expected: None,
            };
            // A connection that began at another gateway continues, whichever end sends first.
            let is_reply = matches!(kind, Kind::Tcp { flags, .. } if flags & SYN == 0)
                && policy.still_permits(entry.flow(own, &key));
            entry.is_own = is_sent != is_reply;
            entry.is_permitted = policy.opens(entry.flow(own, &key), entry.is_own);
            if let Some(former) = self.flows.insert(key, entry) {
                former.end(own, &key, "another device has the address", policy);
            }
        }
        self.flows.get_mut(&key).ok_or("tunnel-no-flow")
    }

    /// Authorizes all flows again, and ends denied and idle ones. Returns the resets for the device.
    pub fn review(
        &mut self,
        own: &Peer,
        peers: &Peers,
        now: Duration,
        policy: &impl FlowPolicy,
    ) -> Vec<Vec<u8>> {
        let mut resets = Vec::new();
        self.flows.retain(|key, entry| {
            if let Some(current) = peers.get(&entry.peer.agent) {
                entry.peer = Arc::clone(current);
            }
            // A denied flow is decided again with its next packet.
            if !entry.is_permitted || now >= entry.used + entry.idle {
                entry.end(own, key, "ended or idle", policy);
                return false;
            }
            let is_permitted = policy.still_permits(entry.flow(own, key));
            if !is_permitted {
                entry.end(own, key, "no longer permitted", policy);
                resets.extend(
                    entry
                        .expected
                        .map(|expected| segment(key.other, key.own, RST, expected, 0)),
                );
                self.fragmented.clear();
            }
            is_permitted
        });
        resets
    }

    /// Ends all flows, with the connection of their device.
    pub fn close(&mut self, own: &Peer, policy: &impl FlowPolicy) {
        self.flows
            .drain()
            .for_each(|(key, entry)| entry.end(own, &key, "the connection has ended", policy));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;
    use crate::tunnel::peers::tests::peer;

    /// Permits `acme/laptop` to open one port, and records the audit events.
    #[derive(Default)]
    struct OnePort(Cell<u16>, RefCell<Vec<String>>);

    impl FlowPolicy for OnePort {
        fn opens(&self, flow: Flow<'_>, is_own: bool) -> bool {
            let is_permitted = self.still_permits(flow);
            self.1
                .borrow_mut()
                .extend(is_own.then(|| format!("{} {is_permitted}", flow.to)));
            is_permitted
        }

        fn still_permits(&self, flow: Flow<'_>) -> bool {
            flow.opener.agent.agent.as_str() == "laptop" && flow.to.port() == self.0.get()
        }

        fn ended(&self, flow: Flow<'_>, reason: &str, bytes: u64) {
            self.1
                .borrow_mut()
                .push(format!("{} {reason} {bytes}", flow.to));
        }
    }

    fn tcp(from: &str, to: &str, flags: u8) -> Vec<u8> {
        segment(from.parse().unwrap(), to.parse().unwrap(), flags, 100, 200)
    }

    const LAPTOP: &str = "100.96.0.1:5000";
    const SERVER: &str = "10.20.0.9:22";

    #[test]
    fn flow_is_decided_once_and_reset_when_it_is_revoked() {
        let (laptop, router) = (
            peer("acme/laptop", 1, &[]),
            Arc::new(peer("acme/router", 2, &["10.20.0.0/16"])),
        );
        let (mut flows, policy) = (Flows::default(), OnePort(Cell::new(22), RefCell::default()));
        let reset = |from: &str, flags, sequence, acknowledged| {
            segment(
                from.parse().unwrap(),
                LAPTOP.parse().unwrap(),
                flags,
                sequence,
                acknowledged,
            )
        };
        for (is_sent, packet, expected) in [
            (true, tcp(LAPTOP, SERVER, SYN), Verdict::Forward),
            (false, tcp(SERVER, LAPTOP, SYN | ACK), Verdict::Forward),
            (true, tcp(LAPTOP, SERVER, ACK), Verdict::Forward),
            (
                false,
                tcp(SERVER, LAPTOP, SYN),
                Verdict::Drop("tunnel-denied"),
            ),
            (
                false,
                tcp(SERVER, "100.96.0.1:80", SYN),
                Verdict::Drop("tunnel-denied"),
            ),
            (
                true,
                tcp(LAPTOP, "10.20.0.9:23", SYN),
                Verdict::Reset(reset("10.20.0.9:23", RST | ACK, 0, 101)),
            ),
            (
                true,
                tcp("100.96.0.7:5000", SERVER, SYN),
                Verdict::Drop("tunnel-spoofed"),
            ),
            (
                false,
                tcp("10.21.0.9:22", LAPTOP, ACK),
                Verdict::Drop("tunnel-spoofed"),
            ),
        ] {
            assert_eq!(
                flows.pass(
                    (&laptop, &router),
                    is_sent,
                    &packet,
                    Duration::ZERO,
                    &policy
                ),
                expected,
                "{:?}",
                Packet::parse(&packet)
            );
        }
        assert!(
            flows
                .review(&laptop, &Peers::default(), IDLE, &policy)
                .is_empty()
        );
        assert_eq!(flows.count(), 1);
        policy.0.set(0);
        assert_eq!(
            flows.review(&laptop, &Peers::default(), IDLE, &policy),
            [reset(SERVER, RST, 200, 0)]
        );
        assert_eq!(
            *policy.1.borrow(),
            [
                "10.20.0.9:22 true",
                "10.20.0.9:23 false",
                "10.20.0.9:22 no longer permitted 120"
            ]
        );
    }

    #[test]
    fn connection_continues_at_a_new_gateway_and_new_flows_are_limited() {
        let (laptop, router) = (
            peer("acme/laptop", 1, &[]),
            Arc::new(peer("acme/router", 2, &["10.20.0.0/16"])),
        );
        let (mut flows, policy) = (Flows::default(), OnePort(Cell::new(22), RefCell::default()));
        let mut pass = |is_sent, packet: Vec<u8>| {
            flows.pass(
                (&laptop, &router),
                is_sent,
                &packet,
                Duration::ZERO,
                &policy,
            )
        };
        assert_eq!(pass(false, tcp(SERVER, LAPTOP, ACK)), Verdict::Forward);
        let forwarded = (6_000..7_000).filter(|port| {
            pass(true, tcp(&format!("100.96.0.1:{port}"), SERVER, SYN)) == Verdict::Forward
        });
        assert_eq!(forwarded.count(), 500);
    }
}
