//! What tenants use of their quotas. Each figure is the one that the quota is compared with.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use caxton_actors::{
    gateway::AgentPort,
    ports::{Ledger as _, remote::TenantUsage},
};
use caxton_capabilities::TenantId;

use super::tenants::begun;
use crate::{app::App, convert::count};

/// The agents of all tenants. A list reads them once, not for each of its tenants.
pub(super) struct AgentsByTenant {
    pub(super) begun: BTreeMap<TenantId, u64>,
    /// Those in this node's own ledger.
    pinned: BTreeMap<TenantId, TenantUsage>,
    on_node: BTreeMap<TenantId, Vec<Arc<AgentPort>>>,
}

impl AgentsByTenant {
    pub(super) fn read(node: &App) -> Self {
        let mut all = Self {
            begun: begun(node),
            pinned: BTreeMap::new(),
            on_node: BTreeMap::new(),
        };
        let records = node.store.agents().unwrap_or_default();
        for record in records
            .iter()
            .filter(|record| record.address.shard.is_none())
        {
            let usage = all.pinned.entry(record.address.tenant.clone()).or_default();
            *usage = usage
                .with(record.counted_memory(|version| node.wasm.memory_bytes(&version.limits)));
        }
        for port in node.tree.gateway.routes().one_per_agent() {
            let tenant = port.address.tenant.clone();
            all.on_node.entry(tenant).or_default().push(port);
        }
        all
    }

    /// By the names of the quotas. Agents, memory limits and secrets count in the whole cluster, and the others on this node.
    pub(super) fn usage(&self, tenant: &TenantId, node: &App) -> BTreeMap<String, u64> {
        // A deployment has to fit into both.
        let here = self.pinned.get(tenant).copied().unwrap_or_default();
        let all = (node.partitions.as_ref()).map_or(here, |all| all.usage(tenant, None));
        let memory = u64::try_from(all.memory_bytes.max(here.memory_bytes)).unwrap_or(u64::MAX);
        let ports = self.on_node.get(tenant).map_or(&[][..], Vec::as_slice);
        let (now, mut messages_per_ks, mut cpu_us_per_s) = (node.environment.now(), 0, 0);
        for work in ports.iter().map(|port| port.status.recent.read(now)) {
            let period_ms = work.period.max(Duration::from_secs(1)).as_millis();
            messages_per_ks +=
                u128::from(work.latencies.values().sum::<u64>()) * 1_000_000 / period_ms;
            cpu_us_per_s += work.cpu.as_micros() * 1_000 / period_ms;
        }
        let whole =
            |thousandths: u128| u64::try_from(thousandths.div_ceil(1_000)).unwrap_or(u64::MAX);
        let in_flight = ports.first().map_or(0, |port| port.tenant_in_flight());
        let figures = [
            ("agents", all.agents.max(here.agents)),
            ("memory_bytes", memory),
            (
                "storage_bytes",
                node.tree.gateway.storage_room(tenant).stored().total(),
            ),
            ("secret_bytes", node.access.secret_bytes(tenant.as_str())),
            ("in_flight_bytes", count(in_flight)),
            ("messages_per_s", whole(messages_per_ks)),
            ("cpu_ms_per_s", whole(cpu_us_per_s)),
        ];
        figures.map(|(name, used)| (name.to_owned(), used)).into()
    }
}
