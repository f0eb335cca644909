//! The directory of the cluster's agents: which node runs an agent, and which agents offer a service.
//!
//! Its rows are part of the replicated state. Each name exists once in the cluster, because a node enters an agent before
//! it deploys it. The data of Caxton 0.1 can have one name on several nodes. All these agents go on: each of their nodes
//! finds its own, and the others find the one that was entered first.
//!
//! - this file: reads entries
//! - `own_entries`: writes the entries of this node
//! - `partitions`: the agents in partitions, and the nodes with their copies
//! - `removals`: records removed agents, so that a restored disk does not revive them
//! - `index`: the entries as the data path reads them
//! - `repair`: compares the entries with the agents of this node
//! - `node_keys`: the keys with which nodes issue and hold tokens

mod index;
mod own_entries;
mod partitions;
mod removals;
mod repair;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use caxton_access::service::AccessService;
use caxton_actors::{
    ports::{
        AgentRecord,
        remote::{DirectoryError, RemoteAgents},
    },
    tree::Tree,
};
use caxton_capabilities::{
    Address, AgentId, HolderPublic, Issuer, Issuers, KeyId, Moment, Name, TenantId, TrustDomain,
};
use caxton_metadata::{AGENTS, AgentRow, Change, ControlState, ISSUERS, NodeKeys};
use futures_util::future::BoxFuture;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use caxton_actors::ports::PartitionId;
use index::Index;
pub use own_entries::OwnEntries;
use removals::Removals;
pub use repair::Repair;

use self::{index::Place, partitions::Partitions};
use crate::state::{SignedState, has_control_group};

/// How long a writer waits for the change that its own conflicts with.
const CATCH_UP: Duration = Duration::from_secs(1);
/// Delay before keys are written or trusted again after an error.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The parts of a directory.
#[derive(Debug)]
pub struct DirectoryParts {
    /// The name of this node.
    pub own: Name,
    pub control: Arc<ControlState>,
    /// The cluster state, which lists the members.
    pub state: watch::Receiver<Arc<SignedState>>,
    pub keys: NodeKeys,
    pub trust_domain: TrustDomain,
}

/// Decides whose tokens are valid on this node.
pub trait TokenTrust: Send + Sync + 'static {
    /// Connects the actors that decide.
    fn attach(&self, tree: &Tree);
    /// Returns when they trust these issuers, and no others.
    fn trust(&self, issuers: Issuers) -> BoxFuture<'_, Result<(), String>>;
}

impl TokenTrust for AccessService {
    fn attach(&self, tree: &Tree) {
        self.attach(tree.policy.clone(), tree.trust.clone());
    }

    fn trust(&self, issuers: Issuers) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(
            async move { (self.trust_issuers(issuers).await).map_err(|error| error.to_string()) },
        )
    }
}

/// The bytes of a row, and the keys in it.
type MemberKeys = (Arc<[u8]>, Arc<NodeKeys>);

/// The directory, as this node reads and writes it.
pub struct Directory {
    parts: DirectoryParts,
    index: Index,
    removals: Removals,
    partitions: Partitions,
    /// New agents that are entered, and that no comparison has found in the ledger yet.
    deploying: Mutex<HashSet<AgentId>>,
    /// The keys of all members, each with its row.
    keys: ArcSwap<HashMap<Name, MemberKeys>>,
    /// The members whose tokens are valid on this node.
    trusted: watch::Sender<BTreeSet<Name>>,
    /// Notifies when the index was updated.
    updated: watch::Sender<()>,
    /// Notifies when an entry of this node could not be changed.
    failed: Notify,
    /// Whether this node has waited in vain for the rows of the cluster's control group.
    is_without_group: AtomicBool,
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory")
            .field("own", &self.parts.own)
            .finish_non_exhaustive()
    }
}

impl Directory {
    /// The directory with the entries that this node knows now.
    #[must_use]
    pub fn new(parts: DirectoryParts) -> Arc<Self> {
        let directory = Self {
            index: Index::new(parts.own.clone()),
            parts,
            removals: Removals::default(),
            partitions: Partitions::default(),
            deploying: Mutex::default(),
            keys: ArcSwap::default(),
            trusted: watch::Sender::default(),
            updated: watch::Sender::default(),
            failed: Notify::new(),
            is_without_group: AtomicBool::new(false),
        };
        directory.index.update(&directory.parts.control);
        directory.read_removals();
        directory.read_partitions();
        directory.read_keys();
        Arc::new(directory)
    }

    /// Follows the replicated state until the node stops, and lets `access` trust the issuers of all members.
    pub async fn follow(self: Arc<Self>, access: Arc<dyn TokenTrust>, stop: CancellationToken) {
        let mut revision = self.parts.control.revision();
        let mut state = self.parts.state.clone();
        let following = async {
            // At the start, only the keys of this node are trusted.
            let (mut epoch, mut is_due) = (1, self.keys.load().len() > 1);
            loop {
                let begun = Instant::now();
                revision.mark_unchanged();
                state.mark_unchanged();
                self.index.update(&self.parts.control);
                self.read_removals();
                self.read_partitions();
                self.updated.send_replace(());
                is_due |= self.read_keys();
                let took = begun.elapsed();
                if is_due {
                    epoch += 1;
                    is_due = !self.trust_members(&*access, epoch).await;
                }
                // Many deployments at once take at most a tenth of a core.
                sleep(took.saturating_mul(10)).await;
                tokio::select! {
                    changed = revision.changed() => if changed.is_err() { return },
                    changed = state.changed() => if changed.is_err() { return },
                    () = sleep(RETRY_AFTER), if is_due => {}
                }
            }
        };
        stop.run_until_cancelled(following).await;
    }

    /// Keeps the keys of this node in the replicated state, so that other nodes trust them. If the only control node is restored
    /// from a backup, they can be missing there.
    pub async fn publish_keys(self: Arc<Self>, stop: CancellationToken) {
        let (name, bytes) = (self.keys_row(), self.parts.keys.encode());
        let publishing = async {
            let control = &self.parts.control;
            let mut revision = control.revision();
            loop {
                revision.mark_unchanged();
                let row = control.get(&name);
                if row.is_none_or(|row| *row.bytes != *bytes) {
                    let change = Change {
                        conditions: Vec::new(),
                        writes: vec![(name.clone(), Some(bytes.clone()))],
                    };
                    if let Err(error) = control.commit(change).await {
                        tracing::debug!(%error, "the keys of this node are not published yet");
                        sleep(RETRY_AFTER).await;
                        continue;
                    }
                }
                if revision.changed().await.is_err() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(publishing).await;
    }

    fn keys_row(&self) -> String {
        format!("{ISSUERS}{}", self.parts.own)
    }

    fn members(&self) -> BTreeSet<String> {
        let state = Arc::clone(&self.parts.state.borrow());
        state.state.members.iter().cloned().collect()
    }

    /// Reads the keys of all members. Returns whether they have changed.
    fn read_keys(&self) -> bool {
        let members = self.members();
        let rows = self.parts.control.list(ISSUERS);
        let before = self.keys.load();
        let mut keys: HashMap<Name, MemberKeys> = (rows.iter())
            .filter_map(|(name, row)| {
                let name = name.strip_prefix(ISSUERS)?;
                let name: Name = name.parse().ok().filter(|_| members.contains(name))?;
                // Decoding is expensive, and this runs after each transaction of the cluster.
                let known = before.get(&name).filter(|known| known.0 == row.bytes);
                let keys = match known {
                    Some((_row, keys)) => Arc::clone(keys),
                    None => Arc::new(NodeKeys::decode(&row.bytes)?),
                };
                Some((name, (Arc::clone(&row.bytes), keys)))
            })
            .collect();
        let own = Arc::new(self.parts.keys.clone());
        keys.insert(self.parts.own.clone(), (Arc::from([]), own));
        let is_same = |(name, (_, keys)): (&Name, &MemberKeys)| {
            let known = before.get(name);
            known.is_some_and(|(_, known)| known.issuer.id() == keys.issuer.id())
        };
        let is_changed = before.len() != keys.len() || !keys.iter().all(is_same);
        self.keys.store(Arc::new(keys));
        is_changed
    }

    /// Returns whether the tokens of all members are valid from now on.
    ///
    /// SECURITY: those of a removed member are not.
    async fn trust_members(&self, access: &dyn TokenTrust, epoch: u64) -> bool {
        let until = Moment::from_seconds(0).map(|begin| begin.after(u64::MAX));
        let keys = self.keys.load_full();
        let issuers = until.map(|until| {
            let issuer = |keys: &NodeKeys| Issuer::of_cluster(keys.issuer.clone(), until).ok();
            let all = keys.values().filter_map(|(_, keys)| issuer(keys));
            Issuers::try_new(self.parts.trust_domain.clone(), epoch, all)
        });
        let Some(Ok(issuers)) = issuers else {
            tracing::error!(
                "the issuers of the cluster's members cannot be trusted: there are too many"
            );
            return true;
        };
        if let Err(error) = access.trust(issuers).await {
            tracing::warn!(%error, "the issuers of the cluster's members are not trusted yet");
            return false;
        }
        self.trusted.send_replace(keys.keys().cloned().collect());
        true
    }

    /// The member to which an agent is pinned, as the data path finds it.
    fn member(&self, agent: &Address) -> Option<Name> {
        match self.place(agent)? {
            Place::Node(node) => Some(node),
            Place::Partition(_) => None,
        }
    }

    /// Where an agent is, as the data path finds it.
    fn place(&self, agent: &Address) -> Option<Place> {
        // The entries of a removed member stay until their names are used again.
        let is_valid = |place: &Place| match place {
            Place::Node(node) => self.keys.load().contains_key(node),
            Place::Partition(_) => true,
        };
        // The index and the keys can be a moment behind the entries, and behind each other.
        self.index.place_of(agent).filter(is_valid).or_else(|| {
            let entry = AgentRow::decode(&self.parts.control.get(&row_name(agent))?.bytes).ok()?;
            is_listed(&entry, &self.parts.state.borrow()).then(|| Place::of(&entry))?
        })
    }

    /// Whether a member signs tokens with this key.
    fn issues(&self, node: &Name, issuer: &KeyId) -> bool {
        let keys = self.keys.load();
        (keys.get(node)).is_some_and(|(_, keys)| keys.issuer.id() == *issuer)
    }

    /// Whether `node` can run `agent`.
    fn can_run(&self, node: &Name, agent: &Address) -> bool {
        match self.place(agent) {
            Some(Place::Node(own)) => own == *node,
            Some(Place::Partition(partition)) => self.has_copy(node, partition.id),
            None => false,
        }
    }

    /// Whether the tokens of a member are valid on this node.
    pub fn is_trusted(&self, member: &Name) -> bool {
        self.trusted.borrow().contains(member)
    }

    /// Waits until the tokens of a member are valid on this node, which may learn of a new member later than others.
    pub async fn trusts(&self, member: &Name) {
        let mut trusted = self.trusted.subscribe();
        let is_trusted = trusted.wait_for(|trusted| trusted.contains(member));
        let _late = timeout(CATCH_UP, is_trusted).await;
    }

    /// Whether `node` runs `agent`. This node may learn of a new agent a moment after its first message arrives.
    pub async fn runs(&self, node: &Name, agent: &Address) -> bool {
        if self.can_run(node, agent) {
            return true;
        }
        let mut updated = self.updated.subscribe();
        let known = async {
            while !self.can_run(node, agent) {
                if updated.changed().await.is_err() {
                    return;
                }
            }
        };
        timeout(CATCH_UP, known).await.is_ok()
    }

    /// Whether the control group has been founded, and with it the directory. At the first start on a new folder, or on one of
    /// Caxton 0.1, that waits for the node with the CA.
    async fn is_founded(&self) -> bool {
        let mut revision = self.parts.control.revision();
        if *revision.borrow() > 0 || has_control_group(self.parts.state.borrow().state.version) {
            return true;
        }
        if self.is_without_group.load(Ordering::Relaxed) {
            return false;
        }
        // A node that has just joined receives the rows soon.
        let founded = timeout(CATCH_UP, revision.wait_for(|revision| *revision > 0)).await;
        let is_founded = matches!(founded, Ok(Ok(_)));
        self.is_without_group.store(!is_founded, Ordering::Relaxed);
        is_founded
    }

    /// Changes an entry of this node. [`Repair`] compares the entries again if that fails, and without a control group.
    async fn changed(
        &self,
        change: impl Future<Output = Result<(), DirectoryError>>,
    ) -> Result<(), DirectoryError> {
        if !self.is_founded().await {
            self.failed.notify_one();
            return Ok(());
        }
        let changed = change.await;
        if matches!(changed, Err(DirectoryError::Unavailable(_))) {
            self.failed.notify_one();
        }
        changed
    }

    /// The entry of an agent of this node.
    fn row_of(&self, agent: &AgentRecord) -> AgentRow {
        AgentRow {
            id: agent.id,
            node: self.parts.own.to_string(),
            services: agent.listed_services(),
            created_ms: agent.created_ms,
            partition: None,
        }
    }
}

/// The member that runs an agent, by the newest entry that this node has. The entries of a removed member stay until their
/// names are used again.
#[must_use]
pub fn member_of(control: &ControlState, state: &SignedState, agent: &Address) -> Option<Name> {
    let entry = control.get(&row_name(agent))?;
    running_member(&entry.bytes, &state.state.members)
}

/// The tenants that have agents on members, each with the creation of its oldest one in Unix milliseconds.
#[must_use]
pub fn tenants(control: &ControlState, state: &SignedState) -> BTreeMap<TenantId, u64> {
    let mut tenants = BTreeMap::new();
    for (name, row) in control.list(AGENTS) {
        if let Some(Ok(address)) = name.strip_prefix(AGENTS).map(str::parse::<Address>)
            && let Ok(entry) = AgentRow::decode(&row.bytes)
            && is_listed(&entry, state)
        {
            let oldest = tenants.entry(address.tenant).or_insert(u64::MAX);
            *oldest = entry.created_ms.min(*oldest);
        }
    }
    tenants
}

/// Whether a tenant has an agent on some member.
#[must_use]
pub fn has_agents(control: &ControlState, state: &SignedState, tenant: &TenantId) -> bool {
    let is_on_member = |row: &caxton_metadata::Row| {
        AgentRow::decode(&row.bytes).is_ok_and(|entry| is_listed(&entry, state))
    };
    control.has_row(&format!("{AGENTS}{tenant}/"), is_on_member)
}

/// The pinned agents of all members, each with its member.
pub fn placements(control: &ControlState, state: &SignedState) -> Vec<(Address, Name)> {
    let rows = control.list(AGENTS).into_iter();
    rows.filter_map(|(name, row)| {
        let address = name.strip_prefix(AGENTS)?.parse().ok()?;
        Some((address, running_member(&row.bytes, &state.state.members)?))
    })
    .collect()
}

/// Whether the agent of an entry exists: it is in a partition, or pinned to a member.
fn is_listed(entry: &AgentRow, state: &SignedState) -> bool {
    entry.partition.is_some() || state.state.members.contains(&entry.node)
}

fn running_member(entry: &[u8], members: &[String]) -> Option<Name> {
    let node = AgentRow::decode(entry).ok()?.node;
    members.contains(&node).then(|| node.parse().ok()).flatten()
}

fn row_name(agent: &Address) -> String {
    format!("{AGENTS}{}", agent.unit())
}

impl RemoteAgents for Directory {
    fn node_of(&self, agent: &Address) -> Option<Name> {
        self.member(agent).filter(|node| *node != self.parts.own)
    }

    fn partition_of(&self, agent: &Address) -> Option<PartitionId> {
        match self.place(agent)? {
            Place::Partition(partition) => Some(partition.id),
            Place::Node(_) => self.moving_to(agent),
        }
    }

    fn removed_node_of(&self, agent: &Address) -> Option<Name> {
        let entry = AgentRow::decode(&self.parts.control.get(&row_name(agent))?.bytes).ok()?;
        let signed = self.parts.state.borrow();
        let is_removed = signed.state.removed.contains(&entry.node) && !is_listed(&entry, &signed);
        is_removed.then(|| entry.node.parse().ok())?
    }

    fn has_copy(&self, node: &Name, partition: PartitionId) -> bool {
        self.holders(partition, |holder| holder == node)
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.parts.control.refresh())
    }

    fn is_behind(&self) -> bool {
        let control = &self.parts.control;
        // A node that was killed before it stored any rows has none, and the cluster state shows a control group only once
        // that has several voters. So a node without rows expects them, unless it is the only member.
        let expects_rows = || {
            let state = Arc::clone(&self.parts.state.borrow());
            *control.revision().borrow() > 0
                || control.voters() > 0
                || has_control_group(state.state.version)
                || (state.state.members.iter()).any(|member| member != self.parts.own.as_str())
        };
        !control.has_caught_up() && expects_rows()
    }

    fn find(&self, tenant: &TenantId, service: &str) -> Vec<Address> {
        let Ok(service) = service.parse() else {
            return Vec::new();
        };
        let offering = self.index.offering(tenant, &service);
        let others = offering
            .iter()
            .filter(|agent| self.node_of(agent).is_some() || self.partition_of(agent).is_some());
        others.cloned().collect()
    }

    fn offering(&self, tenant: &TenantId, service: &Name) -> Arc<BTreeSet<Address>> {
        self.index.offering(tenant, service)
    }

    fn holder_of(&self, agent: &Address) -> Option<HolderPublic> {
        if let Place::Partition(partition) = self.place(agent)? {
            return HolderPublic::from_bytes(&partition.holder).ok();
        }
        let node = self.node_of(agent)?;
        self.keys.load().get(&node)?.1.holder
    }

    fn is_issuer_of(&self, agent: &Address, issuer: &KeyId) -> bool {
        // This node issues tokens only for its own agents.
        *issuer == self.parts.keys.issuer.id()
            || match self.place(agent) {
                Some(Place::Node(node)) => self.issues(&node, issuer),
                Some(Place::Partition(partition)) => self.is_issuer_in(partition.id, issuer),
                None => false,
            }
    }

    fn is_issuer_in(&self, partition: PartitionId, issuer: &KeyId) -> bool {
        *issuer == self.parts.keys.issuer.id()
            || self.holders(partition, |node| self.issues(node, issuer))
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn agents_of_removed_members_are_unknown() {
        let agent = AgentRow {
            partition: None,
            id: AgentId::from_uuid(Uuid::from_u128(1)),
            node: "node-2".to_owned(),
            services: Vec::new(),
            created_ms: 1,
        };
        let member = |members: &[&str]| {
            let members: Vec<String> = members.iter().map(|name| (*name).to_owned()).collect();
            running_member(&agent.encode(), &members).map(|node| node.to_string())
        };
        assert_eq!(member(&["node-1", "node-2"]).as_deref(), Some("node-2"));
        assert_eq!(member(&["node-1"]), None);
    }
}
