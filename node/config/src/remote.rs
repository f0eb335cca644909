//! The values of the section `remote` that have a syntax of their own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{
    network::Network,
    units::{InvalidValue, shown},
    values::{Given, socket_address},
};

/// Prefix lengths of the tunnel network: from 16 million addresses to 256.
const TUNNEL_PREFIXES: std::ops::RangeInclusive<u8> = 8..=24;

/// Where the gateway for remote agents listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteListen {
    /// Not set: the IP address of `mesh.listen`, with port 4600 or the next free one.
    Default,
    /// The node accepts no remote agents.
    Off,
    /// This address and no other.
    At(SocketAddr),
}

/// An IP address with a port, `off`, or nothing.
pub(super) fn listen(given: Given<'_>) -> Result<RemoteListen, InvalidValue> {
    match given.text {
        "" => Ok(RemoteListen::Default),
        "off" => Ok(RemoteListen::Off),
        text if text.contains(|one: char| one.is_ascii_digit()) => {
            socket_address(given).map(RemoteListen::At)
        }
        text => Err(InvalidValue::new(
            format!(
                "is not `off` or an IP address with a port: `{}`",
                shown(text)
            ),
            "write `off`, or for example `0.0.0.0:4600`",
        )),
    }
}

/// `HOST:PORT` to which a device can connect, or nothing. A name is not resolved here.
pub(super) fn advertise(given: Given<'_>) -> Result<Option<String>, InvalidValue> {
    if given.text.is_empty() {
        return Ok(None);
    }
    match given.text.rsplit_once(':') {
        Some((host, port)) if is_host(host) && matches!(port.parse::<u16>(), Ok(1..)) => {
            Ok(Some(given.text.to_owned()))
        }
        _ => Err(InvalidValue::new(
            format!("is not a host with a port: `{}`", shown(given.text)),
            "write for example `gateway.example.com:4600`, `192.0.2.1:4600` or `[2001:db8::1]:4600`",
        )),
    }
}

/// Whether it is the address of one host, or a DNS name (RFC 1123, section 2.1).
fn is_host(host: &str) -> bool {
    if let Some(inner) = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        return inner.parse().is_ok_and(|ip: Ipv6Addr| !ip.is_unspecified());
    }
    if host
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        return host.parse().is_ok_and(|ip: Ipv4Addr| !ip.is_unspecified());
    }
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && (label.bytes()).all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    host.len() <= 253 && host.split('.').all(is_label)
}

/// An IPv4 network without host bits.
pub(super) fn tunnel_network(given: Given<'_>) -> Result<(Ipv4Addr, u8), InvalidValue> {
    let text = shown(given.text);
    let network = given.text.parse::<Network>().ok();
    let Some((IpAddr::V4(address), bits)) = network.map(|one| (one.address(), one.bits())) else {
        let what = format!("is not an IPv4 network: `{text}`");
        return Err(InvalidValue::new(what, "write for example `100.96.0.0/12`"));
    };
    if !TUNNEL_PREFIXES.contains(&bits) {
        let (min, max) = TUNNEL_PREFIXES.into_inner();
        let what = format!("has a prefix length that is out of range: `{text}`");
        return Err(InvalidValue::new(
            what,
            format!("the prefix length must be {min} to {max}"),
        ));
    }
    let first = Ipv4Addr::from_bits(address.to_bits() & !(u32::MAX >> bits));
    if first != address {
        let what = format!("has host bits: `{text}`");
        return Err(InvalidValue::new(what, format!("write `{first}/{bits}`")));
    }
    Ok((address, bits))
}
