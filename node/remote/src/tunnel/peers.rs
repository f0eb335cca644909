//! The devices with a tunnel, on any node, and which of them has an address. Pure: times are those of a monotonic clock.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use caxton_capabilities::{Address, Name, TenantId};
use ipnet::Ipv4Net;

use crate::{lease::ConnectionId, protocol::Posture};

/// A device with a tunnel, as its gateway announces it with each heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub agent: Address,
    pub node: Name,
    pub connection: ConnectionId,
    /// Where it connects from.
    pub origin: IpAddr,
    pub posture: Posture,
    pub address: Ipv4Addr,
    pub routes: Vec<Ipv4Net>,
}

impl Peer {
    fn networks(&self) -> impl Iterator<Item = Ipv4Net> {
        self.routes.iter().copied().chain([self.address.into()])
    }
}

/// The networks of one tenant, each with the devices that announce it, in the order of their arrival.
type Networks = BTreeMap<u8, HashMap<Ipv4Addr, Vec<Address>>>;

#[derive(Debug, Default)]
pub struct Peers {
    /// With the end of their announcements.
    peers: HashMap<Address, (Arc<Peer>, Duration)>,
    tenants: HashMap<TenantId, Networks>,
}

impl Peers {
    pub fn announce(&mut self, peer: Peer, until: Duration) {
        if !self
            .get(&peer.agent)
            .is_some_and(|known| known.networks().eq(peer.networks()))
        {
            self.remove(&peer.agent);
            let networks = self.tenants.entry(peer.agent.tenant.clone()).or_default();
            for network in peer.networks() {
                networks
                    .entry(network.prefix_len())
                    .or_default()
                    .entry(network.addr())
                    .or_default()
                    .push(peer.agent.clone());
            }
        }
        self.peers
            .insert(peer.agent.clone(), (Arc::new(peer), until));
    }

    /// Removes a device, unless it has a newer connection.
    pub fn withdraw(&mut self, agent: &Address, connection: ConnectionId) {
        if self
            .get(agent)
            .is_some_and(|known| known.connection == connection)
        {
            self.remove(agent);
        }
    }

    /// Removes the devices whose gateways have fallen silent.
    pub fn expire(&mut self, now: Duration) {
        let expired: Vec<Address> = self
            .peers
            .iter()
            .filter(|(_, (_, until))| *until <= now)
            .map(|(agent, _)| agent.clone())
            .collect();
        expired.iter().for_each(|agent| self.remove(agent));
    }

    fn remove(&mut self, agent: &Address) {
        let Some(((peer, _), networks)) = self
            .peers
            .remove(agent)
            .zip(self.tenants.get_mut(&agent.tenant))
        else {
            return;
        };
        for network in peer.networks() {
            let same_length = networks.entry(network.prefix_len()).or_default();
            let agents = same_length.entry(network.addr()).or_default();
            agents.retain(|other| other != agent);
            if agents.is_empty() {
                same_length.remove(&network.addr());
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    #[must_use]
    pub fn get(&self, agent: &Address) -> Option<&Arc<Peer>> {
        self.peers.get(agent).map(|(peer, _)| peer)
    }

    /// The device of a tenant with the longest prefix of `address`; of several, the first.
    #[must_use]
    pub fn owner(&self, tenant: &TenantId, address: Ipv4Addr) -> Option<&Arc<Peer>> {
        let mut longest_first = self.tenants.get(tenant)?.iter().rev();
        let agent = longest_first.find_map(|(length, networks)| {
            networks
                .get(&Ipv4Net::new(address, *length).ok()?.network())?
                .first()
        })?;
        self.get(agent)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn peer(agent: &str, last: u8, routes: &[&str]) -> Peer {
        Peer {
            agent: agent.parse().unwrap(),
            node: "node-1".parse().unwrap(),
            connection: last.into(),
            origin: Ipv4Addr::LOCALHOST.into(),
            posture: Posture::default(),
            address: Ipv4Addr::new(100, 96, 0, last),
            routes: routes.iter().map(|route| route.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn longest_prefix_of_the_tenant_wins_and_a_second_router_takes_over() {
        let mut peers = Peers::default();
        let seconds = Duration::from_secs;
        peers.announce(peer("acme/first", 1, &["10.20.0.0/16"]), seconds(10));
        peers.announce(
            peer("acme/second", 2, &["10.20.0.0/16", "10.20.5.0/24"]),
            seconds(20),
        );
        peers.announce(peer("other/third", 3, &["10.20.0.1/32"]), seconds(20));
        peers.announce(peer("acme/first", 1, &["10.20.0.0/16"]), seconds(15));
        let owner = |peers: &Peers, address: &str| {
            peers
                .owner(&"acme".parse().unwrap(), address.parse().unwrap())
                .map(|peer| peer.connection)
        };
        assert_eq!(
            ["10.20.0.1", "10.20.5.1", "100.96.0.2", "100.96.0.3"]
                .map(|address| owner(&peers, address)),
            [Some(1), Some(2), Some(2), None]
        );
        peers.withdraw(&"acme/first".parse().unwrap(), 9);
        assert_eq!(owner(&peers, "10.20.0.1"), Some(1));
        peers.expire(seconds(15));
        assert_eq!(
            ["10.20.0.1", "100.96.0.1"].map(|address| owner(&peers, address)),
            [Some(2), None]
        );
    }
}
