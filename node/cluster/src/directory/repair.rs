//! Compares the directory with the agents of this node: when it starts, because it may have crashed in the middle of a
//! deployment or removal, been restored, or been upgraded from a version without a directory; after a change of an entry has
//! failed, because the cluster could not agree on it; when all entries were replaced, because the only control node was
//! restored from a backup; and when its own entries change, because a restored node first compares with its old copy of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_actors::{
    blocking::spawn_blocking,
    gateway::Gateway,
    ports::{AgentRecord, Ledger, remote::DirectoryError},
};
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::{AGENTS, AgentRow, Change, Cursor, Row};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Directory, index::Place, member_of, removals::REMOVED};

/// Entries of one transaction. At the first start after an upgrade, all agents are entered.
const BATCH: usize = 256;
/// Delay before failed changes are tried again.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Pause between two readings of the entries that have changed.
const READ_EVERY: Duration = Duration::from_secs(1);

/// The differences between the directory and the agents of this node.
#[derive(Debug)]
pub struct Repair {
    directory: Arc<Directory>,
    /// The id of the control group whose entries were compared.
    group: [u8; 16],
    /// The rows of this node that were compared.
    own_rows: Vec<(String, AgentId)>,
    missing: Vec<(Address, AgentRow)>,
    /// Entries without an agent, with their revisions.
    stale: Vec<(String, u64)>,
}

impl Directory {
    /// Compares the entries with `agents`, which are all agents of this node. An agent that is being deployed may be missing
    /// in either of them: then the next comparison differs, too.
    #[must_use]
    pub fn compare(self: &Arc<Self>, agents: &[AgentRecord]) -> Repair {
        // Read first: if the entries are replaced meanwhile, they are compared again.
        let group = self.parts.control.group();
        let own_rows = self.own_rows();
        let mut rows: BTreeMap<String, _> = self.parts.control.list(AGENTS).into_iter().collect();
        let mut missing = Vec::new();
        for agent in agents {
            self.deploying().remove(&agent.id);
            if self.is_removed(agent.id) {
                continue;
            }
            let row = self.row_of(agent);
            let present = rows.remove(&super::row_name(&agent.address));
            if present.is_none_or(|present| *present.bytes != *row.encode()) {
                missing.push((agent.address.clone(), row));
            }
        }
        let stale = rows.into_iter().filter_map(|(name, row)| {
            let id = self.own_id(&row)?;
            let agent = name
                .strip_prefix(AGENTS)
                .and_then(|agent| Address::parse_unit(agent).ok());
            let is_moving = agent.is_some_and(|agent| self.moving_to(&agent).is_some());
            let is_stale =
                !name.starts_with(REMOVED) && !self.deploying().contains(&id) && !is_moving;
            is_stale.then_some((name, row.revision))
        });
        Repair {
            stale: stale.collect(),
            missing,
            group,
            own_rows,
            directory: Arc::clone(self),
        }
    }
}

impl Repair {
    /// Makes the directory match the agents in `ledger`, until the node stops.
    pub async fn run(self, gateway: Gateway, ledger: Arc<dyn Ledger>, stop: CancellationToken) {
        let directory = Arc::clone(&self.directory);
        let repairing = async {
            let mut repair = self;
            loop {
                let missing: Vec<Address> = repair
                    .missing
                    .iter()
                    .map(|(agent, _)| agent.clone())
                    .collect();
                let (group, own_rows) = (repair.group, std::mem::take(&mut repair.own_rows));
                let (mut pause, mut role) = (RETRY_AFTER, directory.parts.control.role());
                if repair.repair(&gateway).await {
                    tokio::select! {
                        () = directory.failed.notified() => {}
                        () = directory.until_free(&missing) => {}
                        // No other node finds the agents of this one meanwhile.
                        () = directory.until_replaced(group) => pause = Duration::ZERO,
                        () = directory.until_changed(&own_rows) => {}
                    }
                }
                repair = loop {
                    // With a new leader a change may succeed that has failed.
                    tokio::select! {
                        () = sleep(pause) => pause = RETRY_AFTER,
                        Ok(()) = role.changed() => {}
                    }
                    let ledger = Arc::clone(&ledger);
                    if let Ok(Ok(agents)) = spawn_blocking(move || ledger.agents()).await {
                        break directory.compare(&agents);
                    }
                };
            }
        };
        stop.run_until_cancelled(repairing).await;
    }

    /// Returns whether there was nothing to change. Otherwise the directory must be compared again: an agent may have been
    /// deployed or removed meanwhile.
    async fn repair(self, gateway: &Gateway) -> bool {
        let control = &self.directory.parts.control;
        let mut is_unchanged = self.directory.record_removals().await && self.stale.is_empty();
        for (name, revision) in self.stale {
            let change = Change {
                conditions: vec![(name.clone(), revision)],
                writes: vec![(name, None)],
            };
            if let Err(error) = control.commit(change).await {
                // The entry misleads senders, who then learn that the agent does not exist.
                tracing::warn!(%error, "entry of a removed agent not deleted from the cluster's directory");
            }
        }
        // INVARIANT: the entry of another node's agent is not replaced, also by the node that leads the control group, whose
        // transactions need no permission.
        let (taken, free): (Vec<_>, Vec<_>) =
            (self.missing.into_iter()).partition(|(address, _)| self.directory.is_taken(address));
        for (address, row) in &taken {
            is_unchanged &= !self.directory.enter_again(address, row, gateway).await;
        }
        for batch in free.chunks(BATCH) {
            let conditions = batch.iter().flat_map(|(address, row)| {
                let name = super::row_name(address);
                let revision = control.get(&name).map_or(0, |row| row.revision);
                [(name, revision), self.directory.not_removed(row.id)]
            });
            let writes = batch
                .iter()
                .map(|(address, row)| (super::row_name(address), Some(row.encode())));
            let change = Change {
                conditions: conditions.collect(),
                writes: writes.collect(),
            };
            // Agents of other nodes have some of the names, or the cluster cannot agree now.
            if control.commit(change).await.is_ok() {
                is_unchanged = false;
                continue;
            }
            for (address, row) in batch {
                is_unchanged &= !self.directory.enter_again(address, row, gateway).await;
            }
        }
        is_unchanged
    }
}

impl Directory {
    /// Whether another member runs an agent with this name.
    fn is_taken(&self, agent: &Address) -> bool {
        let node = member_of(&self.parts.control, &self.parts.state.borrow(), agent);
        node.is_some_and(|node| node != self.parts.own)
            || matches!(self.place(agent), Some(Place::Partition(_)))
    }

    /// Waits until no other member runs an agent with one of these names. Then an agent of this node can be entered that
    /// had the same name as another.
    async fn until_free(&self, agents: &[Address]) {
        let mut updated = self.updated.subscribe();
        while agents.iter().all(|agent| self.is_taken(agent)) {
            if updated.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until all entries were replaced by those of another group, or of a restored one.
    async fn until_replaced(&self, group: [u8; 16]) {
        let mut updated = self.updated.subscribe();
        while self.parts.control.group() == group {
            if updated.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until this node has other entries or removals than these.
    async fn until_changed(&self, own_rows: &[(String, AgentId)]) {
        let mut updated = self.updated.subscribe();
        let mut cursor = Cursor::default();
        loop {
            let changes = self.parts.control.changes(AGENTS, cursor);
            cursor = changes.cursor;
            let differs = |(name, revision, bytes): (Arc<str>, u64, Option<Arc<[u8]>>)| {
                let found = own_rows.binary_search_by(|(own, _)| own.as_str().cmp(&name));
                let before = found
                    .ok()
                    .and_then(|index| own_rows.get(index))
                    .map(|(_, id)| *id);
                bytes.and_then(|bytes| self.own_id(&Row { bytes, revision })) != before
            };
            let has_changed = if changes.is_complete {
                self.own_rows() != own_rows
            } else {
                changes.rows.into_iter().any(differs)
            };
            if has_changed || updated.changed().await.is_err() {
                return;
            }
            sleep(READ_EVERY).await;
        }
    }

    /// Enters an agent that exists on this node, as soon as the cluster can agree on it. Returns whether it was entered.
    async fn enter_again(&self, address: &Address, row: &AgentRow, gateway: &Gateway) -> bool {
        let exists = || {
            let port = gateway.routes().get(address);
            port.is_some_and(|port| port.id == row.id && port.home.partition().is_none())
        };
        while exists() {
            match self.write(address, row).await {
                Ok(()) => return true,
                Err(DirectoryError::Taken { agent, node }) => {
                    tracing::warn!(
                        %agent,
                        node = node.as_str(),
                        "an agent with this name also exists on another node: other nodes send messages to that one. To rename this one, deploy its program under another name and remove it here"
                    );
                    return false;
                }
                Err(DirectoryError::Exists(agent)) => {
                    tracing::warn!(%agent, "an agent with this name is in a partition: this pinned one hides it from this node. Remove it through this node");
                    return false;
                }
                Err(DirectoryError::Unavailable(_)) => sleep(RETRY_AFTER).await,
            }
        }
        false
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;

    use caxton_actors::ports::{Desired, remote::AgentDirectory as _};
    use caxton_ca::{Protection, Terms};
    use caxton_capabilities::IssuerKey;
    use caxton_environment::Environment;
    use caxton_metadata::NodeKeys;
    use futures_util::FutureExt as _;
    use tokio::time::timeout;
    use uuid::Uuid;

    use super::*;
    use crate::{
        ca::CaPlacement,
        directory::{DirectoryParts, OwnEntries, row_name},
        founding::{Founder, found_with},
        testing::{NODE, placement},
    };

    const DAY: Duration = Duration::from_secs(86_400);

    /// The directory of `node-2`, on the replicated state of a node in this data folder.
    pub(in crate::directory) async fn directory(data: &Path) -> (Arc<Directory>, CaPlacement) {
        let now = Environment::new().now();
        let founder = Founder::new(data, "acme.example", NODE);
        found_with(founder, &[], Protection::Plain, Terms::default(), DAY, now).unwrap();
        let placement = placement(data).await;
        let issuer = IssuerKey::from_secret(&[7; 64]).unwrap();
        let directory = Directory::new(DirectoryParts {
            own: "node-2".parse().unwrap(),
            control: Arc::clone(&placement.control),
            state: placement.state.state(),
            keys: NodeKeys {
                issuer: issuer.public().clone(),
                holder: None,
            },
            trust_domain: "acme.example".parse().unwrap(),
        });
        (directory, placement)
    }

    #[tokio::test]
    async fn lost_keys_are_published_again() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let (control, stop) = (&placement.control, CancellationToken::new());
        let name = directory.keys_row();
        let losing = async {
            let mut revision = control.revision();
            for _ in 0..2 {
                while control.get(&name).is_none() {
                    revision.changed().await.unwrap();
                }
                let change = Change {
                    conditions: Vec::new(),
                    writes: vec![(name.clone(), None)],
                };
                control.commit(change).await.unwrap();
            }
            stop.cancel();
        };
        let publishing = Arc::clone(&directory).publish_keys(stop.clone());
        let both = async { tokio::join!(publishing, losing) };
        timeout(Duration::from_secs(60), both).await.unwrap();
        control.stop().await;
    }

    fn agent(sequence: u64) -> AgentRecord {
        AgentRecord {
            entity_topics: std::collections::BTreeSet::new(),
            is_sharded: false,
            partition: None,
            id: AgentId::from_uuid(Uuid::from_u128(1)),
            address: "acme/quotes".parse().unwrap(),
            created_ms: 1,
            owner: "operator:admin".parse().unwrap(),
            desired: Desired::Running,
            current: 1,
            versions: Vec::new(),
            sequence,
            canary: None,
            last_canary: None,
            subscribed: std::collections::BTreeSet::new(),
        }
    }

    #[tokio::test]
    async fn agent_of_a_member_is_found_before_the_keys_of_that_member_are_read() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let (control, agent) = (&placement.control, agent(1));
        for (node, expected) in [(NODE, Some(NODE)), ("removed", None)] {
            let mut row = directory.row_of(&agent);
            row.node = node.to_owned();
            let change = Change {
                conditions: Vec::new(),
                writes: vec![(row_name(&agent.address), Some(row.encode()))],
            };
            control.commit(change).await.unwrap();
            directory.index.update(control);
            let found = directory.member(&agent.address);
            assert_eq!(found, expected.map(|node| node.parse().unwrap()));
        }
        control.stop().await;
    }

    #[tokio::test]
    async fn removed_agent_is_not_entered_again() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let (entries, agents) = (OwnEntries(Arc::clone(&directory)), [agent(1)]);
        // As after an upgrade: the agent has no entry, and was not removed.
        assert_eq!(directory.compare(&agents).missing.len(), 1);
        entries.enter(&agents[0]).await.unwrap();
        entries.leave(&agents[0]).await.unwrap();
        let repair = directory.compare(&agents);
        assert!(repair.missing.is_empty() && repair.stale.is_empty());
        entries.enter(&agents[0]).await.unwrap();
        let control = &placement.control;
        assert!(control.get(&row_name(&agents[0].address)).is_none());
        directory.read_removals();
        assert!(entries.removed().contains(&agents[0].id));
        control.stop().await;
    }

    #[tokio::test]
    async fn running_deployment_keeps_its_entry_and_a_failed_one_leaves_no_row() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let entries = OwnEntries(Arc::clone(&directory));
        entries.enter(&agent(0)).await.unwrap();
        assert!(directory.compare(&[]).stale.is_empty());
        entries.leave(&agent(0)).await.unwrap();
        assert!(directory.own_rows().is_empty());
        placement.control.stop().await;
    }

    #[tokio::test]
    async fn replaced_entries_are_compared_again() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let group = directory.compare(&[]).group;
        assert!(directory.until_replaced(group).now_or_never().is_none());
        let mut former = group;
        former[15] ^= 1;
        assert!(directory.until_replaced(former).now_or_never().is_some());
        placement.control.stop().await;
    }

    #[tokio::test]
    async fn name_is_free_once_the_other_agent_is_removed() {
        let data = tempfile::tempdir().unwrap();
        let (directory, placement) = directory(data.path()).await;
        let control = &placement.control;
        let agents: [Address; 1] = ["acme/quotes".parse().unwrap()];
        let write = |bytes| Change {
            conditions: Vec::new(),
            writes: vec![(row_name(&agents[0]), bytes)],
        };
        let other = AgentRow {
            partition: None,
            id: AgentId::from_uuid(Uuid::from_u128(1)),
            node: NODE.to_owned(),
            services: Vec::new(),
            created_ms: 1,
        };
        control.commit(write(Some(other.encode()))).await.unwrap();
        assert!(directory.is_taken(&agents[0]));
        let mut free = Box::pin(directory.until_free(&agents));
        assert!(free.as_mut().now_or_never().is_none());
        control.commit(write(None)).await.unwrap();
        directory.updated.send_replace(());
        free.await;
        assert!(!directory.is_taken(&agents[0]));
        control.stop().await;
    }
}
