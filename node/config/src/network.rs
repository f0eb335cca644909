//! IP networks in CIDR notation, for settings and API keys, and the addresses that a listener answers.

use std::{net::IpAddr, str::FromStr};

/// A network: an address and the length of its prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    address: IpAddr,
    bits: u8,
}

impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        let address = address.to_canonical();
        Self {
            address,
            bits: if address.is_ipv4() { 32 } else { 128 },
        }
    }
}

impl Network {
    /// Its address.
    #[must_use]
    pub const fn address(&self) -> IpAddr {
        self.address
    }

    /// The length of its prefix.
    #[must_use]
    pub const fn bits(&self) -> u8 {
        self.bits
    }

    /// Whether the network contains an address. An IPv4-mapped IPv6 address is treated as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        let same = |one: u128, other: u128, width: u32| {
            let shift = width - u32::from(self.bits);
            one.checked_shr(shift).unwrap_or(0) == other.checked_shr(shift).unwrap_or(0)
        };
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => same(
                u128::from(own.to_bits()),
                u128::from(other.to_bits()),
                u32::BITS,
            ),
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                same(own.to_bits(), other.to_bits(), u128::BITS)
            }
            _ => false,
        }
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || "write a network as `192.0.2.0/24` or `2001:db8::/32`".to_owned();
        let (address, bits) = text.split_once('/').ok_or_else(wrong)?;
        let address: IpAddr = address.parse().map_err(|_none| wrong())?;
        let most = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.parse().ok().filter(|bits| *bits <= most);
        let network = Self {
            address: address.to_canonical(),
            bits: bits.ok_or_else(wrong)?,
        };
        // `::ffff:192.0.2.0/120` would have 24 bits of an IPv4 network.
        if network.address.is_ipv4() == address.is_ipv4() {
            Ok(network)
        } else {
            Err(wrong())
        }
    }
}

/// Networks and single addresses, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Vec<Network>);

impl Networks {
    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them contains the address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }
}

impl FromStr for Networks {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let networks = text.split(',').map(str::trim).map(|part| {
            let single = part.parse::<IpAddr>().map(Network::from);
            single.or_else(|_other| part.parse())
        });
        networks.collect::<Result<_, _>>().map(Self)
    }
}

/// The addresses that a listener answers: its `allow_from` and `deny_from`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressFilter {
    /// Empty: all addresses.
    pub allowed: Networks,
    /// These are refused even if they are allowed.
    pub denied: Networks,
}

impl AddressFilter {
    /// Whether the listener answers this address.
    #[must_use]
    pub fn admits(&self, address: IpAddr) -> bool {
        !self.denied.contains(address)
            && (self.allowed.is_empty() || self.allowed.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_addresses_override_allowed_ones() {
        let admits = |allowed: &str, denied: &str, address: &str| {
            let filter = AddressFilter {
                allowed: allowed.parse().unwrap(),
                denied: denied.parse().unwrap(),
            };
            filter.admits(address.parse().unwrap())
        };
        assert!(admits("", "", "192.0.2.7"));
        assert!(admits("", "192.0.2.7", "192.0.2.8"));
        assert!(admits("10.0.0.0/8, 192.0.2.0/24", "192.0.2.8", "192.0.2.7"));
        assert!(!admits("192.0.2.0/24", "192.0.2.7", "192.0.2.7"));
        assert!(!admits("192.0.2.0/24", "", "2001:db8::1"));
        // As a socket that listens on `[::]` reports an IPv4 client.
        assert!(!admits("", "192.0.2.0/24", "::ffff:192.0.2.7"));
        assert!("192.0.2.7,".parse::<Networks>().is_err());
    }

    #[test]
    fn network_needs_an_address_and_a_valid_prefix_length() {
        for text in ["0.0.0.0/0", "192.0.2.1/32", "::/0", "2001:db8::/128"] {
            let network: Network = text.parse().unwrap();
            assert!(network.contains(network.address), "{text}");
        }
        for text in [
            "",
            "192.0.2.0",
            "192.0.2.0/33",
            "::/129",
            "x/1",
            "192.0.2.0/-1",
            "::ffff:192.0.2.0/120",
        ] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
        let all: Network = "0.0.0.0/0".parse().unwrap();
        assert!(all.contains("203.0.113.9".parse().unwrap()));
        assert!(!all.contains("::1".parse().unwrap()));
    }
}
