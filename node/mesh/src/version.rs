//! The cluster version. Releases with the same one work in one cluster, and no others do.
//!
//! Members compare it in their greeting. A node that joins has no greeting, so the version is also in the name of the
//! join protocol, which TLS negotiates before anything is sent. That lets a node ask for the version of a member without
//! a certificate, and without any effect on that member.

use crate::Refusal;

/// The cluster version of this build.
pub(crate) const VERSION: u16 = 3;

/// The first release with that version.
pub const RELEASE: &str = "0.3";

/// The protocol between a member and a joining node.
pub(crate) const ALPN_JOIN: &[u8] = b"caxton-join/3";

/// Every cluster version with its first release and its join protocol, the latest first. Earlier protocols are negotiated
/// only to recognize such a node, and nothing is sent on them.
const KNOWN: [(u16, &str, &[u8]); 3] = [
    (VERSION, RELEASE, ALPN_JOIN),
    (2, "0.2", b"caxton-join/2"),
    (1, "0.1", b"caxton-join/1"),
];

/// Refuses a peer with another cluster version.
pub(crate) const fn check(version: u16) -> Result<(), Refusal> {
    if version == VERSION {
        Ok(())
    } else {
        Err(Refusal::Version { version })
    }
}

/// The join protocols that both ends offer, in the order of preference.
pub(crate) fn join_protocols() -> impl Iterator<Item = &'static [u8]> {
    KNOWN.into_iter().map(|(_, _, protocol)| protocol)
}

/// The cluster version of a peer with which this protocol was negotiated, if it is a join protocol.
pub(crate) fn of_join_protocol(protocol: &[u8]) -> Option<u16> {
    let found = KNOWN.into_iter().find(|(_, _, known)| *known == protocol);
    found.map(|(version, ..)| version)
}

/// The name of a cluster version for operators, such as `Caxton 0.2`.
pub(crate) fn release(version: u16) -> String {
    match KNOWN.into_iter().find(|(known, ..)| *known == version) {
        Some((_, release, _)) => format!("Caxton {release}"),
        None => format!("Caxton with cluster version {version}"),
    }
}
