//! Limits the handshakes of each address and each prefix. Pure: times are those of a monotonic clock.
//!
//! Only validated addresses come here, so a spoofed flood adds no entry and uses no limit of another address.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

/// Connections without a session: up to 128 KiB of certificates each, 64 MiB in all.
const OPENING_MAX: u32 = 512;
/// Those of one address; a prefix may have [`PREFIX_SHARE`] times as many.
const OPENING_OF_ADDRESS_MAX: u32 = 32;
const PREFIX_SHARE: u32 = 4;
/// An address may use its rate of this long at once.
const BURST: Duration = Duration::from_secs(5);
/// About 60 bytes each.
const SOURCES_MAX: usize = 65_536;

#[derive(Clone, Copy, Debug, Default)]
struct Source {
    /// When its next connection would be on time if all came evenly.
    due: Duration,
    opening: u32,
}

#[derive(Debug)]
pub(super) struct Admission {
    step: Duration,
    /// By address or prefix, with its share.
    sources: HashMap<(IpAddr, u32), Source>,
    opening: u32,
    swept: Duration,
}

/// An IPv4 address and its /24, or the /64 and the /48 of an IPv6 address.
fn sources(address: IpAddr) -> [(IpAddr, u32); 2] {
    let (own, prefix) = match address.to_canonical() {
        IpAddr::V4(address) => (
            address.into(),
            Ipv4Addr::from_bits(address.to_bits() & !0xff).into(),
        ),
        IpAddr::V6(address) => {
            let first = |bits: u32| {
                IpAddr::from(Ipv6Addr::from_bits(
                    address.to_bits() & !(u128::MAX >> bits),
                ))
            };
            (first(64), first(48))
        }
    };
    [(own, 1), (prefix, PREFIX_SHARE)]
}

impl Admission {
    pub(super) fn new(connections_per_s: u32) -> Self {
        Self {
            step: Duration::from_secs(1) / connections_per_s.max(1),
            sources: HashMap::new(),
            opening: 0,
            swept: Duration::ZERO,
        }
    }

    /// Admits a handshake until [`Self::leave`], or names the limit.
    pub(super) fn enter(&mut self, address: IpAddr, now: Duration) -> Result<(), &'static str> {
        if now >= self.swept + Duration::from_secs(1) {
            self.sources
                .retain(|_, source| source.opening > 0 || source.due > now);
            self.swept = now;
        }
        for (key, limit) in sources(address)
            .into_iter()
            .zip(["limit-address", "limit-prefix"])
        {
            let source = self.sources.get(&key).copied().unwrap_or_default();
            if source.due >= now + BURST || source.opening >= OPENING_OF_ADDRESS_MAX * key.1 {
                return Err(limit);
            }
        }
        if self.opening >= OPENING_MAX || self.sources.len() >= SOURCES_MAX {
            return Err("limit-handshakes");
        }
        self.opening += 1;
        for key in sources(address) {
            let source = self.sources.entry(key).or_default();
            *source = Source {
                due: source.due.max(now) + self.step / key.1,
                opening: source.opening + 1,
            };
        }
        Ok(())
    }

    pub(super) fn leave(&mut self, address: IpAddr) {
        self.opening = self.opening.saturating_sub(1);
        for key in sources(address) {
            self.sources
                .entry(key)
                .and_modify(|source| source.opening = source.opening.saturating_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(admission: &mut Admission, address: &str, second: u64) -> usize {
        let address = address.parse().unwrap();
        let mut connect = || {
            admission
                .enter(address, Duration::from_secs(second))
                .map(|()| admission.leave(address))
        };
        (0..1_000).filter(|_| connect().is_ok()).count()
    }

    #[test]
    fn address_and_prefix_have_their_rates() {
        let mut admission = Admission::new(20);
        for (address, second, expected) in [
            ("192.0.2.1", 10, 100),
            ("::ffff:192.0.2.1", 10, 0),
            ("192.0.2.2", 10, 100),
            ("192.0.2.3", 10, 100),
            ("192.0.2.4", 10, 100),
            ("192.0.2.5", 10, 0),
            ("198.51.100.1", 10, 100),
            ("192.0.2.1", 11, 20),
            ("2001:db8::1", 11, 100),
            ("2001:db8::2", 11, 0),
            ("2001:db8:0:1::1", 11, 100),
        ] {
            assert_eq!(
                completed(&mut admission, address, second),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn half_open_connections_of_one_prefix_leave_room_for_others() {
        let mut admission = Admission::new(1_000);
        let tries = (0..=255).flat_map(|last| [IpAddr::from([192, 0, 2, last]); 40]);
        assert_eq!(
            tries
                .filter(|address| admission.enter(*address, BURST).is_ok())
                .count(),
            128
        );
        assert_eq!(completed(&mut admission, "198.51.100.1", 5), 1_000);
    }

    #[test]
    fn table_is_bounded_and_recovers() {
        let mut admission = Admission::new(20);
        for number in 0..100_000_u32 {
            let address = Ipv4Addr::from_bits(number << 8).into();
            admission
                .enter(address, BURST)
                .iter()
                .for_each(|()| admission.leave(address));
        }
        assert_eq!(admission.sources.len(), SOURCES_MAX);
        assert_eq!(completed(&mut admission, "198.51.100.1", 7), 100);
    }
}
