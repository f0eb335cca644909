//! The directory as the data path reads it: agents by address and by service.
//!
//! Readers take no lock. Each table is in parts, so that a change copies only a few entries.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::Hash,
    sync::{Arc, Mutex, PoisonError},
};

use arc_swap::ArcSwap;
use caxton_capabilities::{Address, EntityId, Name, TenantId};
use caxton_metadata::{AGENTS, AgentRow, Changes as RowChanges, ControlState, Cursor, InPartition};

/// Parts of a table: with 10,000 agents a change copies some 160 entries.
const PARTS: usize = 64;

/// A table that is read without a lock, and changed by one writer.
struct Table<K, V>(Vec<ArcSwap<HashMap<K, V>>>);

impl<K: Clone + Eq + Hash, V: Clone> Table<K, V> {
    fn new() -> Self {
        Self((0..PARTS).map(|_| ArcSwap::default()).collect())
    }

    /// The value of a key. `name` is the part of the key that spreads the entries.
    fn get(&self, name: &Name, key: &K) -> Option<V> {
        self.0.get(part_of(name))?.load().get(key).cloned()
    }

    fn change(&self, changes: Vec<(Name, K, Option<V>)>) {
        let mut by_part: BTreeMap<usize, Vec<(K, Option<V>)>> = BTreeMap::new();
        for (name, key, value) in changes {
            by_part
                .entry(part_of(&name))
                .or_default()
                .push((key, value));
        }
        for (number, changes) in by_part {
            let Some(part) = self.0.get(number) else {
                continue;
            };
            let mut next = HashMap::clone(&part.load());
            for (key, value) in changes {
                match value {
                    Some(value) => drop(next.insert(key, value)),
                    None => drop(next.remove(&key)),
                }
            }
            part.store(Arc::new(next));
        }
    }
}

fn part_of(name: &Name) -> usize {
    let sum = name.as_str().bytes().fold(0_usize, |sum, byte| {
        sum.wrapping_mul(31).wrapping_add(usize::from(byte))
    });
    sum % PARTS
}

/// Where an agent is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Node(Name),
    Partition(InPartition),
}

impl Place {
    pub(super) fn of(agent: &AgentRow) -> Option<Self> {
        let node = || agent.node.parse().ok().map(Self::Node);
        agent.partition.map(Self::Partition).or_else(node)
    }
}

/// An entry of the directory.
#[derive(Clone, Debug)]
struct Entry {
    address: Address,
    place: Place,
    /// Each with the entity that has subscribed, in the entry of a shard.
    services: Vec<(Name, Option<EntityId>)>,
}

impl Entry {
    /// The gateway finds the agents of this node by itself, so those of `own` have no services here.
    fn read(name: &str, row: &[u8], own: &Name) -> Option<Self> {
        let agent = AgentRow::decode(row).ok()?;
        let services = agent.services.iter().filter(|_| agent.node != own.as_str());
        Some(Self {
            address: Address::parse_unit(name.strip_prefix(AGENTS)?).ok()?,
            place: Place::of(&agent)?,
            services: services
                .filter_map(|text| match text.split_once('/') {
                    Some((name, id)) => Some((name.parse().ok()?, Some(id.parse().ok()?))),
                    None => Some((text.parse().ok()?, None)),
                })
                .collect(),
        })
    }
}

/// The bytes of a row, and its entry; `None` for a row that cannot be read. Revisions are not compared, because those of
/// another control group begin again.
type Read = (Arc<[u8]>, Option<Entry>);

/// What the index was made from.
#[derive(Default)]
struct Source {
    cursor: Cursor,
    /// By name of the row.
    entries: BTreeMap<String, Read>,
    services: BTreeMap<(TenantId, Name), BTreeSet<Address>>,
}

/// The agents of the whole cluster.
pub(super) struct Index {
    own: Name,
    nodes: Table<Address, Place>,
    services: Table<(TenantId, Name), Arc<BTreeSet<Address>>>,
    source: Mutex<Source>,
}

impl Index {
    /// The index of the node `own`.
    pub(super) fn new(own: Name) -> Self {
        Self {
            own,
            nodes: Table::new(),
            services: Table::new(),
            source: Mutex::default(),
        }
    }

    /// Where an agent is.
    pub(super) fn place_of(&self, agent: &Address) -> Option<Place> {
        self.nodes.get(&agent.agent, &agent.unit())
    }

    /// All agents of a tenant on other nodes that offer a service.
    pub(super) fn offering(&self, tenant: &TenantId, service: &Name) -> Arc<BTreeSet<Address>> {
        let key = (tenant.clone(), service.clone());
        self.services.get(service, &key).unwrap_or_default()
    }

    /// Adopts the changes since the last call.
    pub(super) fn update(&self, control: &ControlState) {
        let mut source = self.source.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = control.changes(AGENTS, source.cursor);
        self.apply(&mut source, changes);
    }

    fn apply(&self, source: &mut Source, changes: RowChanges) {
        source.cursor = changes.cursor;
        let (known, mut changed) = (&source.entries, Vec::<(String, Option<Read>)>::new());
        if changes.is_complete {
            let present: BTreeSet<&str> = changes.rows.iter().map(|(name, _, _)| &**name).collect();
            let gone = known.keys().filter(|name| !present.contains(name.as_str()));
            changed.extend(gone.map(|name| (name.clone(), None)));
        }
        for (name, _, bytes) in changes.rows {
            if known.get(&*name).map(|(bytes, _)| bytes) != bytes.as_ref() {
                let read =
                    bytes.map(|bytes| (Arc::clone(&bytes), Entry::read(&name, &bytes, &self.own)));
                changed.push((name.to_string(), read));
            }
        }
        let (nodes, services) = source.change(changed);
        // An agent is found by its services only once it is found by its address.
        self.nodes.change(nodes);
        self.services.change(services);
    }
}

fn provider(unit: &Address, entity: Option<EntityId>) -> Address {
    entity.map_or_else(
        || unit.without_entity().into_owned(),
        |id| unit.with_entity(id),
    )
}

type Changes<K, V> = Vec<(Name, K, Option<V>)>;

/// Changed services, with all agents that offer them.
type ServiceChanges = Changes<(TenantId, Name), Arc<BTreeSet<Address>>>;

impl Source {
    /// Returns the changes of both tables.
    fn change(
        &mut self,
        changed: Vec<(String, Option<Read>)>,
    ) -> (Changes<Address, Place>, ServiceChanges) {
        let (mut nodes, mut touched) = (Vec::with_capacity(changed.len()), BTreeSet::new());
        for (name, next) in changed {
            let before = match &next {
                Some(next) => self.entries.insert(name, next.clone()),
                None => self.entries.remove(&name),
            };
            if let Some(Entry {
                address, services, ..
            }) = before.and_then(|(_, entry)| entry)
            {
                for (service, entity) in services {
                    let key = (address.tenant.clone(), service);
                    if let Some(offers) = self.services.get_mut(&key) {
                        offers.remove(&provider(&address, entity));
                    }
                    touched.insert(key);
                }
                nodes.push((address.agent.clone(), address, None));
            }
            if let Some(entry) = next.and_then(|(_, entry)| entry) {
                let Entry {
                    address,
                    place,
                    services,
                    ..
                } = entry;
                for (service, entity) in services {
                    let key = (address.tenant.clone(), service);
                    let offers = self.services.entry(key.clone()).or_default();
                    offers.insert(provider(&address, entity));
                    touched.insert(key);
                }
                nodes.push((address.agent.clone(), address, Some(place)));
            }
        }
        let services = touched.into_iter().map(|key| {
            let offers = self.services.get(&key).filter(|offers| !offers.is_empty());
            let offers = offers.cloned().map(Arc::new);
            if offers.is_none() {
                self.services.remove(&key);
            }
            (key.1.clone(), key, offers)
        });
        let services = services.collect();
        (nodes, services)
    }
}

#[cfg(test)]
mod tests {
    use caxton_capabilities::AgentId;
    use caxton_metadata::Row;
    use uuid::Uuid;

    use super::*;

    impl Index {
        fn replace(&self, rows: Vec<(String, Row)>) {
            let rows = rows.into_iter();
            let rows = rows.map(|(name, row)| (name.into(), row.revision, Some(row.bytes)));
            let changes = RowChanges {
                is_complete: true,
                rows: rows.collect(),
                ..RowChanges::default()
            };
            self.apply(&mut self.source.lock().unwrap(), changes);
        }

        fn node_of(&self, agent: &Address) -> Option<Name> {
            match self.place_of(agent)? {
                Place::Node(node) => Some(node),
                Place::Partition(_) => None,
            }
        }
    }

    fn row(revision: u64, name: &str, node: &str, services: &[&str]) -> (String, Row) {
        let agent = AgentRow {
            partition: None,
            id: AgentId::from_uuid(Uuid::from_u128(1)),
            node: node.to_owned(),
            services: services.iter().map(|name| (*name).to_owned()).collect(),
            created_ms: 1,
        };
        let bytes = agent.encode().into();
        (format!("{AGENTS}{name}"), Row { bytes, revision })
    }

    fn found(index: &Index, service: &str) -> Vec<String> {
        let (tenant, service) = ("acme".parse().unwrap(), service.parse().unwrap());
        let found = index.offering(&tenant, &service);
        found.iter().map(ToString::to_string).collect()
    }

    fn node(index: &Index, agent: &str) -> Option<String> {
        let node = index.node_of(&agent.parse().unwrap());
        node.map(|node| node.to_string())
    }

    #[test]
    fn index_follows_the_rows() {
        let index = Index::new("node-9".parse().unwrap());
        index.replace(vec![
            row(1, "acme/one", "node-1", &["quotes"]),
            row(2, "acme/two", "node-2", &["quotes", "orders"]),
            row(3, "other/two", "node-2", &["quotes"]),
            row(3, "acme/own", "node-9", &["quotes"]),
        ]);
        assert_eq!(node(&index, "acme/own").as_deref(), Some("node-9"));
        assert_eq!(node(&index, "acme/two").as_deref(), Some("node-2"));
        assert_eq!(found(&index, "quotes"), ["acme/one", "acme/two"]);
        // One row is unchanged, one names another node and service, one is gone.
        index.replace(vec![
            row(1, "acme/one", "node-1", &["quotes"]),
            row(4, "acme/two", "node-3", &["orders"]),
        ]);
        assert_eq!(node(&index, "acme/two").as_deref(), Some("node-3"));
        assert_eq!(node(&index, "other/two"), None);
        assert_eq!(found(&index, "quotes"), ["acme/one"]);
        assert_eq!(found(&index, "orders"), ["acme/two"]);
        // The rows of another control group can have the same revisions.
        index.replace(vec![row(1, "acme/one", "node-4", &["quotes"])]);
        assert_eq!(node(&index, "acme/one").as_deref(), Some("node-4"));
        index.replace(Vec::new());
        assert_eq!(node(&index, "acme/one"), None);
        assert!(found(&index, "quotes").is_empty());
    }

    #[test]
    fn row_of_a_later_version_is_skipped() {
        let index = Index::new("node-9".parse().unwrap());
        let (name, mut later) = row(1, "acme/one", "node-1", &[]);
        later.bytes = Arc::from([9, 9, 9]);
        index.replace(vec![(name, later), row(2, "acme/two", "node-2", &[])]);
        assert_eq!(node(&index, "acme/one"), None);
        assert_eq!(node(&index, "acme/two").as_deref(), Some("node-2"));
    }
}
