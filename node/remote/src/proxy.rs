//! A proxy for a DMZ: passes the packets of devices to the gateways of nodes. It has no key and keeps nothing about a device, because a
//! packet's connection id names its gateway. So any proxy can pass any packet.

use std::{convert::Infallible, io, net::SocketAddr, sync::Mutex, time::Duration};

use caxton_mesh::address::canonical;
use tokio::{net::UdpSocket, time::interval};

use crate::{
    gateway::{Admits, Ids, destination},
    protocol::{
        locked,
        proxy::{HEADER_BYTES, Header},
    },
};

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Unanswered probes after which a node gets no new connections.
const PROBES_MISSED_MAX: u8 = 4;
/// More than QUIC sends here.
const DATAGRAM_BYTES_MAX: usize = 2_048;
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

#[derive(Clone, Copy, Debug)]
struct Node {
    address: SocketAddr,
    /// From its last answer.
    ids: Option<Ids>,
    missed: u8,
}

/// The node for a datagram: that of its connection, or for a first packet one that answers.
fn choose(nodes: &[Node], datagram: &[u8]) -> Option<SocketAddr> {
    let takers = || {
        nodes
            .iter()
            .filter(|node| node.ids.is_some_and(|ids| ids.refuses(datagram).is_none()))
    };
    if let Some(node) = takers().find(|node| node.ids.is_some_and(|ids| ids.is_addressed(datagram)))
    {
        return Some(node.address);
    }
    let running = || takers().filter(|node| node.missed <= PROBES_MISSED_MAX);
    // The device has chosen the id at random, and repeats it until a node answers.
    let chance = usize::from(u16::from_be_bytes(*destination(datagram).first_chunk()?));
    running()
        .nth(chance.checked_rem(running().count())?)
        .map(|node| node.address)
}

/// The sockets of a proxy, and its nodes.
#[derive(Debug)]
pub struct Proxy {
    outer: UdpSocket,
    inner: UdpSocket,
    admits: Admits,
    nodes: Mutex<Vec<Node>>,
}

fn socket(bound: std::net::UdpSocket) -> io::Result<UdpSocket> {
    socket2::SockRef::from(&bound).set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    bound.set_nonblocking(true)?;
    UdpSocket::from_std(bound)
}

impl Proxy {
    /// Devices send to `outer`, and `inner` sends to the gateways of `nodes`.
    pub fn new(
        outer: std::net::UdpSocket,
        inner: std::net::UdpSocket,
        nodes: &[SocketAddr],
        admits: Admits,
    ) -> io::Result<Self> {
        let nodes = nodes.iter().map(|address| Node {
            address: canonical(*address),
            ids: None,
            missed: 0,
        });
        Ok(Self {
            outer: socket(outer)?,
            inner: socket(inner)?,
            admits,
            nodes: Mutex::new(nodes.collect()),
        })
    }

    /// Passes packets until it is dropped. `report` gets each node that begins or ceases to answer.
    pub async fn run(&self, report: impl Fn(SocketAddr, bool)) -> Infallible {
        tokio::select! {
            never = self.inward() => never,
            never = self.outward(&report) => never,
            never = self.probe(&report) => never,
        }
    }

    async fn inward(&self) -> Infallible {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        loop {
            let (header, rest) = buffer.split_at_mut(HEADER_BYTES);
            // An error concerns one packet, which QUIC sends again.
            let Ok((bytes, device)) = self.outer.recv_from(rest).await else {
                continue;
            };
            let packet = rest.get(..bytes).filter(|_| self.admits.0(device.ip()));
            let Some(node) = packet.and_then(|packet| choose(&locked(&self.nodes), packet)) else {
                continue;
            };
            header.copy_from_slice(&Header::Packet(device).encode());
            let _lost = self
                .inner
                .send_to(buffer.get(..HEADER_BYTES + bytes).unwrap_or_default(), node)
                .await;
        }
    }

    async fn outward(&self, report: &impl Fn(SocketAddr, bool)) -> Infallible {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((bytes, from)) = self.inner.recv_from(&mut buffer).await else {
                continue;
            };
            let (from, datagram) = (canonical(from), buffer.get(..bytes).unwrap_or_default());
            // SECURITY: or anyone who reaches the inner socket could send from the proxy's address.
            if !locked(&self.nodes).iter().any(|node| node.address == from) {
                continue;
            }
            match Header::decode(datagram) {
                Some((Header::Packet(device), packet)) => {
                    drop(self.outer.send_to(packet, device).await)
                }
                Some((Header::Probe(mask), _)) if self.note_answer(from, Ids { mask }) => {
                    report(from, true)
                }
                Some((Header::Probe(_), _)) | None => {}
            }
        }
    }

    /// Returns whether the node has not answered before.
    fn note_answer(&self, from: SocketAddr, ids: Ids) -> bool {
        let mut is_new = false;
        for node in locked(&self.nodes)
            .iter_mut()
            .filter(|node| node.address == from)
        {
            is_new = node.ids.is_none() || node.missed > PROBES_MISSED_MAX;
            (node.ids, node.missed) = (Some(ids), 0);
        }
        is_new
    }

    async fn probe(&self, report: &impl Fn(SocketAddr, bool)) -> Infallible {
        let mut ticks = interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let nodes = {
                let mut nodes = locked(&self.nodes);
                nodes
                    .iter_mut()
                    .for_each(|node| node.missed = node.missed.saturating_add(1));
                nodes.clone()
            };
            for node in nodes {
                if node.missed == PROBES_MISSED_MAX + 1 {
                    report(node.address, false);
                }
                let _missed = self
                    .inner
                    .send_to(&Header::Probe(0).encode(), node.address)
                    .await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quinn::ConnectionIdGenerator as _;

    use super::*;

    #[test]
    fn packet_goes_to_the_node_of_its_connection_and_a_first_one_to_any_that_answers() {
        let node = |port: u16, missed| Node {
            address: ([192, 0, 2, 1], port).into(),
            ids: Some(Ids { mask: port.into() }),
            missed,
        };
        let nodes = [
            node(1, 0),
            node(2, PROBES_MISSED_MAX),
            node(3, PROBES_MISSED_MAX + 1),
        ];
        let port = |start: &[&[u8]], length| {
            let mut packet = start.concat();
            packet.resize(length, 0);
            choose(&nodes, &packet).map(|address| address.port())
        };
        let (first, id) = ([0xc0, 0, 0, 0, 1, 12], Ids { mask: 3 }.generate_cid());
        assert_eq!(
            [port(&[&[0x40], &id], 40), port(&[&first, &id], 1_200)],
            [Some(3); 2]
        );
        let chosen: BTreeSet<_> = (0..4)
            .map(|chance| port(&[&first, &[9, chance]], 1_200))
            .collect();
        assert_eq!(chosen, [Some(1), Some(2)].into());
        assert_eq!(
            [
                port(&[&[0x40, 9]], 40),
                port(&[&first, &[9]], 1_199),
                port(&[], 0)
            ],
            [None; 3]
        );
    }
}
