//! Checks of this node's connections to other members: ports, clocks, MTU and seeds. They name members and addresses, and
//! need the network, so they run only on request of an operator.

use std::{net::SocketAddr, time::Duration};

use caxton_api::types::counted;
use caxton_environment::Environment;
use caxton_mesh::membership::State;
use futures_util::future::{join, join_all};
use tokio::time::timeout;

use super::Check;
use crate::{addresses::look_up, clock_difference::ahead_us, start::Cluster};

/// Shorter than the time for which the node that asks waits for this one.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Members whose clocks are asked: enough for a cluster of any size.
const CLOCKS_MAX: usize = 15;
/// From this difference on, events of several nodes appear in the wrong order.
const SKEW_WARN_MS: u64 = 5_000;
/// From this difference on, tokens and signatures begin to fail.
const SKEW_FAIL_MS: u64 = 60_000;
/// The UDP payload that QUIC needs (RFC 9000, section 14).
const MTU_MIN: u16 = 1_200;

/// The path to a member that is alive.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Path {
    member: String,
    address: Option<SocketAddr>,
    /// The largest UDP payload, and whether larger ones were lost; none without a connection.
    mtu: Option<(u16, bool)>,
}

/// Runs the checks; `seeds` are those of `mesh.join`.
pub async fn check(cluster: &Cluster, environment: &Environment, seeds: &[String]) -> Vec<Check> {
    let (mesh, view) = (&cluster.mesh, cluster.mesh.view().borrow().clone());
    let others = || view.of(State::Alive).filter(|member| !member.is_own);
    let paths: Vec<Path> = others()
        .map(|member| Path {
            member: member.name.to_string(),
            address: member.address,
            mtu: mesh.path_mtu(&member.name),
        })
        .collect();
    let asked = others()
        .filter(|member| member.is_connected)
        .take(CLOCKS_MAX);
    let clocks = join_all(asked.map(|member| ahead_us(mesh, environment, &member.name)));
    let resolved = join_all(seeds.iter().map(async |seed| {
        let found = timeout(LOOK_UP_TIMEOUT, look_up(std::slice::from_ref(seed))).await;
        (
            seed.as_str(),
            found.map(|(addresses, _)| addresses).unwrap_or_default(),
        )
    }));
    let (clocks, resolved) = join(clocks, resolved).await;
    // An isolated node does not know the addresses of the members.
    let members: Vec<SocketAddr> = view
        .members
        .iter()
        .filter(|_| !paths.is_empty())
        .filter_map(|member| member.address)
        .collect();
    let mut checks = vec![ports(mesh.advertised(), &paths)];
    checks.extend(clock(
        clocks.into_iter().flatten().map(|us| us / 1_000).collect(),
    ));
    checks.extend(mtu(&paths));
    checks.push(seeds_check(&resolved, &members));
    checks
}

fn ports(own: SocketAddr, paths: &[Path]) -> Check {
    let blocked: Vec<String> = (paths.iter().filter(|path| path.mtu.is_none()))
        .map(|path| match path.address {
            Some(address) => format!("{} at {address}", path.member),
            None => path.member.clone(),
        })
        .collect();
    if blocked.is_empty() {
        let peers = counted(paths.len(), "direct connection");
        return Check::pass("ports", format!("UDP {own}, {peers}"));
    }
    Check::warn(
        "ports",
        format!(
            "no connection to {}, which other members reach",
            blocked.join(", ")
        ),
        format!(
            "permit UDP packets of 1280 bytes in both directions between that address and {own}"
        ),
    )
}

/// Compares this node's clock with the median of all; `ahead_ms` has how far each other clock is ahead of it.
fn clock(mut ahead_ms: Vec<i64>) -> Option<Check> {
    if ahead_ms.is_empty() {
        return None;
    }
    ahead_ms.push(0);
    ahead_ms.sort_unstable();
    // Of two clocks in the middle, either may be the wrong one.
    let middle = ahead_ms.get((ahead_ms.len() - 1) / 2..=ahead_ms.len() / 2)?;
    let median = middle.iter().max_by_key(|ms| ms.unsigned_abs())?;
    let apart = median.unsigned_abs();
    let direction = if *median > 0 { "behind" } else { "ahead of" };
    let text = format!("{} s {direction} the other members", apart / 1_000);
    let remedy = "synchronize the clock of that machine with a time server";
    Some(match apart {
        ..SKEW_WARN_MS => Check::pass(
            "clocks",
            format!("within {} ms of the other members", apart + 1),
        ),
        SKEW_WARN_MS..SKEW_FAIL_MS => Check::warn("clocks", text, remedy),
        SKEW_FAIL_MS.. => Check::fail("clocks", text, remedy),
    })
}

fn mtu(paths: &[Path]) -> Option<Check> {
    let known = paths
        .iter()
        .filter_map(|path| Some((path.mtu?, &path.member)));
    let ((bytes, has_lost), member) =
        known.min_by_key(|((bytes, has_lost), _)| (*bytes, !has_lost))?;
    Some(if bytes <= MTU_MIN && has_lost {
        Check::warn(
            "mtu",
            format!("packets to {member} with more than {MTU_MIN} bytes of UDP payload are lost"),
            "raise the MTU of the links and tunnels between the nodes: with any less, they cannot connect",
        )
    } else {
        Check::pass(
            "mtu",
            format!("at least {bytes} bytes of UDP payload reach each member"),
        )
    })
}

fn seeds_check(seeds: &[(&str, Vec<SocketAddr>)], members: &[SocketAddr]) -> Check {
    let finding = |(seed, addresses): &(&str, Vec<SocketAddr>)| {
        if addresses.is_empty() {
            return Some(format!("`{seed}` cannot be resolved"));
        }
        let is_member = addresses.iter().any(|address| members.contains(address));
        (!is_member && !members.is_empty())
            .then(|| format!("`{seed}` is not the address of a member"))
    };
    let findings: Vec<String> = seeds.iter().filter_map(finding).collect();
    if seeds.is_empty() {
        Check::pass("seeds", "none configured: the node remembers the members")
    } else if findings.is_empty() && members.is_empty() {
        Check::pass("seeds", "each address of mesh.join can be resolved")
    } else if findings.is_empty() {
        Check::pass("seeds", "each address of mesh.join leads to a member")
    } else {
        let remedy = "correct mesh.join: the node needs it when the addresses of members change";
        Check::warn("seeds", findings.join("; "), remedy)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CheckStatus, *};

    fn path(member: &str, mtu: Option<(u16, bool)>) -> Path {
        Path {
            member: member.to_owned(),
            address: Some("192.0.2.2:7946".parse().unwrap()),
            mtu,
        }
    }

    #[test]
    fn only_the_clock_that_differs_from_most_is_reported() {
        let status = |ahead_ms: &[i64]| clock(ahead_ms.to_vec()).map(|check| check.outcome);
        assert_eq!(status(&[]), None);
        assert_eq!(status(&[2, 90_000]), Some(CheckStatus::Pass));
        assert_eq!(status(&[-7_000, -7_100]), Some(CheckStatus::Warn));
        assert_eq!(status(&[90_000]), Some(CheckStatus::Fail));
        let text = clock(vec![90_000, 90_001]).unwrap().text;
        assert_eq!(text, "90 s behind the other members");
    }

    #[test]
    fn smallest_mtu_warns_only_after_larger_packets_were_lost() {
        let of =
            |second| mtu(&[path("node-2", Some((1_452, false))), path("node-3", second)]).unwrap();
        assert_eq!(of(Some((1_200, false))).outcome, CheckStatus::Pass);
        assert!(of(Some((1_392, true))).text.contains("1392"));
        let lost = of(Some((1_200, true)));
        assert!(lost.outcome == CheckStatus::Warn && lost.text.contains("node-3"));
    }

    #[test]
    fn member_without_a_direct_connection_is_reported() {
        let own = "192.0.2.1:7946".parse().unwrap();
        let connected = path("node-3", Some((1_452, false)));
        assert_eq!(
            ports(own, std::slice::from_ref(&connected)).outcome,
            CheckStatus::Pass
        );
        let check = ports(own, &[connected, path("node-2", None)]);
        assert_eq!(check.outcome, CheckStatus::Warn);
        assert!(check.text.contains("node-2 at 192.0.2.2:7946"), "{check:?}");
    }

    #[test]
    fn seeds_must_lead_to_members() {
        let [member, other] =
            ["192.0.2.1:7946", "192.0.2.9:7946"].map(|text| text.parse().unwrap());
        let good = ("good:7946", vec![other, member]);
        assert_eq!(
            seeds_check(std::slice::from_ref(&good), &[member]).outcome,
            CheckStatus::Pass
        );
        let seeds = [good, ("gone:7946", vec![]), ("moved:7946", vec![other])];
        assert_eq!(
            seeds_check(&seeds, &[member]).text,
            "`gone:7946` cannot be resolved; `moved:7946` is not the address of a member"
        );
        assert_eq!(
            seeds_check(&seeds, &[]).text,
            "`gone:7946` cannot be resolved"
        );
    }
}
