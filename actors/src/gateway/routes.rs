//! The routing table: the [`AgentPort`] of each agent on this node.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use caxton_capabilities::{Address, Name, TenantId, Topic};

use super::{AgentPort, Home};
use crate::ports::{Desired, Directory};

/// Parts of the table of ports besides the first.
const OTHERS: usize = 15;

/// A part of the table of ports with its lock, on cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Part(RwLock<HashMap<Address, Arc<AgentPort>>>);

/// Agents by the services that they offer.
type Services = HashMap<(TenantId, Name), BTreeSet<Address>>;

/// All ports of the node, by address and by service.
///
/// The ports are in parts, because a lock is written even to read: all threads would contend for a single one with each
/// message.
#[derive(Debug, Default)]
pub struct Routes {
    first: Part,
    others: [Part; OTHERS],
    /// Locked before a part, and by all who add or remove ports.
    services: RwLock<Services>,
}

impl Routes {
    /// The port of an agent or a shard; for an entity, that of its shard.
    #[must_use]
    pub fn get(&self, address: &Address) -> Option<Arc<AgentPort>> {
        self.part(address).read().get(&*address.unit()).cloned()
    }

    /// The ports of an agent's shards on this node.
    #[must_use]
    pub fn shards_of(&self, agent: &Address) -> Vec<Arc<AgentPort>> {
        agent
            .shards()
            .filter_map(|shard| self.get(&shard))
            .collect()
    }

    /// The port of the agent with this address, or else that of any of its shards.
    #[must_use]
    pub fn any_of(&self, address: &Address) -> Option<Arc<AgentPort>> {
        self.get(&address.without_entity())
            .or_else(|| address.shards().find_map(|shard| self.get(&shard)))
    }

    /// [`Self::any_of`] each agent that has a port on this node, in no particular order.
    #[must_use]
    pub fn one_per_agent(&self) -> Vec<Arc<AgentPort>> {
        let mut all = self.units();
        all.retain(|port| {
            port.address.shard.is_none()
                || self
                    .any_of(&port.address)
                    .is_some_and(|first| Arc::ptr_eq(&first, port))
        });
        all
    }

    /// The port of the actor with this address; `None` for an entity that is not active.
    #[must_use]
    pub fn actor(&self, address: &Address) -> Option<Arc<AgentPort>> {
        let agent = self.get(address)?;
        match &address.entity {
            Some(id) => agent.active_entity(id),
            None => Some(agent),
        }
    }

    /// The ports of all agents, shards and active entities, in no particular order.
    pub(crate) fn actors(&self) -> Vec<Arc<AgentPort>> {
        let mut all = self.units();
        all.extend(Vec::from_iter(
            all.iter().flat_map(|agent| agent.entities.ports()),
        ));
        all
    }

    /// The ports of all agents, in no particular order.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<AgentPort>> {
        let mut all = self.units();
        all.retain(|port| port.address.shard.is_none());
        all
    }

    /// The same with the shards.
    #[must_use]
    pub fn units(&self) -> Vec<Arc<AgentPort>> {
        let mut all = Vec::new();
        for part in self.parts() {
            all.extend(part.read().values().cloned());
        }
        all
    }

    /// The ports of the agents and shards in one home, in no particular order.
    #[must_use]
    pub fn in_home(&self, home: &Arc<Home>) -> Vec<Arc<AgentPort>> {
        let mut found = Vec::new();
        for part in self.parts() {
            let ports = part.read();
            let own = ports.values().filter(|port| Arc::ptr_eq(&port.home, home));
            found.extend(own.cloned());
        }
        found
    }

    /// The number of agents.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parts()
            .map(|part| {
                part.read()
                    .keys()
                    .filter(|unit| unit.shard.is_none())
                    .count()
            })
            .sum()
    }

    /// Whether there are no agents.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a port, or updates the services and topics of an existing one.
    pub(crate) fn put(&self, port: &Arc<AgentPort>) {
        self.put_new(|| Arc::clone(port));
    }

    /// The same. No other port is added while `new` makes this one, so the ports of an agent and its shards find each other.
    pub(crate) fn put_new(&self, new: impl FnOnce() -> Arc<AgentPort>) -> Arc<AgentPort> {
        let mut services = self.lock_services();
        let port = new();
        self.withdraw(&mut services, &port.address);
        offer(&mut services, &port);
        self.part(&port.address)
            .write()
            .insert(port.address.clone(), Arc::clone(&port));
        port
    }

    /// The same, unless the port was removed.
    pub(crate) fn update(&self, port: &Arc<AgentPort>) {
        let mut services = self.lock_services();
        if self
            .get(&port.address)
            .is_some_and(|known| Arc::ptr_eq(&known, port))
        {
            self.withdraw(&mut services, &port.address);
            offer(&mut services, port);
        }
    }

    /// All agents of `tenant` that offer `service`, sorted, also stopped ones.
    pub(super) fn offering(&self, tenant: &TenantId, service: &Name) -> Vec<Address> {
        let services = self.services.read().unwrap_or_else(PoisonError::into_inner);
        let offers = services.get(&(tenant.clone(), service.clone()));
        offers.into_iter().flatten().cloned().collect()
    }

    pub(crate) fn remove(&self, address: &Address) {
        let mut services = self.lock_services();
        self.withdraw(&mut services, address);
        self.part(address).write().remove(address);
    }

    fn lock_services(&self) -> RwLockWriteGuard<'_, Services> {
        self.services
            .write()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the services of `address`.
    fn withdraw(&self, services: &mut Services, address: &Address) {
        if self.get(address).is_some() {
            // The port may already have the new version, so all services of the tenant are searched.
            services.retain(|(owner, _), offers| {
                if *owner == address.tenant && address.shard.is_some() {
                    offers.retain(|entity| *entity.unit() != *address);
                } else if *owner == address.tenant {
                    offers.remove(address);
                }
                !offers.is_empty()
            });
        }
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(&self.others)
    }

    fn part(&self, address: &Address) -> &Part {
        let name = address.agent.as_str().bytes();
        let number = name.fold(0_u8, u8::wrapping_add) % 16;
        let part = self.others.get(usize::from(number));
        part.unwrap_or(&self.first)
    }
}

/// Adds the services of a port, and those of its topics.
fn offer(services: &mut Services, port: &AgentPort) {
    if port.address.shard.is_some() {
        for (topic, id) in &port.entities.subscriptions().committed {
            let offers = services.entry((port.address.tenant.clone(), topic.service()));
            offers
                .or_default()
                .insert(port.address.with_entity(id.clone()));
        }
        return;
    }
    let (version, subscribed) = (port.version(), port.subscribed());
    let topics = version
        .triggers
        .topics
        .union(&subscribed)
        .map(Topic::service);
    for service in version.services.iter().cloned().chain(topics) {
        let offers = services.entry((port.address.tenant.clone(), service));
        offers.or_default().insert(port.address.clone());
    }
}

impl Part {
    fn read(&self) -> RwLockReadGuard<'_, HashMap<Address, Arc<AgentPort>>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, HashMap<Address, Arc<AgentPort>>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Directory for Routes {
    fn find(&self, tenant: &TenantId, service: &str) -> Vec<Address> {
        let Ok(service) = service.parse::<Name>() else {
            return Vec::new();
        };
        let running = |address: &&Address| {
            self.get(address)
                .is_some_and(|port| port.desired() == Desired::Running)
        };
        let services = self.services.read().unwrap_or_else(PoisonError::into_inner);
        services
            .get(&(tenant.clone(), service))
            .map(|offers| offers.iter().filter(running).cloned().collect())
            .unwrap_or_default()
    }
}
