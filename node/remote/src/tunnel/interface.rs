//! The TUN interface of a device. It outlives connections, so that TCP connections through it do too.

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, Ipv4Addr},
    os::fd::AsFd as _,
    sync::Mutex,
};

use ipnet::Ipv4Net;
use quinn::Connection;
use tappers::Tun;
use tokio::net::unix::pipe::Receiver;

use super::{
    datagram::{self, Assembler},
    netlink,
};
use crate::protocol::{CloseCode, Closed, TunnelGrant, locked};

/// A packet of any path fits, and two halves of it fit into any other.
const MTU_MAX: usize = 1_500;

#[derive(Default)]
struct Settings {
    address: Option<(Ipv4Addr, u8)>,
    mtu: usize,
}

pub(crate) struct Interface {
    tun: Tun,
    /// The same file: without `unsafe`, tokio waits for one only as a pipe.
    reader: Receiver,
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

impl Interface {
    /// Creates the interface, which will have routes to the `accepted` networks. It is removed when it is dropped.
    pub(crate) fn open(name: &str, accepted: Vec<Ipv4Net>) -> io::Result<Self> {
        let mut tun = Tun::new_named(tappers::Interface::new(name)?)?;
        tun.set_nonblocking(true)?;
        let index = tun.name()?.index()?;
        let reader = Receiver::from_owned_fd_unchecked(tun.as_fd().try_clone_to_owned()?)?;
        Ok(Self {
            tun,
            reader,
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
                let read = match self
                    .reader
                    .readable()
                    .await
                    .and_then(|()| self.reader.try_read(&mut buffer))
                {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                    read => read,
                };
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
                    let _dropped = self.tun.send(&packet);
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
