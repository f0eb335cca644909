//! The names of agents: which agent has one now, and whether a new agent may have it.

use caxton_access::service::ChangeAccessError;
use caxton_capabilities::{Address, AgentId};
use caxton_metadata::AgentRow;

use super::tenants;
use crate::{app::App, problem::Answer};

/// The id of the agent that has this name, on any node.
pub(crate) fn agent_id(node: &App, agent: &Address) -> Option<AgentId> {
    let port = node.tree.gateway.routes().get(agent);
    port.map(|port| port.id)
        .or_else(|| Some(listed(node, agent)?.id))
}

/// When the agent that has this name was created, in Unix milliseconds.
pub(crate) async fn created_ms(node: &App, agent: &Address) -> Option<u64> {
    let own = node.tree.registry.get(agent.without_entity().into_owned());
    (own.await.ok().map(|record| record.created_ms))
        .or_else(|| Some(listed(node, agent)?.created_ms))
}

fn listed(node: &App, agent: &Address) -> Option<AgentRow> {
    let name = AgentRow::name(agent.tenant.as_str(), agent.agent.as_str());
    AgentRow::decode(&node.cluster.as_ref()?.control.get(&name)?.bytes).ok()
}

/// Checks that an agent may be deployed under this name. Returns whether its tenant does not exist yet.
pub(crate) async fn admit_agent(node: &App, agent: &Address) -> Answer<bool> {
    let is_new_tenant = tenants::admit(node, &agent.tenant).await?;
    if agent_id(node, agent).is_none() {
        let refused = node.access.in_force().access.refuse_reserved_agent(agent);
        refused.map_err(ChangeAccessError::Change)?;
    }
    Ok(is_new_tenant)
}
