//! Which addresses a tenant may connect to: public ones, and those that the operator of the node has allowed. Pure.
//!
//! The ranges are those that IANA's registries of special-purpose addresses list as not globally reachable.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::LazyLock,
};

use ipnet::IpNet;

/// Services of cloud providers that hand out the credentials of a machine.
const METADATA: &str = "metadata";

/// The first range that contains an address gives its class.
const RANGES: &[(&str, &[&str])] = &[
    (
        METADATA,
        &[
            "169.254.169.254/32",
            "169.254.170.2/32",
            "169.254.170.23/32",
            "168.63.129.16/32",
            "100.100.100.200/32",
            "192.0.0.192/32",
            "fd00:ec2::254/128",
            "fd00:ec2::23/128",
            "fd20:ce::254/128",
        ],
    ),
    ("loopback", &["127.0.0.0/8", "0.0.0.0/8", "::/127"]),
    ("link-local", &["169.254.0.0/16", "fe80::/10"]),
    (
        "private",
        &[
            "10.0.0.0/8",
            "172.16.0.0/12",
            "192.168.0.0/16",
            "100.64.0.0/10",
            "fc00::/7",
        ],
    ),
    (
        "reserved",
        &[
            "192.0.0.0/24",
            "192.0.2.0/24",
            "192.88.99.0/24",
            "198.18.0.0/15",
            "198.51.100.0/24",
            "203.0.113.0/24",
            "224.0.0.0/3",
            // Everything outside 2000::/3, and the special ranges inside it.
            "::/3",
            "4000::/2",
            "8000::/1",
            "2001::/23",
            "2001:db8::/32",
            "2002::/16",
            "3fff::/20",
        ],
    ),
];

static NETWORKS: LazyLock<Vec<(&str, IpNet)>> = LazyLock::new(|| {
    let ranges = RANGES
        .iter()
        .flat_map(|(class, all)| all.iter().map(move |one| (*class, one)));
    let parsed =
        ranges.map(|(class, range)| (class, range.parse().expect("the ranges are constants")));
    parsed.collect()
});

/// Addresses that are not public, and that tenants may still connect to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PrivateNetwork {
    pub address: IpAddr,
    pub prefix: u8,
    /// `None`: all ports.
    pub port: Option<u16>,
}

/// The IPv4 address that a mapped or translated one (RFC 6052) leads to.
fn effective(address: IpAddr) -> IpAddr {
    const NAT64: Ipv6Addr = Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0);
    match address {
        IpAddr::V6(six) if six.to_bits() >> 32 == NAT64.to_bits() >> 32 => {
            let [.., a, b, c, d] = six.octets();
            Ipv4Addr::new(a, b, c, d).into()
        }
        other => other.to_canonical(),
    }
}

/// The class of an address that must not be connected to.
pub(crate) fn refusal(allowed: &[PrivateNetwork], to: SocketAddr) -> Option<&'static str> {
    let address = effective(to.ip());
    let (class, _) = NETWORKS
        .iter()
        .find(|(_, range)| range.contains(&address))?;
    let allows = |one: &PrivateNetwork| {
        let Ok(network) = IpNet::new(one.address, one.prefix) else {
            return false;
        };
        // SECURITY: an allowed network does not include its metadata service.
        let is_meant = *class != METADATA || network.prefix_len() == network.max_prefix_len();
        is_meant && network.contains(&address) && one.port.is_none_or(|port| port == to.port())
    };
    (!allowed.iter().any(allows)).then_some(class)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(allowed: &[(&str, u8, Option<u16>)], address: &str) -> Option<&'static str> {
        let allowed = allowed
            .iter()
            .map(|&(address, prefix, port)| PrivateNetwork {
                address: address.parse().unwrap(),
                prefix,
                port,
            });
        refusal(
            &allowed.collect::<Vec<_>>(),
            SocketAddr::new(address.parse().unwrap(), 80),
        )
    }

    #[test]
    fn only_public_addresses_are_allowed_by_default() {
        for (class, addresses) in [
            (
                Some("loopback"),
                "127.0.0.1 127.9.9.9 0.0.0.0 ::1 :: ::ffff:127.0.0.1 64:ff9b::7f00:1",
            ),
            (
                Some("private"),
                "10.0.0.1 172.31.255.255 192.168.0.1 100.64.0.1 fd00::1 ::ffff:10.0.0.1",
            ),
            (Some("link-local"), "169.254.0.1 fe80::1"),
            (
                Some("metadata"),
                "169.254.169.254 168.63.129.16 fd00:ec2::254 ::ffff:169.254.169.254",
            ),
            (
                Some("reserved"),
                "224.0.0.1 255.255.255.255 ff02::1 2002:7f00:1:: 2001::1 ::7f00:1 fec0::1",
            ),
            (
                None,
                "1.1.1.1 172.32.0.1 100.128.0.1 2606:4700::1 64:ff9b::101:101",
            ),
        ] {
            for address in addresses.split(' ') {
                assert_eq!(check(&[], address), class, "{address}");
            }
        }
    }

    #[test]
    fn operator_allows_networks_and_ports() {
        assert_eq!(check(&[("10.1.0.0", 16, None)], "10.1.2.3"), None);
        assert_eq!(
            check(&[("10.1.0.0", 16, None)], "10.2.2.3"),
            Some("private")
        );
        assert_eq!(check(&[("127.0.0.1", 32, Some(80))], "127.0.0.1"), None);
        assert_eq!(
            check(&[("127.0.0.1", 32, Some(81))], "127.0.0.1"),
            Some("loopback")
        );
    }

    #[test]
    fn metadata_service_must_be_allowed_by_its_own_address() {
        let service = "169.254.169.254";
        assert_eq!(check(&[("0.0.0.0", 0, None)], service), Some("metadata"));
        assert_eq!(check(&[(service, 32, None)], service), None);
    }
}
