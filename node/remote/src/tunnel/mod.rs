//! IPv4 packets between the devices of one tenant. Gateways forward them as datagrams, and need no network interface or privilege.
//!
//! | module | responsibility |
//! |---|---|
//! | `packet` | reads headers, and makes TCP resets (pure) |
//! | `flows` | the flows of one device, each authorized when it begins (pure) |
//! | `peers` | which device has an address (pure) |
//! | `datagram` | packets in QUIC datagrams |
//! | `interface`, `netlink` | the device's TUN interface, its address and its routes |

pub(crate) mod datagram;
mod flows;
pub(crate) mod interface;
mod netlink;
mod packet;
mod peers;

pub use flows::{Flow, FlowPolicy, Flows, Verdict};
pub use packet::{Protocol, destination_of};
pub use peers::{Peer, Peers};
