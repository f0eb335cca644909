//! IP packets in QUIC datagrams. The sender's path can be wider than the receiver's, so a packet may need two.

use std::collections::VecDeque;

use bytes::Bytes;
use quinn::Connection;

use crate::protocol::random;

const WHOLE: u8 = 0;
const FIRST_HALF: u8 = 1;
const SECOND_HALF: u8 = 2;
/// Makes the other end send an acknowledgement.
pub(crate) const PROBE: Bytes = Bytes::from_static(&[255]);
/// Halves that wait for their other half.
const HALVES_MAX: usize = 8;

/// The largest packet that fits into one datagram now.
pub(crate) fn mtu(connection: &Connection) -> Option<usize> {
    connection.max_datagram_size()?.checked_sub(1)
}

fn encode(packet: &[u8], mtu: usize) -> impl Iterator<Item = Vec<u8>> {
    let datagrams = if packet.len() <= mtu {
        [Some([&[WHOLE], packet].concat()), None]
    } else {
        let (number, (first, second)) = (random::<2>(), packet.split_at(packet.len() / 2));
        [
            Some([&[FIRST_HALF][..], &number, first].concat()),
            Some([&[SECOND_HALF][..], &number, second].concat()),
        ]
    };
    datagrams.into_iter().flatten()
}

/// Sends a packet. If the path is congested, the oldest one that waits is dropped.
pub(crate) fn send(connection: &Connection, packet: &[u8]) {
    for datagram in encode(packet, mtu(connection).unwrap_or_default()) {
        let _dropped = connection.send_datagram(datagram.into());
    }
}

#[derive(Debug, Default)]
pub(crate) struct Assembler(VecDeque<Vec<u8>>);

impl Assembler {
    /// The packet that a datagram contains or completes.
    pub(crate) fn take(&mut self, datagram: Bytes) -> Option<Bytes> {
        let other = match *datagram.first()? {
            WHOLE => return Some(datagram.slice(1..)),
            FIRST_HALF => SECOND_HALF,
            SECOND_HALF => FIRST_HALF,
            _ => return None,
        };
        let (number, own) = datagram.get(1..)?.split_at_checked(2)?;
        let is_other =
            |half: &Vec<u8>| half.first() == Some(&other) && half.get(1..3) == Some(number);
        let Some(half) = self
            .0
            .iter()
            .position(is_other)
            .and_then(|at| self.0.remove(at))
        else {
            self.0.truncate(HALVES_MAX - 1);
            self.0.push_front(datagram.to_vec());
            return None;
        };
        let half = half.get(3..)?;
        Some(
            if other == FIRST_HALF {
                [half, own]
            } else {
                [own, half]
            }
            .concat()
            .into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_that_is_too_large_arrives_in_either_order() {
        let (packet, mut assembler) = (
            Vec::from_iter((0..=255).cycle().take(1_401)),
            Assembler::default(),
        );
        let mut datagrams: Vec<Bytes> = encode(&packet, 1_400).map(Bytes::from).collect();
        for _ in 0..2 {
            let taken: Vec<_> = datagrams
                .iter()
                .map(|datagram| assembler.take(datagram.clone()))
                .collect();
            assert_eq!(taken, [None, Some(packet.clone().into())]);
            datagrams.reverse();
        }
        assert_eq!(encode(&packet, 1_401).count(), 1);
        assert_eq!(assembler.take(PROBE), None);
    }
}
