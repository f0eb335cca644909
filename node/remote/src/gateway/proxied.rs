//! Gives a packet that has come through a proxy the address of its device, and sends the answers back the same way. So QUIC, address
//! lists, limits and policies all see the device.

use std::{
    collections::{HashMap, VecDeque},
    io::{self, IoSliceMut},
    mem,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use caxton_mesh::address::canonical;
use quinn::{
    AsyncUdpSocket, UdpPoller,
    udp::{RecvMeta, Transmit},
};

use super::{Admits, Counts, Ids};
use crate::protocol::{
    locked,
    proxy::{HEADER_BYTES, Header},
};

/// Devices that wait for a Retry: as many as the listener has first packets.
const OPENING_MAX: usize = 4_096;

/// A proxy, and the address of this node to which it sends.
type Way = (SocketAddr, Option<IpAddr>);

/// The ways to the last `max` devices at least, and to twice as many at most.
#[derive(Debug, Default)]
struct Ways {
    newer: HashMap<SocketAddr, Way>,
    older: HashMap<SocketAddr, Way>,
}

impl Ways {
    fn insert(&mut self, device: SocketAddr, way: Way, max: usize) {
        self.newer.insert(device, way);
        if self.newer.len() > max {
            self.older = mem::take(&mut self.newer);
        }
    }

    fn get(&self, device: SocketAddr) -> Option<Way> {
        self.newer
            .get(&device)
            .or_else(|| self.older.get(&device))
            .copied()
    }

    fn remove(&mut self, device: SocketAddr) {
        self.newer.remove(&device);
        self.older.remove(&device);
    }
}

#[derive(Debug, Default)]
struct State {
    /// SECURITY: apart from those with a connection, so that first packets from forged addresses displace no session.
    opening: Ways,
    connected: Ways,
    /// The kernel joins the datagrams of one proxy, which are those of many devices. Has at most one read.
    waiting: VecDeque<(RecvMeta, Vec<u8>)>,
}

#[derive(Debug)]
pub(super) struct Proxied {
    socket: Arc<dyn AsyncUdpSocket>,
    proxies: Admits,
    ids: Ids,
    sessions_max: usize,
    counts: Arc<Counts>,
    state: Mutex<State>,
}

impl Proxied {
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        proxies: Admits,
        ids: Ids,
        sessions_max: usize,
        counts: Arc<Counts>,
    ) -> Self {
        Self {
            socket,
            proxies,
            ids,
            sessions_max,
            counts,
            state: Mutex::default(),
        }
    }

    fn receive(&self, state: &mut State, from: &RecvMeta, datagram: &[u8]) {
        let way = (from.addr, from.dst_ip);
        match Header::decode(datagram) {
            Some((Header::Packet(device), packet)) if !packet.is_empty() => {
                if self.ids.is_addressed(packet) {
                    state
                        .connected
                        .insert(device, way, self.sessions_max + OPENING_MAX);
                } else {
                    state.opening.insert(device, way, OPENING_MAX);
                }
                let meta = RecvMeta {
                    addr: device,
                    len: packet.len(),
                    stride: packet.len(),
                    ecn: None,
                    dst_ip: None,
                };
                state.waiting.push_back((meta, packet.to_vec()));
            }
            // A lost answer is asked for again.
            Some((Header::Probe(_), _)) => {
                drop(self.send(way, &Header::Probe(self.ids.mask).encode(), None))
            }
            Some((Header::Packet(_), _)) | None => self.counts.refuse("packet-proxy"),
        }
    }

    fn send(
        &self,
        (destination, src_ip): Way,
        contents: &[u8],
        segment_size: Option<usize>,
    ) -> io::Result<()> {
        self.socket.try_send(&Transmit {
            destination,
            ecn: None,
            contents,
            segment_size,
            src_ip,
        })
    }
}

impl AsyncUdpSocket for Proxied {
    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        found: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let (mut state, mut count) = (locked(&self.state), 0);
        for (buffer, meta) in buffers.iter_mut().zip(&mut *found) {
            let Some((next, packet)) = state.waiting.pop_front() else {
                break;
            };
            if let Some(buffer) = buffer.get_mut(..packet.len()) {
                buffer.copy_from_slice(&packet);
                *meta = next;
            } else {
                meta.len = 0;
            }
            count += 1;
        }
        if count > 0 {
            return Poll::Ready(Ok(count));
        }
        let count = ready!(self.socket.poll_recv(context, buffers, found))?;
        for (buffer, meta) in buffers.iter().zip(found).take(count) {
            if self.proxies.0(meta.addr.ip()) {
                for datagram in buffer
                    .get(..meta.len)
                    .unwrap_or_default()
                    .chunks(meta.stride.max(1))
                {
                    self.receive(&mut state, meta, datagram);
                }
                // quinn reads until the socket is pending, so it fetches the waiting packets next.
                meta.len = 0;
            } else {
                state.opening.remove(canonical(meta.addr));
                state.connected.remove(canonical(meta.addr));
            }
        }
        Poll::Ready(Ok(count))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let device = canonical(transmit.destination);
        let way = {
            let state = locked(&self.state);
            state
                .connected
                .get(device)
                .or_else(|| state.opening.get(device))
        };
        let Some(way) = way else {
            return self.socket.try_send(transmit);
        };
        let (header, mut contents) = (Header::Packet(device).encode(), Vec::new());
        for packet in transmit
            .contents
            .chunks(transmit.segment_size.unwrap_or(usize::MAX).max(1))
        {
            contents.extend_from_slice(&header);
            contents.extend_from_slice(packet);
        }
        self.send(
            way,
            &contents,
            transmit.segment_size.map(|bytes| bytes + HEADER_BYTES),
        )
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_keep_the_last_devices_and_are_bounded() {
        let (mut ways, device) = (Ways::default(), |port| {
            SocketAddr::from(([192, 0, 2, 7], port))
        });
        for port in 0..1_000 {
            ways.insert(device(port), (device(0), None), 10);
            assert!((port.saturating_sub(9)..=port).all(|port| ways.get(device(port)).is_some()));
            assert!(ways.newer.len() + ways.older.len() <= 21);
        }
    }
}
