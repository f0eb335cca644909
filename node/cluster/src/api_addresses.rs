//! Keeps the address at which clients reach a member's API in its HTTPS certificate.
//!
//! The CA certifies the address from which a member sends its request. So if the address has changed, or the last
//! request used another interface, the member sends a new request from the right address.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::Duration,
};

use caxton_mesh::join::Entrance;
use caxton_pki::CertificateSummary;
use tokio::time::sleep;

use super::{
    addresses,
    context::MemberContext,
    files::Membership,
    renew::{RenewError, renew_by_key, renew_here},
    socket::api_address,
    start::Cluster,
};

/// How often it is checked whether the certificate was replaced.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Delay after the first failed request to the CA, which may not be elected yet. It doubles with each failure.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The longest such delay.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Keeps the addresses in the certificate up to date until the node stops.
pub async fn run(context: MemberContext) {
    // Operators maintain their own certificates.
    if !context.has_own_api_certificate {
        context.stop.run_until_cancelled(maintain(&context)).await;
    }
}

async fn maintain(context: &MemberContext) {
    let cluster = &*context.cluster;
    let (mut seen, mut delays) = (None, retry_delays());
    loop {
        let is_news = seen != Some(context.identity.edition());
        if is_news && (cluster.ca().is_some() || is_connected(cluster)) {
            if let Err(error) = replace(context).await {
                tracing::warn!(%error, "the HTTPS certificate does not include the API's address; the request will be retried");
                sleep(delays.next().unwrap_or(RETRY_MAX)).await;
                continue;
            }
            // The CA has certified the address that it sees: the same request would have the same result.
            seen = Some(context.identity.edition());
            delays = retry_delays();
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The delays after failures in a row.
fn retry_delays() -> impl Iterator<Item = Duration> {
    std::iter::successors(Some(RETRY_FIRST), |delay| Some((*delay * 2).min(RETRY_MAX)))
}

fn is_connected(cluster: &Cluster) -> bool {
    let view = cluster.mesh.view().borrow().clone();
    let mut others = view.members.iter().filter(|member| !member.is_own);
    others.any(|member| member.is_connected)
}

async fn replace(context: &MemberContext) -> Result<(), RenewError> {
    let cluster = &*context.cluster;
    let Some(address) = api_address(context.api_address, cluster.mesh.advertised()) else {
        return Ok(());
    };
    let membership = Membership::read(&cluster.data, context.environment.now())?;
    let leaf = membership.and_then(|membership| membership.web_chain.into_iter().next());
    let leaf = leaf.and_then(|leaf| CertificateSummary::parse(&leaf).ok());
    let hosts = leaf.map(|leaf| leaf.hosts).unwrap_or_default();
    if is_named(&hosts, address, is_here) {
        return Ok(());
    }
    if cluster.ca().is_some() {
        return renew_here(context).await;
    }
    let seeds = addresses::known(&context.settings.join.0, &cluster.data).await;
    let entrance = Entrance {
        seeds: &seeds,
        source: Some(address),
    };
    renew_by_key(context, entrance).await?;
    tracing::info!(%address, "the HTTPS certificate now includes the API's address");
    Ok(())
}

/// Whether a certificate must list the address. Every certificate has 127.0.0.1 and ::1.
pub(super) fn is_to_be_named(address: IpAddr) -> bool {
    let always = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    !address.is_unspecified() && !always.contains(&address)
}

/// Whether a certificate for `hosts` lists the address, and no other that this machine has lost.
fn is_named(hosts: &[String], address: IpAddr, is_here: impl Fn(IpAddr) -> bool) -> bool {
    let named = || hosts.iter().filter_map(|host| host.parse::<IpAddr>().ok());
    let is_right = |named: IpAddr| {
        let is_plain = named == named.to_canonical();
        named == address || named.is_loopback() || (is_plain && is_here(named))
    };
    named().any(|named| named == address) && named().all(is_right)
}

/// Whether this machine has the address now.
fn is_here(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_certificate_is_replaced_when_its_addresses_are_wrong() {
        let (here, also_here): (IpAddr, IpAddr) = ([10, 0, 0, 5].into(), [10, 0, 0, 6].into());
        let check = |hosts: &[&str], expected: bool| {
            let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
            let found = is_named(&hosts, here, |address| address == also_here);
            assert_eq!(found, expected, "{hosts:?}");
        };
        check(&["localhost", "127.0.0.1", "::1", "10.0.0.5"], true);
        check(&["localhost", "127.0.0.1", "::1"], false);
        check(&["10.0.0.5", "10.0.0.6"], true);
        check(&["10.0.0.5", "10.0.0.7"], false);
        check(&["::ffff:10.0.0.5"], false);
        check(&["10.0.0.5", "::ffff:10.0.0.6"], false);
    }

    #[test]
    fn failed_request_is_retried_soon_and_then_less_often() {
        let delays: Vec<u64> = retry_delays()
            .take(8)
            .map(|delay| delay.as_secs())
            .collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
    }
}
