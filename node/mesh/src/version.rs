//! The version of the cluster: which releases work together.
//!
//! Members compare it in their greeting. A node that joins has no greeting, so the version is also in the name of the
//! join protocol, which TLS negotiates before anything is sent. That lets a node ask for the version of a member without
//! a certificate, and without any effect on that member.

use crate::Refusal;

/// The version of this build. 1 was Caxton 0.1, and 2 is Caxton 0.2.
pub(crate) const VERSION: u16 = 2;

/// The earliest version that this build works with. A later peer decides by itself whether it works with this one.
const VERSION_MIN: u16 = 2;

/// The protocol between a member and a joining node.
pub(crate) const ALPN_JOIN: &[u8] = b"caxton-join/2";

/// The same in Caxton 0.1. It is negotiated only to recognize such a node, and nothing is sent on it.
pub(crate) const ALPN_JOIN_0_1: &[u8] = b"caxton-join/1";

/// Refuses a peer whose version is too old.
pub(crate) const fn check(version: u16) -> Result<(), Refusal> {
    if version < VERSION_MIN {
        return Err(Refusal::Version { version });
    }
    Ok(())
}

/// What an operator should know about a refused version.
pub(crate) const fn remedy(version: u16) -> &'static str {
    if version == 1 {
        ": nodes of Caxton 0.1 and 0.2 do not work in one cluster; stop all nodes, then start them with 0.2"
    } else {
        ""
    }
}
