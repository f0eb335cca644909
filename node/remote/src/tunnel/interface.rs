//! The TUN interface of a device. It outlives connections, so that TCP connections through it do too.

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Mutex,
};

use ipnet::Ipv4Net;
use quinn::Connection;
use tokio_tun::Tun;

use super::{
    datagram::{self, Assembler},
    netlink,
};
use crate::protocol::{CloseCode, Closed, TunnelGrant, locked};

/// A packet of any path fits, and two halves of it fit into any other.
const MTU_MAX: usize = 1_500;
/// The kernel's limit.
const NAME_MAX: usize = 15;

#[derive(Default)]
struct Settings {
    address: Option<(Ipv4Addr, u8)>,
    mtu: usize,
}

pub(crate) struct Interface {
    tun: Tun,
    index: u32,
    accepted: Vec<Ipv4Net>,
    settings: Mutex<Settings>,
}

/// The parts of a network that contain no gateway: the tunnel cannot carry its own packets.
fn without(network: Ipv4Net, gateways: &[IpAddr]) -> Vec<Ipv4Net> {
    if !gateways
        .iter()
        .any(|gateway| matches!(gateway, IpAddr::V4(gateway) if network.contains(gateway)))
    {
        return vec![network];
    }
    let halves = network
        .subnets(network.prefix_len() + 1)
        .into_iter()
        .flatten();
    halves.flat_map(|half| without(half, gateways)).collect()
}

fn cause(error: tokio_tun::Error) -> io::Error {
    match error {
        tokio_tun::Error::NixError(number) => number.into(),
        tokio_tun::Error::IoError(error) => error,
    }
}

impl Interface {
    /// Creates the interface, which will have routes to the `accepted` networks. It is removed when it is dropped.
    pub(crate) fn open(name: &str, accepted: Vec<Ipv4Net>) -> io::Result<Self> {
        // The library would shorten a longer name.
        if !(1..=NAME_MAX).contains(&name.len())
            || !name.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "the name of an interface has 1 to {NAME_MAX} ASCII characters and no spaces"
                ),
            ));
        }
        let tun = Tun::builder()
            .name(name)
            .build()
            .map_err(cause)?
            .pop()
            .ok_or(io::ErrorKind::NotFound)?;
        let index = tun.index().map_err(cause)?;
        Ok(Self {
            tun,
            index,
            accepted,
            settings: Mutex::default(),
        })
    }

    pub(crate) fn configure(
        &self,
        grant: &TunnelGrant,
        connection: &Connection,
        gateways: &[IpAddr],
    ) -> io::Result<()> {
        self.follow_mtu(connection)?;
        let network: Ipv4Net = grant.network.parse().map_err(io::Error::other)?;
        let wanted = (grant.address, network.prefix_len());
        if let Some((address, prefix)) = locked(&self.settings)
            .address
            .replace(wanted)
            .filter(|former| *former != wanted)
        {
            netlink::set_address(self.index, address, prefix, false)?;
        }
        netlink::set_address(self.index, wanted.0, wanted.1, true)?;
        self.accepted
            .iter()
            .flat_map(|network| without(*network, gateways))
            .try_for_each(|network| netlink::add_route(self.index, network))
    }

    /// Gives the interface the MTU that QUIC has discovered, and returns it.
    pub(crate) fn follow_mtu(&self, connection: &Connection) -> io::Result<usize> {
        let mtu = datagram::mtu(connection)
            .unwrap_or_default()
            .clamp(576, MTU_MAX);
        if std::mem::replace(&mut locked(&self.settings).mtu, mtu) != mtu {
            netlink::set_link(self.index, u32::try_from(mtu).map_err(io::Error::other)?)?;
        }
        Ok(mtu)
    }

    /// Carries packets in both directions, until the connection ends.
    pub(crate) async fn carry(&self, connection: &Connection) -> Result<Infallible, Closed> {
        let outward = async {
            let mut buffer = vec![0; MTU_MAX];
            loop {
                let read = self.tun.recv(&mut buffer).await;
                tokio::task::coop::consume_budget().await;
                let length = read.map_err(|error| {
                    CloseCode::Moving
                        .because(format!("the tunnel's interface cannot be read: {error}"))
                })?;
                // The kernel also sends IPv6, to find neighbours.
                if let Some(packet) = buffer
                    .get(..length)
                    .filter(|packet| packet.first().is_some_and(|first| first >> 4 == 4))
                {
                    datagram::send(connection, packet);
                }
            }
        };
        let inward = async {
            let mut assembler = Assembler::default();
            loop {
                if let Some(packet) = assembler.take(connection.read_datagram().await?) {
                    let _dropped = self.tun.try_send(&packet);
                }
                tokio::task::coop::consume_budget().await;
            }
        };
        tokio::select! {
            ended = outward => ended,
            ended = inward => ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_the_kernel_would_change_are_refused() {
        for name in ["", "sixteen-letters!", "vierzehn-zeichü", "two words"] {
            let refused = Interface::open(name, Vec::new())
                .err()
                .map(|error| error.kind());
            assert_eq!(refused, Some(io::ErrorKind::InvalidInput), "{name}");
        }
    }
}
