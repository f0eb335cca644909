//! Sets the address, the MTU and the routes of an interface (rtnetlink(7)).
//!
//! Decision: three requests are written here. The libraries for it bring two versions each of four crates, and one that is unmaintained.

use std::{
    io::{self, Read as _},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use socket2::{Domain, Socket, Type};

const AF_NETLINK: i32 = 16;
const AF_INET: u8 = 2;
const NEW_LINK: u16 = 16;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;
const NEW_ROUTE: u16 = 24;
/// `NLM_F_REQUEST` and `NLM_F_ACK`; `NLM_F_CREATE`.
const REQUEST: u16 = 0x5;
const CREATE: u16 = 0x400;

/// An attribute of four bytes.
fn attribute(kind: u16, value: [u8; 4]) -> Vec<u8> {
    [&8_u16.to_ne_bytes()[..], &kind.to_ne_bytes(), &value].concat()
}

/// Sends a request. An address or a route that exists is no error.
fn request(kind: u16, flags: u16, body: &[&[u8]]) -> io::Result<()> {
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, None)?;
    let body = body.concat();
    let length = u32::try_from(16 + body.len()).map_err(io::Error::other)?;
    socket.send(
        &[
            &length.to_ne_bytes()[..],
            &kind.to_ne_bytes(),
            &(REQUEST | flags).to_ne_bytes(),
            &[0; 8],
            &body,
        ]
        .concat(),
    )?;
    // The kernel has answered by now: a header, and the negated error number.
    let mut answer = [0; 20];
    socket.read_exact(&mut answer)?;
    let [.., a, b, c, d] = answer;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        code => {
            Err(io::Error::from_raw_os_error(code.saturating_neg())).or_else(|error: io::Error| {
                if error.kind() == io::ErrorKind::AlreadyExists {
                    Ok(())
                } else {
                    Err(error)
                }
            })
        }
    }
}

/// Brings the interface up, with this MTU.
pub(super) fn set_link(index: u32, mtu: u32) -> io::Result<()> {
    const MTU: u16 = 4;
    let up = 1_u32.to_ne_bytes();
    request(
        NEW_LINK,
        0,
        &[
            &[0; 4],
            &index.to_ne_bytes(),
            &up,
            &up,
            &attribute(MTU, mtu.to_ne_bytes()),
        ],
    )
}

pub(super) fn set_address(
    index: u32,
    address: Ipv4Addr,
    prefix: u8,
    is_wanted: bool,
) -> io::Result<()> {
    const LOCAL: u16 = 2;
    let (kind, flags) = if is_wanted {
        (NEW_ADDRESS, CREATE)
    } else {
        (DELETE_ADDRESS, 0)
    };
    request(
        kind,
        flags,
        &[
            &[AF_INET, prefix, 0, 0],
            &index.to_ne_bytes(),
            &attribute(LOCAL, address.octets()),
        ],
    )
}

pub(super) fn add_route(index: u32, network: Ipv4Net) -> io::Result<()> {
    const DESTINATION: u16 = 1;
    const INTERFACE: u16 = 4;
    // In the main table, static, on the link, unicast.
    let route = [
        AF_INET,
        network.prefix_len(),
        0,
        0,
        254,
        4,
        253,
        1,
        0,
        0,
        0,
        0,
    ];
    request(
        NEW_ROUTE,
        CREATE,
        &[
            &route,
            &attribute(DESTINATION, network.network().octets()),
            &attribute(INTERFACE, index.to_ne_bytes()),
        ],
    )
}
