//! The socket for remote agents. It is bound before the node joins a cluster, so that a failure here has no effects.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
};

use caxton_config::{Config, RemoteListen};
use caxton_http::app::App;
use caxton_remote::{gateway::Gateway, protocol::PORT};

use crate::parts::StartNodeError;

/// Ports that a node tries beyond the default. It must start after an upgrade, also if another program has that one.
const PORTS_TRIED: u16 = 100;

/// `None` if the gateway is off.
pub(crate) fn bind(
    config: &Config,
    notes: &mut Vec<String>,
) -> Result<Option<UdpSocket>, StartNodeError> {
    let socket = bind_free(config, notes)?;
    // The banner has the advertised address, which is then that of the proxies.
    if let Some(Ok(address)) = socket
        .as_ref()
        .filter(|_| !config.remote.proxies.is_empty())
        .map(UdpSocket::local_addr)
    {
        notes.push(format!("proxies reach this node at UDP {address}"));
    }
    Ok(socket)
}

fn bind_free(
    config: &Config,
    notes: &mut Vec<String>,
) -> Result<Option<UdpSocket>, StartNodeError> {
    let failed = |address| move |source| StartNodeError::Gateway { address, source };
    let wanted = match config.remote.listen {
        RemoteListen::Off => return Ok(None),
        RemoteListen::At(address) => {
            return UdpSocket::bind(address).map(Some).map_err(failed(address));
        }
        RemoteListen::Default => SocketAddr::new(
            config.mesh.listen.ip(),
            if config.mesh.listen.port() == 0 {
                0
            } else {
                PORT
            },
        ),
    };
    let mut address = wanted;
    loop {
        match UdpSocket::bind(address) {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse
                    && address.port() < PORT + PORTS_TRIED =>
            {
                address.set_port(address.port() + 1)
            }
            bound => {
                let socket = bound.map_err(failed(address))?;
                if address != wanted {
                    notes.push(format!("UDP port {PORT} is taken: remote agents use {} (choose with --remote-listen)", address.port()));
                }
                return Ok(Some(socket));
            }
        }
    }
}

/// `HOST:PORT` for devices. `mesh` is the address at which other nodes reach this one.
pub(crate) fn advertised(config: &Config, socket: &UdpSocket, mesh: SocketAddr) -> Option<String> {
    let bound = socket.local_addr().ok()?;
    let host = if bound.ip().is_unspecified() {
        mesh.ip()
    } else {
        bound.ip()
    };
    Some(
        config
            .remote
            .advertise
            .clone()
            .unwrap_or_else(|| SocketAddr::new(host, bound.port()).to_string()),
    )
}

/// Serves remote agents, once the node's agents are loaded.
pub(crate) fn start(
    app: &App,
    socket: Option<UdpSocket>,
) -> Result<Option<Arc<Gateway>>, StartNodeError> {
    let Some((devices, partitions)) = app.devices.as_ref().zip(app.partitions.clone()) else {
        return Ok(None);
    };
    let started = devices.start(app.tree.registry.clone(), partitions, socket);
    started.map_err(|error| {
        StartNodeError::Load(format!(
            "the socket for remote agents cannot be used: {error}"
        ))
    })
}
