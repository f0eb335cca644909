//! Drops the packets that cannot begin or continue a connection, before QUIC sees them.
//!
//! SECURITY: quinn answers an unknown version in a packet of any size, which would amplify a spoofed flood.

use std::{
    fmt,
    io::{self, IoSliceMut},
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use quinn::{
    AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller,
    udp::{RecvMeta, Transmit},
};

use super::Counts;
use crate::protocol::random;

/// RFC 9000, section 14.1.
const INITIAL_BYTES_MIN: usize = 1_200;
/// A header with our connection id, and the sample of header protection.
const PACKET_BYTES_MIN: usize = 1 + ID_BYTES + 20;
/// Eight of them are random. quinn does not check that the id in a Retry is unused, and a connection with a used one gets no answer.
const ID_BYTES: usize = 12;
/// Datagrams in one system call. Each connection keeps a buffer for them, which has 14 KiB with quinn's ten.
const SEGMENTS_MAX: usize = 5;
const LONG_HEADER: u8 = 0x80;

/// Connection ids whose end depends on their beginning, so that random packets are recognized without a table. The mask is no
/// secret: QUIC authenticates every packet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ids {
    pub(crate) mask: u32,
}

impl Ids {
    /// Settings of an endpoint that has these ids.
    pub(crate) fn endpoint(self) -> quinn::EndpointConfig {
        let mut config = quinn::EndpointConfig::default();
        config
            .cid_generator(move || Box::new(self))
            .supported_versions(vec![1]);
        config
    }

    pub(crate) fn new() -> Self {
        Self {
            mask: u32::from_be_bytes(random()),
        }
    }

    fn with_check(self, first: [u8; 8]) -> [u8; ID_BYTES] {
        let check =
            u32::from_be_bytes(first.first_chunk().copied().unwrap_or_default()) ^ self.mask;
        let mut bytes = first.into_iter().chain(check.to_be_bytes());
        std::array::from_fn(|_| bytes.next().unwrap_or_default())
    }

    fn is_own(self, id: &[u8]) -> bool {
        id.first_chunk()
            .is_some_and(|first| id.starts_with(&self.with_check(*first)))
    }

    /// Whether the first packet of a datagram has one of these ids.
    pub(crate) fn is_addressed(self, datagram: &[u8]) -> bool {
        self.is_own(destination(datagram))
    }

    /// Why a datagram is dropped.
    pub(crate) fn refuses(self, datagram: &[u8]) -> Option<&'static str> {
        const TYPE: u8 = 0x30;
        let Some((first, rest)) = datagram
            .split_first()
            .filter(|_| datagram.len() >= PACKET_BYTES_MIN)
        else {
            return Some("packet-truncated");
        };
        if first & LONG_HEADER == 0 {
            return (!self.is_own(rest)).then_some("packet-unknown-connection");
        }
        if !rest.starts_with(&1_u32.to_be_bytes()) {
            return Some("packet-version");
        }
        if first & TYPE == 0 {
            return (datagram.len() < INITIAL_BYTES_MIN).then_some("packet-truncated");
        }
        (!self.is_own(rest.get(5..).unwrap_or_default())).then_some("packet-unknown-connection")
    }
}

/// A datagram from the start of its first connection id on.
pub(crate) fn destination(datagram: &[u8]) -> &[u8] {
    let is_long = datagram
        .first()
        .is_some_and(|first| first & LONG_HEADER != 0);
    datagram
        .get(if is_long { 6 } else { 1 }..)
        .unwrap_or_default()
}

impl ConnectionIdGenerator for Ids {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&self.with_check(random()))
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<std::time::Duration> {
        None
    }
}

/// A set of addresses, such as those whose packets are read.
#[derive(Clone)]
pub struct Admits(pub Arc<dyn Fn(IpAddr) -> bool + Send + Sync>);

impl fmt::Debug for Admits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admits")
    }
}

#[derive(Debug)]
pub(super) struct Filter {
    /// SECURITY: it applies to each packet, because a connection can move to another address.
    pub(super) admits: Admits,
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) ids: Ids,
    pub(super) counts: Arc<Counts>,
}

impl AsyncUdpSocket for Filter {
    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        found: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(context, buffers, found))?;
        for (buffer, meta) in buffers
            .iter()
            .zip(found)
            .take(count)
            .filter(|(_, meta)| meta.len > 0)
        {
            // The kernel joins datagrams only if they have one sender, so the first stands for all.
            let first = buffer.get(..meta.len.min(meta.stride)).unwrap_or_default();
            let denied = (!self.admits.0(meta.addr.ip())).then_some("address-denied");
            if let Some(reason) = denied.or_else(|| self.ids.refuses(first)) {
                self.counts.refuse(reason);
                meta.len = 0;
            }
        }
        Poll::Ready(Ok(count))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments().min(SEGMENTS_MAX)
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
    fn only_packets_that_can_belong_to_a_connection_pass() {
        let mut ids = Ids { mask: 5 };
        let id = ids.generate_cid();
        let padded = |start: &[&[u8]], length: usize| {
            let mut packet = start.concat();
            packet.resize(length, 0);
            packet
        };
        for (packet, expected) in [
            (padded(&[&[0x40], &id], 40), None),
            (padded(&[&[0x40], &id], 28), Some("packet-truncated")),
            (
                padded(&[&[0x40], &[1; 8]], 40),
                Some("packet-unknown-connection"),
            ),
            (padded(&[&[0xc0, 0, 0, 0, 1]], 1_200), None),
            (
                padded(&[&[0xc0, 0, 0, 0, 1]], 1_199),
                Some("packet-truncated"),
            ),
            (
                padded(&[&[0xc0, 0, 0, 0, 2]], 1_200),
                Some("packet-version"),
            ),
            (padded(&[&[0xe0, 0, 0, 0, 1, 12], &id], 60), None),
            (
                padded(&[&[0xe0, 0, 0, 0, 1, 8], &[1; 8]], 60),
                Some("packet-unknown-connection"),
            ),
        ] {
            assert_eq!(ids.refuses(&packet), expected, "{:?}", &packet[..14]);
        }
    }
}
