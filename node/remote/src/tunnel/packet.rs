//! Reads the headers of IPv4 packets, and makes TCP resets. Pure.

use std::net::{Ipv4Addr, SocketAddrV4};

const HEADER_BYTES: usize = 20;
pub(super) const FIN: u8 = 1;
pub(super) const SYN: u8 = 2;
pub(super) const RST: u8 = 4;
pub(super) const ACK: u8 = 16;

/// The protocols that a tunnel carries, with their numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Protocol {
    Icmp = 1,
    Tcp = 6,
    Udp = 17,
}

impl Protocol {
    /// The name in policies.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Icmp => "icmp",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// `end` is the sequence number after it.
    Tcp {
        flags: u8,
        end: u32,
        acknowledged: u32,
    },
    /// UDP, or an echo request.
    Datagram,
    EchoReply,
    /// An ICMP error. The packet has the ends of a reply to the one that caused it.
    Error,
    /// A fragment other than the first, which has no ports.
    Fragment,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Packet {
    pub(super) protocol: Protocol,
    /// The address in the header. In an ICMP error it may be that of a router.
    pub(super) sender: Ipv4Addr,
    /// An echo has its identifier as both ports.
    pub(super) from: SocketAddrV4,
    pub(super) to: SocketAddrV4,
    pub(super) kind: Kind,
    /// The identification of a fragmented packet.
    pub(super) fragment: Option<u16>,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn number(bytes: &[u8], at: usize) -> Option<u16> {
    field(bytes, at).map(u16::from_be_bytes)
}

/// The destination in the header of a packet.
#[must_use]
pub fn destination_of(bytes: &[u8]) -> Option<Ipv4Addr> {
    field(bytes, 16).map(Ipv4Addr::from)
}

/// Protocol, addresses and payload. SECURITY: options are refused, because a source route changes the destination.
fn header(bytes: &[u8]) -> Option<(Protocol, Ipv4Addr, Ipv4Addr, &[u8])> {
    let [protocol] = field(bytes, 9).filter(|_| bytes.first() == Some(&0x45))?;
    let protocol = [Protocol::Icmp, Protocol::Tcp, Protocol::Udp]
        .into_iter()
        .find(|known| *known as u8 == protocol)?;
    Some((
        protocol,
        field(bytes, 12)?.into(),
        destination_of(bytes)?,
        bytes.get(HEADER_BYTES..)?,
    ))
}

fn ports(protocol: Protocol, payload: &[u8]) -> Option<(u16, u16)> {
    match protocol {
        Protocol::Icmp => number(payload, 4).map(|id| (id, id)),
        Protocol::Tcp | Protocol::Udp => Some((number(payload, 0)?, number(payload, 2)?)),
    }
}

impl Packet {
    /// `None` for a packet that a tunnel does not carry.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (protocol, sender, receiver, payload) =
            header(bytes).filter(|_| number(bytes, 2).map(usize::from) == Some(bytes.len()))?;
        let (has_more, offset) =
            number(bytes, 6).map(|word| (word & 0x2000 != 0, usize::from(word & 0x1fff) * 8))?;
        let fragment = number(bytes, 4).filter(|_| has_more || offset > 0);
        let packet = |protocol, source, (from, to), kind| {
            Some(Self {
                protocol,
                sender,
                from: SocketAddrV4::new(source, from),
                to: SocketAddrV4::new(receiver, to),
                kind,
                fragment,
            })
        };
        if offset > 0 {
            // SECURITY: such a fragment could replace the flags of the first (RFC 1858).
            return packet(protocol, sender, (0, 0), Kind::Fragment)
                .filter(|_| protocol != Protocol::Tcp || offset >= HEADER_BYTES);
        }
        let kind = match (protocol, field::<8>(payload, 0)?) {
            (Protocol::Tcp, _) => {
                let [words, flags] = field(payload, 12)?;
                let data =
                    u32::try_from(payload.len().checked_sub(usize::from(words >> 4) * 4)?).ok()?;
                let length = data + u32::from(flags & SYN != 0) + u32::from(flags & FIN != 0);
                let (start, acknowledged) = (
                    u32::from_be_bytes(field(payload, 4)?),
                    u32::from_be_bytes(field(payload, 8)?),
                );
                Kind::Tcp {
                    flags,
                    end: start.wrapping_add(length),
                    acknowledged,
                }
            }
            (Protocol::Udp, _) | (Protocol::Icmp, [8, ..]) => Kind::Datagram,
            (Protocol::Icmp, [0, ..]) => Kind::EchoReply,
            (Protocol::Icmp, [3 | 11, ..]) => {
                let (protocol, from, to, payload) = header(payload.get(8..)?)?;
                let (from_port, to_port) = ports(protocol, payload).filter(|_| from == receiver)?;
                return packet(protocol, to, (to_port, from_port), Kind::Error);
            }
            (Protocol::Icmp, _) => return None,
        };
        packet(protocol, sender, ports(protocol, payload)?, kind)
    }
}

/// RFC 1071.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let add = |sum: u16, word: &[u8; 2]| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    };
    (!bytes.as_chunks().0.iter().fold(0, add)).to_be_bytes()
}

/// A TCP segment without data.
pub(super) fn segment(
    from: SocketAddrV4,
    to: SocketAddrV4,
    flags: u8,
    sequence: u32,
    acknowledged: u32,
) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let (ports, numbers) = (
        [from.port(), to.port()].map(u16::to_be_bytes).concat(),
        [sequence, acknowledged].map(u32::to_be_bytes).concat(),
    );
    let tcp = |sum: [u8; 2]| [&ports, &numbers, &[5 << 4, flags, 0, 0][..], &sum, &[0, 0]].concat();
    let ip = |sum: [u8; 2]| {
        [
            &[0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6][..],
            &sum,
            &addresses,
        ]
        .concat()
    };
    [
        ip(checksum(&ip([0, 0]))),
        tcp(checksum(
            &[&addresses, &[0, 6, 0, 20][..], &tcp([0, 0])].concat(),
        )),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_bytes_are_read_or_dropped(protocol in prop::sample::select(vec![1_u8, 6, 17]), mut bytes in prop::collection::vec(any::<u8>(), 20..90), cut in 0..4_usize) {
            (bytes[0], bytes[2], bytes[3], bytes[9]) = (0x45, 0, u8::try_from(bytes.len()).unwrap(), protocol);
            let packet = Packet::parse(&bytes[..bytes.len() - cut]);
            prop_assert!(cut == 0 || packet.is_none());
            bytes[0] = 0x46;
            prop_assert_eq!(Packet::parse(&bytes), None);
        }
    }
}
