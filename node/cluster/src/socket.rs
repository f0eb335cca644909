//! The mesh socket and its advertised address. It is bound before the node changes anything on disk or in its cluster,
//! so that a failure here has no effects.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
};

use caxton_config::{Config, Mode};
use caxton_mesh::address::canonical;

use super::{
    addresses::{self, Missing},
    api_addresses::is_to_be_named,
    start::StartClusterError,
};

/// Ports that a development node tries after the default.
const PORTS_TRIED: u16 = 100;

/// A bound socket that does not serve yet.
#[derive(Debug)]
pub struct MeshSocket {
    pub(super) socket: UdpSocket,
    /// The address at which other nodes reach this one.
    pub(super) advertise: SocketAddr,
    /// The resolved addresses of `mesh.join`, and the names that could not be resolved.
    pub(super) configured: Vec<SocketAddr>,
    pub(super) missing: Vec<Missing>,
}

impl MeshSocket {
    /// Binds the socket and determines the advertised address.
    pub async fn bind(
        config: &Config,
        data: &Path,
        notes: &mut Vec<String>,
    ) -> Result<Self, StartClusterError> {
        let socket = bind(config, notes)?;
        let (configured, missing) = addresses::look_up(&config.mesh.join.0).await;
        let places = addresses::with_remembered(configured.clone(), data);
        let advertise = advertise(config, &socket, &places)?;
        Ok(Self {
            socket,
            advertise,
            configured,
            missing,
        })
    }

    /// Whether packets to this address arrive at this socket.
    pub(super) fn is_own(&self, address: SocketAddr) -> bool {
        let is_bound = |bound: SocketAddr| {
            let is_here = || UdpSocket::bind((address.ip(), 0)).is_ok();
            bound.port() == address.port()
                && (bound.ip() == address.ip() || (bound.ip().is_unspecified() && is_here()))
        };
        canonical(address) == self.advertise || self.socket.local_addr().is_ok_and(is_bound)
    }

    /// The known addresses of members, those of `mesh.join` first.
    pub(super) fn places(&self, data: &Path) -> Vec<SocketAddr> {
        addresses::with_remembered(self.configured.clone(), data)
    }

    /// The address at which clients on other machines reach this node's HTTPS API: its listen address or, if it listens
    /// on all addresses, that of the mesh. None if only this machine reaches it.
    pub(crate) fn api_address(&self, config: &Config) -> Option<IpAddr> {
        api_address(config.api.listen, self.advertise)
    }
}

/// As [`MeshSocket::api_address`].
pub(super) fn api_address(listen: SocketAddr, advertise: SocketAddr) -> Option<IpAddr> {
    let (listen, mesh) = (listen.ip().to_canonical(), advertise.ip().to_canonical());
    let address = if listen.is_unspecified() {
        mesh
    } else {
        listen
    };
    // The CA sees a loopback address only from its own machine.
    let is_seen = !address.is_loopback() || mesh.is_loopback();
    (is_seen && is_to_be_named(address)).then_some(address)
}

/// Binds the configured port. A development node without a configured port takes the next free one.
fn bind(config: &Config, notes: &mut Vec<String>) -> Result<UdpSocket, StartClusterError> {
    let wanted = config.mesh.listen;
    let mut address = wanted;
    loop {
        match UdpSocket::bind(address) {
            Ok(socket) => {
                if address.port() != wanted.port() {
                    notes.push(format!(
                        "UDP port {} is taken: the mesh uses {} (choose with --mesh-listen)",
                        wanted.port(),
                        address.port()
                    ));
                }
                return Ok(socket);
            }
            Err(source) => {
                let may_move = source.kind() == io::ErrorKind::AddrInUse
                    && !config.mesh.listen_explicit
                    && config.node.mode == Mode::Development
                    && address.port() < wanted.port().saturating_add(PORTS_TRIED);
                if !may_move {
                    return Err(StartClusterError::Listen { address, source });
                }
                address.set_port(address.port() + 1);
            }
        }
    }
}

/// The advertised address. A socket that listens on all addresses advertises the one from which it reaches another
/// member.
fn advertise(
    config: &Config,
    socket: &UdpSocket,
    places: &[SocketAddr],
) -> Result<SocketAddr, StartClusterError> {
    let bound = socket
        .local_addr()
        .map_err(|source| StartClusterError::Listen {
            address: config.mesh.listen,
            source,
        })?;
    if let Some(advertise) = config.mesh.advertise {
        return Ok(canonical(advertise));
    }
    if !bound.ip().is_unspecified() {
        return Ok(canonical(bound));
    }
    let ip = places.iter().find_map(|place| source_toward(bound, *place));
    ip.map(|ip| SocketAddr::new(ip, bound.port()))
        .ok_or(StartClusterError::Nowhere(bound))
}

/// The source address of packets to `place`. Nothing is sent.
fn source_toward(bound: SocketAddr, place: SocketAddr) -> Option<IpAddr> {
    let any = match place {
        SocketAddr::V4(_) => IpAddr::from([0; 4]),
        SocketAddr::V6(_) if bound.is_ipv4() => return None,
        SocketAddr::V6(_) => IpAddr::from([0; 16]),
    };
    let probe = UdpSocket::bind((any, 0)).ok()?;
    probe.connect(place).ok()?;
    Some(probe.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_address_is_advertised_as_the_outgoing_one() {
        let check = |bound: &str, place: &str, expected: Option<&str>| {
            let found = source_toward(bound.parse().unwrap(), place.parse().unwrap());
            assert_eq!(
                found,
                expected.map(|ip| ip.parse().unwrap()),
                "{bound} {place}"
            );
        };
        check("0.0.0.0:7946", "127.0.0.1:7946", Some("127.0.0.1"));
        check("[::]:7946", "127.0.0.1:7946", Some("127.0.0.1"));
        check("0.0.0.0:7946", "[::1]:7946", None);
    }

    #[test]
    fn api_address_is_its_listen_address_or_that_of_the_mesh() {
        let check = |listen: &str, advertise: &str, expected: Option<&str>| {
            let found = api_address(listen.parse().unwrap(), advertise.parse().unwrap());
            assert_eq!(found, expected.map(|ip| ip.parse().unwrap()), "{listen}");
        };
        check("10.0.0.5:8443", "192.0.2.1:7946", Some("10.0.0.5"));
        check("0.0.0.0:8443", "192.0.2.1:7946", Some("192.0.2.1"));
        check("[::]:8443", "[::ffff:192.0.2.1]:7946", Some("192.0.2.1"));
        check("127.0.0.1:8443", "192.0.2.1:7946", None);
        check("0.0.0.0:8443", "127.0.0.1:7946", None);
        check("127.0.0.2:8443", "127.0.0.1:7946", Some("127.0.0.2"));
        check("127.0.0.2:8443", "192.0.2.1:7946", None);
    }
}
