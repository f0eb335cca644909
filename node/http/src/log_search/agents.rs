//! The agents whose log lines are requested, and those that the caller may read.

use std::{collections::BTreeSet, sync::Arc};

use caxton_api::types::LogLine;
use caxton_capabilities::{Address, EntityId, PolicyAction, ResourceId, TenantId};
use caxton_store::history::select::NamedAgent;

use crate::{
    agents::agent_record,
    extract::{Caller, name, shown},
    logs::is_visible,
    new_message::DEFAULT_TENANT,
    permit::{HandlerContext, Permitted, RequestedAction},
    problem::{Answer, Failure},
};

/// Most agents in a filter: each is authorized and audited.
const AGENTS_MAX: usize = 64;

/// The agents whose lines are requested.
#[derive(Debug)]
pub(super) struct WantedAgents {
    /// `None`: all tenants.
    tenant: Option<TenantId>,
    /// `None`: all agents of the tenant.
    named: Option<BTreeSet<Address>>,
}

pub(super) fn no_agent() -> Failure {
    Failure::invalid("agent is empty")
}

impl WantedAgents {
    pub(super) fn parse(tenant: Option<&str>, agents: Option<&str>) -> Answer<Self> {
        let tenant: Option<TenantId> = tenant.map(|text| name("tenant", text)).transpose()?;
        let Some(agents) = agents else {
            return Ok(Self {
                tenant,
                named: None,
            });
        };
        let home = match &tenant {
            Some(tenant) => tenant.clone(),
            None => name("tenant", DEFAULT_TENANT)?,
        };
        let address = |text: &str| {
            Address::parse_in(&home, text)
                .map_err(|error| Failure::invalid(format!("agent `{}`: {error}", shown(text))))
        };
        let named = agents.split(',').map(address);
        let named = named.collect::<Answer<BTreeSet<_>>>()?;
        if named.len() > AGENTS_MAX {
            let detail = format!("agent: at most {AGENTS_MAX} are permitted");
            return Err(Failure::invalid(detail));
        }
        Ok(Self {
            tenant,
            named: Some(named),
        })
    }

    /// Access to the logs of each named agent or its `entity`, or else of the tenant or the node. The lines MUST then be filtered
    /// by that entity.
    pub(super) async fn permit(
        &self,
        context: &HandlerContext,
        caller: &Caller,
        entity: Option<EntityId>,
    ) -> Answer<Vec<Permitted>> {
        let resource = |agent: &Address| {
            ResourceId::Agent(Address {
                entity: entity.clone(),
                ..agent.clone()
            })
        };
        let resources: Vec<ResourceId> = match (&self.named, &self.tenant) {
            (Some(named), _) => named.iter().map(resource).collect(),
            (None, Some(tenant)) => vec![ResourceId::Tenant(tenant.clone())],
            (None, None) => vec![ResourceId::Node(None)],
        };
        let mut permitted = Vec::with_capacity(resources.len());
        for resource in resources {
            permitted.push(context.permit(caller, PolicyAction::Logs, resource).await?);
        }
        let is_elsewhere = |address: &Address| {
            let forwarding = context.forwarding.as_ref();
            forwarding.is_some_and(|forwarding| forwarding.node_of(address).is_some())
        };
        for (address, node) in self.named.iter().flatten().zip(&permitted) {
            if is_elsewhere(address) || node.tree.gateway.partition_of(address).is_some() {
                continue;
            }
            let _exists = agent_record(node, address).await?;
        }
        Ok(permitted)
    }

    fn contains(&self, agent: &Address) -> bool {
        match (&self.named, &self.tenant) {
            (Some(named), _) => named.contains(agent),
            (None, Some(tenant)) => agent.tenant == *tenant,
            (None, None) => true,
        }
    }
}

/// The requested agents whose logs the caller may read.
pub(super) struct ReadableAgents {
    pub(super) wanted: WantedAgents,
    pub(super) context: Arc<HandlerContext>,
    pub(super) caller: Caller,
}

impl ReadableAgents {
    pub(super) fn contains(&self, agent: &Address) -> bool {
        if !self.wanted.contains(agent) {
            return false;
        }
        // SECURITY: a policy can deny the log of one agent to callers who may read those of its tenant. Named agents are
        // authorized one by one.
        self.wanted.named.is_some() || {
            let action = PolicyAction::Logs;
            let resource = self.context.resource(ResourceId::Agent(agent.clone()));
            let logs = RequestedAction { action, resource };
            self.context.may(&self.caller, &logs)
        }
    }

    /// Whether the caller may read a line of one of them, which can be that of an entity.
    pub(super) fn shows(&self, line: &LogLine) -> bool {
        let agent = line.agent.as_deref().and_then(|agent| agent.parse().ok());
        agent.is_some_and(|agent| is_visible(&self.context, &self.caller, &agent, line))
    }

    /// Those that exist now.
    pub(super) fn known(&self) -> Vec<NamedAgent> {
        let ports = self.context.routes().one_per_agent();
        let own = ports
            .iter()
            .map(|port| (port.agent_id(), port.address.without_entity().into_owned()));
        let all: std::collections::BTreeMap<_, _> =
            own.chain(self.context.partition_agents()).collect();
        let readable = all.into_iter().filter(|(_, agent)| self.contains(agent));
        readable
            .map(|(id, agent)| (id, agent.to_string().into()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(tenant: Option<&str>, agents: Option<&str>) -> Answer<WantedAgents> {
        WantedAgents::parse(tenant, agents)
    }

    #[test]
    fn names_without_a_tenant_belong_to_the_requested_one() {
        let contains =
            |wanted: &WantedAgents, agent: &str| wanted.contains(&agent.parse().unwrap());
        let two = wanted(Some("acme"), Some("one,other/two")).unwrap();
        assert!(contains(&two, "acme/one") && contains(&two, "other/two"));
        assert!(!contains(&two, "default/one") && !contains(&two, "acme/two"));
        let tenant = wanted(Some("acme"), None).unwrap();
        assert!(contains(&tenant, "acme/two") && !contains(&tenant, "default/two"));
        assert!(contains(&wanted(None, None).unwrap(), "any/agent"));
        for wrong in ["", "one,", "a/b/c"] {
            assert!(wanted(None, Some(wrong)).is_err(), "{wrong}");
        }
    }
}
