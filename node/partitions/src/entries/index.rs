//! The entries of all agents, by partition and by tenant. Each is decoded once, when it changes. Pure.

use std::{collections::BTreeMap, sync::Arc};

use caxton_actors::ports::{PartitionId, remote::TenantUsage};
use caxton_capabilities::{Address, Name, TenantId};
use caxton_metadata::{AGENTS, AgentRow, Changes, Cursor, InPartition};

/// The entries of one partition, each with its revision.
pub(super) type Listed = BTreeMap<Address, (AgentRow, u64)>;

#[derive(Default)]
pub(crate) struct EntryIndex {
    pub(super) cursor: Cursor,
    partitions: BTreeMap<PartitionId, Arc<Listed>>,
    /// The sums of the agents in partitions.
    tenants: BTreeMap<TenantId, TenantUsage>,
    /// The other agents, with their nodes.
    pinned: BTreeMap<Address, Name>,
}

impl EntryIndex {
    pub(super) fn apply(&mut self, changes: Changes) {
        if changes.is_complete {
            *self = Self::default();
        }
        self.cursor = changes.cursor;
        for (name, revision, bytes) in changes.rows {
            let Some(Ok(agent)) = name.strip_prefix(AGENTS).map(Address::parse_unit) else {
                continue;
            };
            if !changes.is_complete {
                self.remove(&agent);
            }
            if let Some(row) = bytes.and_then(|bytes| AgentRow::decode(&bytes).ok()) {
                self.insert(agent, row, revision);
            }
        }
    }

    fn insert(&mut self, agent: Address, row: AgentRow, revision: u64) {
        if let Some(own) = row.partition {
            if agent.shard.is_none() {
                let usage = self.tenants.entry(agent.tenant.clone()).or_default();
                *usage = usage.with(own.memory_bytes);
            }
            Arc::make_mut(self.partitions.entry(own.id).or_default())
                .insert(agent, (row, revision));
        } else if let Ok(node) = row.node.parse()
            && agent.shard.is_none()
        {
            self.pinned.insert(agent, node);
        }
    }

    fn remove(&mut self, agent: &Address) {
        self.pinned.remove(agent);
        let Some(own) = self.find(agent) else { return };
        Arc::make_mut(self.partitions.entry(own.id).or_default()).remove(agent);
        if agent.shard.is_some() {
            return;
        }
        let usage = self.tenants.entry(agent.tenant.clone()).or_default();
        *usage = usage.without(own.memory_bytes);
        if usage.agents == 0 {
            self.tenants.remove(&agent.tenant);
        }
    }

    fn find(&self, agent: &Address) -> Option<InPartition> {
        let mut partitions = self.partitions.values();
        partitions.find_map(|listed| listed.get(agent)?.0.partition)
    }

    pub(super) fn listed(&self, partition: PartitionId) -> Arc<Listed> {
        self.partitions.get(&partition).cloned().unwrap_or_default()
    }

    /// What the agents of a tenant use, without the one that is `replaced`. Entries lack the memory limits of pinned agents: `pinned` returns that of
    /// an agent on a node, or `None` if it no longer exists.
    pub(super) fn usage(
        &self,
        tenant: &TenantId,
        replaced: Option<&Address>,
        pinned: impl Fn(&Address, &Name) -> Option<u64>,
    ) -> TenantUsage {
        let all = self.tenants.get(tenant).copied().unwrap_or_default();
        let others = (replaced.and_then(|agent| self.find(agent)))
            .map_or(all, |own| all.without(own.memory_bytes));
        let first = Address::new(tenant.clone(), Name::first());
        (self.pinned.range(first..))
            .take_while(|(other, _)| other.tenant == *tenant)
            .filter(|(other, _)| Some(*other) != replaced)
            .filter_map(|(other, node)| pinned(other, node))
            .fold(others, TenantUsage::with)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(node: &str, partition: Option<InPartition>) -> Option<AgentRow> {
        Some(AgentRow {
            id: "agt_01mag8ds9ge008qe9na5fqgwe7".parse().unwrap(),
            node: node.to_owned(),
            services: Default::default(),
            created_ms: 0,
            partition,
        })
    }

    fn placed(id: PartitionId, memory_bytes: u64) -> Option<AgentRow> {
        let holder = [0; 32];
        row(
            "",
            Some(InPartition {
                id,
                holder,
                memory_bytes,
            }),
        )
    }

    fn change(agent: &str, row: Option<AgentRow>) -> Changes {
        let bytes = row.map(|row| row.encode().into());
        Changes {
            rows: vec![(format!("{AGENTS}{agent}").into(), 1, bytes)],
            ..Changes::default()
        }
    }

    fn besides(index: &EntryIndex, agent: &str) -> (u64, u128) {
        let pinned = |_: &Address, node: &Name| (node.as_str() == "member").then_some(100);
        let agent: Address = agent.parse().unwrap();
        let usage = index.usage(&agent.tenant, Some(&agent), pinned);
        (usage.agents, usage.memory_bytes)
    }

    #[test]
    fn usage_of_a_tenant_follows_deployments_moves_removals_and_a_restore() {
        let (mut index, first, second) = (EntryIndex::default(), PartitionId(1), PartitionId(2));
        for (agent, row, expected) in [
            ("acme/one", placed(first, 1), (1, 1)),
            ("acme/two", placed(second, 2), (2, 3)),
            ("acme/one", placed(second, 4), (2, 6)),
            ("acme/pin", row("member", None), (3, 106)),
            ("acme/lost", row("removed", None), (3, 106)),
            ("acme-two/one", placed(first, 8), (3, 106)),
            ("acme-two/pin", row("member", None), (3, 106)),
            ("acme/pin", placed(second, 16), (3, 22)),
            ("acme/two", None, (2, 20)),
        ] {
            index.apply(change(agent, row));
            assert_eq!(besides(&index, "acme/new"), expected, "{agent}");
        }
        assert_eq!(besides(&index, "acme/one"), (1, 16));
        assert_eq!(besides(&index, "acme-two/pin"), (1, 8));
        assert_eq!([first, second].map(|id| index.listed(id).len()), [1, 2]);
        index.apply(Changes {
            is_complete: true,
            ..change("acme/two", placed(first, 2))
        });
        assert_eq!(besides(&index, "acme/new"), (1, 2));
    }
}
