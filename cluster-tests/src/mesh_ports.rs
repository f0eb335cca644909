//! Mesh ports for the nodes of one test.
//!
//! Nodes that restart together find each other only at their earlier addresses. If tests shared the default ports, another
//! test would take those in between. So each test has a block of its own.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    ops::Range,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use anyhow::{Context as _, Result};

/// The ports from which blocks are taken: below those that the system assigns.
const PORTS: Range<u16> = 12_000..32_000;
const BLOCK_PORTS: u16 = 32;

/// The ports of one test.
#[derive(Debug)]
pub(crate) struct MeshPorts {
    /// Bound to the port before the block, which keeps the tests of all processes away from it.
    claim: Arc<UdpSocket>,
    ports: Range<u16>,
    reserved: Mutex<Vec<Weak<ReservedPort>>>,
}

/// The port of one node, which may outlive its home.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    pub(crate) address: SocketAddr,
    _claim: Arc<UdpSocket>,
}

impl MeshPorts {
    /// Claims the first block that is free.
    pub(crate) fn claim() -> Result<Self> {
        let claim = |first: u16| {
            Some(Self {
                claim: Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?),
                ports: first + 1..first + BLOCK_PORTS,
                reserved: Mutex::default(),
            })
        };
        let mut blocks = PORTS.step_by(BLOCK_PORTS.into());
        blocks.find_map(claim).context("no block of ports is free")
    }

    /// Reserves the lowest free port until the result is dropped.
    pub(crate) fn reserve(&self) -> Result<Arc<ReservedPort>> {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        reserved.retain(|port| port.strong_count() > 0);
        let is_free = |port: &u16| {
            let mut others = reserved.iter().filter_map(Weak::upgrade);
            others.all(|other| other.address.port() != *port)
        };
        let port = self.ports.clone().find(is_free);
        let port = port.context("the test runs more nodes than it has ports")?;
        let port = Arc::new(ReservedPort {
            address: (Ipv4Addr::LOCALHOST, port).into(),
            _claim: Arc::clone(&self.claim),
        });
        reserved.push(Arc::downgrade(&port));
        Ok(port)
    }
}
