//! The header of each datagram between a proxy and a gateway.

use std::net::{Ipv6Addr, SocketAddr};

pub(crate) const HEADER_BYTES: usize = 20;
const VERSION: u8 = 1;
const PACKET: u8 = 0;
const PROBE: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    /// A packet from or for this device follows.
    Packet(SocketAddr),
    /// A proxy asks with 0 whether a gateway runs. The answer has the mask of its connection ids.
    Probe(u32),
}

impl Header {
    pub(crate) fn encode(self) -> [u8; HEADER_BYTES] {
        let (kind, value, port) = match self {
            Self::Packet(SocketAddr::V4(device)) => (
                PACKET,
                device.ip().to_ipv6_mapped().to_bits(),
                device.port(),
            ),
            Self::Packet(SocketAddr::V6(device)) => (PACKET, device.ip().to_bits(), device.port()),
            Self::Probe(mask) => (PROBE, mask.into(), 0),
        };
        let mut bytes = [VERSION, kind]
            .into_iter()
            .chain(value.to_be_bytes())
            .chain(port.to_be_bytes());
        std::array::from_fn(|_| bytes.next().unwrap_or_default())
    }

    /// The header, and what follows it.
    pub(crate) fn decode(datagram: &[u8]) -> Option<(Self, &[u8])> {
        let ([VERSION, kind, value @ .., high, low], rest) =
            datagram.split_first_chunk::<HEADER_BYTES>()?
        else {
            return None;
        };
        let value = u128::from_be_bytes(*value);
        let header = match *kind {
            PACKET => Self::Packet(
                (
                    Ipv6Addr::from_bits(value).to_canonical(),
                    u16::from_be_bytes([*high, *low]),
                )
                    .into(),
            ),
            PROBE => Self::Probe(value.try_into().ok()?),
            _ => return None,
        };
        Some((header, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_is_read_as_written() {
        let device = |text: &str| Header::Packet(text.parse().unwrap());
        for header in [
            device("192.0.2.7:513"),
            device("[2001:db8::7]:1"),
            Header::Probe(u32::MAX),
        ] {
            let datagram = [&header.encode()[..], b"rest"].concat();
            assert_eq!(Header::decode(&datagram), Some((header, &b"rest"[..])));
            assert_eq!(Header::decode(&datagram[..HEADER_BYTES - 1]), None);
        }
        assert_eq!(
            device("192.0.2.7:513").encode(),
            [
                1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 192, 0, 2, 7, 2, 1
            ]
        );
        assert_eq!(Header::decode(&[2; HEADER_BYTES]), None);
    }
}
